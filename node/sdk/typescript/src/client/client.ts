/** An application that gets tokens for people, and keeps them. */

import type { DPoPHandle } from 'oauth4webapi';
import type { Claims } from '../claims.js';
import { type Federation, GlobalToken, HomeRegions } from './global_token.js';
import { type Credentials, ExequaturError, LoginNeeded, Region, type Token, Unavailable } from './region.js';

const JWT_BEARER = 'urn:ietf:params:oauth:grant-type:jwt-bearer';
/** The number of tokens that a client keeps. The one that was not used for the longest time is dropped first. */
const KEPT_MAX = 10_000;
/** The part of a token's lifetime after which it is renewed. */
const RENEWED_AFTER = 0.8;
/** The time between two attempts to renew a token that is still valid. */
const PAUSE_SECONDS = 10;
/** The longest total wait for a region that says when to repeat a request (`Retry-After`). */
const PATIENCE_SECONDS = 5;

export interface ClientOptions {
  /** The regions of services that people of other regions use. */
  services?: Record<string, string>;
  /** Proves a key, to which all tokens are then bound: `oauth.DPoP(client, keyPair)`. */
  dpop?: DPoPHandle;
  /** Receives the outcome of each exchange in the home region, for the report of a drill. */
  observe?: (seen: Observation) => void;
}

/** The outcome of an attempt to get a token: the client's id, and the time in seconds since 1970. */
export interface Observation {
  client: string;
  at: number;
  served: boolean;
}

export interface TokenOptions {
  scope?: string;
  /** For services of other regions, if the client has several purposes. */
  purpose?: string;
  /** A token that the service has refused with status 401, so that another one is needed. */
  refused?: Token;
  /** The kind of the global token. */
  kind?: 'access_token' | 'id_token';
  /** The claims of the person's ID token, if the global token is opaque. */
  claims?: Claims;
}

/** A token that is kept, with the times of `performance.now()` at which it is renewed and at which it expires. */
interface Entry {
  token?: Token;
  renewAt: number;
  endsAt: number;
  pending?: Promise<Token>;
  /** The region that keeps the login, and the refresh token. */
  login?: { home: Region; refreshToken: string };
}

/** An application with its credentials in each region. Create one for the whole process. */
export class Client {
  readonly #homes: HomeRegions;
  readonly #services: Map<string, string>;
  readonly #observe: ((seen: Observation) => void) | undefined;
  readonly #regions = new Map<string, Region>();
  readonly #entries = new Map<string, Entry>();

  constructor(federation: Federation, credentials: Record<string, Credentials>, options: ClientOptions = {}) {
    this.#homes = new HomeRegions(federation.home_regions);
    this.#services = new Map(Object.entries(options.services ?? {}));
    this.#observe = options.observe;
    const known = new Map(Object.entries(federation.regions));
    const unknown = [...Object.keys(credentials), ...this.#services.values()].filter((name) => !known.has(name));
    if (unknown.length > 0) {
      throw new TypeError(`${unknown} are not regions of the federation, which has ${[...known.keys()]}`);
    }
    for (const [name, own] of Object.entries(credentials)) {
      this.#regions.set(name, new Region(name, known.get(name)!.issuer, own, options.dpop));
    }
  }

  /** Returns a valid token for a service, for the person of a global token. */
  async tokenFor(resource: string, globalToken: string | undefined, options: TokenOptions = {}): Promise<Token> {
    if (!globalToken) throw new LoginNeeded('there is no global token: the person must log in');
    const { scope, purpose, refused, kind, claims } = options;
    // The global token itself is not kept, because it is personal data.
    const named = new TextEncoder().encode(JSON.stringify([globalToken, resource, scope, purpose]));
    const key = String(new Uint8Array(await crypto.subtle.digest('SHA-256', named)));
    const entry = this.#entries.get(key) ?? { renewAt: 0, endsAt: 0 };
    this.#entries.delete(key);
    this.#entries.set(key, entry);
    if (this.#entries.size > KEPT_MAX) this.#entries.delete(this.#entries.keys().next().value!);
    if (entry.token === refused) delete entry.token;
    if (entry.token && performance.now() < entry.renewAt) return entry.token;
    // Simultaneous calls wait for the first one, and get the same token.
    entry.pending ??= (async () => {
      const subject = new GlobalToken(globalToken, kind, claims, this.#homes, (name) => this.#region(name));
      return this.#renewed(entry, subject, resource, scope, purpose);
    })().finally(() => delete entry.pending);
    return entry.pending;
  }

  #region(name: string): Region {
    const region = this.#regions.get(name);
    if (region) return region;
    throw new ExequaturError(`the client has no credentials in the region \`${name}\`: add them to \`credentials\``);
  }

  async #renewed(entry: Entry, subject: GlobalToken, resource: string, scope?: string, purpose?: string) {
    for (let waited = 0; ; ) {
      try {
        const token = await this.#issued(entry, subject, resource, scope, purpose);
        const lifetime = 1000 * (token.expires_in ?? 0);
        const now = performance.now();
        Object.assign(entry, { token, renewAt: now + RENEWED_AFTER * lifetime, endsAt: now + lifetime });
        return token;
      } catch (error) {
        const now = performance.now();
        const isRevoked = error instanceof ExequaturError && ['login_revoked', 'subject_blocked'].includes(error.id ?? '');
        if (entry.token && now < entry.endsAt && !isRevoked) {
          entry.renewAt = Math.min(now + 1000 * PAUSE_SECONDS, entry.endsAt);
          return entry.token;
        }
        delete entry.token;
        const wait = error instanceof Unavailable ? error.retryAfter : undefined;
        if (wait === undefined || waited + Math.max(wait, 1) > PATIENCE_SECONDS) throw error;
        waited += Math.max(wait, 1);
        await new Promise((resolve) => setTimeout(resolve, 1000 * wait));
      }
    }
  }

  async #issued(entry: Entry, subject: GlobalToken, resource: string, scope?: string, purpose?: string) {
    let home = subject.home;
    const serviceRegion = this.#services.get(resource) ?? home.name;
    if (serviceRegion !== home.name) {
      // The other region gets a border grant, and never the global token.
      const there = this.#region(serviceRegion);
      const assertion = await subject.exchangeForGrant(there.issuer, scope, purpose);
      return there.request(JWT_BEARER, { assertion, resource });
    }
    const observe = (served: boolean) =>
      this.#observe?.({ client: subject.home.credentials.id, at: Date.now() / 1000, served });
    let token: Token;
    try {
      token = await subject.exchangeForService(resource, scope);
      observe(true);
    } catch (error) {
      if (error instanceof Unavailable) observe(false);
      const isExpired = error instanceof LoginNeeded && error.id === 'subject_token_expired';
      if (!isExpired || !entry.login) throw error;
      // The home region keeps the login for longer than the global token is valid.
      home = entry.login.home;
      token = await home.request('refresh_token', { refresh_token: entry.login.refreshToken, resource });
    }
    if (token.refresh_token) entry.login = { home, refreshToken: token.refresh_token };
    return token;
  }
}
