// Verifies requests, and keeps the documents up to date that this needs.

import type { Claims } from '../claims.js';
import { type Fetch, checkIssuer } from '../http.js';
import { type Access, Refusal } from './answers.js';
import { type Issuer, KeyUnknown, LIST_BYTES_MAX } from './documents.js';
import { type Credentials, Gone, events, get } from './http.js';
import { type Due, type Options, type Request, Service, type Status } from './service.js';

// However many tokens name an unknown key, the keys are fetched once in this time. The first tokens of a stand-in
// may be refused for as long.
const KEYS_PAUSE_MS = 2_000;
const FAILURE_PAUSE_MS = 2_000;
const WAIT_MS = 2_000;
const FEED_PAUSE_MAX_MS = 30_000;

/** @internal Tells a verifier an event, as the feed does. */
export const tell = Symbol('tell');

export interface VerifierOptions extends Options {
  /**
   * A client that `introspect_as` of the resource names. With it, the service learns of a revocation within milliseconds.
   */
  feed?: Credentials;
  /**
   * Accept only the keys of the region itself, and so no token of a stand-in. The service is then unavailable in a
   * failover.
   */
  homeKeysOnly?: boolean;
  fetch?: Fetch;
  /** Receives the reasons why documents could not be fetched. By default, they are warnings of the process. */
  onFailure?: (failure: Error) => void;
}

/** The last attempt to fetch a document. */
interface Renewal {
  done: Promise<void>;
  next: number;
}

/**
 * Verifies requests to one service. It fetches documents when a request needs them, and renews them in the background.
 *
 * `issuer` is the region, exactly as in the claim `iss`. `audience` is the `id` of the service's `[[resource]]`.
 */
export class Verifier {
  readonly #service: Service;
  readonly #issuer: Issuer;
  /** The member of the metadata with the address of the keys of tokens. */
  readonly #tokenKeys: string;
  readonly #fetch: Fetch;
  readonly #feed?: Credentials | undefined;
  readonly #fail: (failure: Error) => void;
  readonly #renewals = new Map<Due, Renewal>();
  readonly #stop = new AbortController();
  #isFollowing = false;

  constructor(issuer: string, audience: string, options: VerifierOptions = {}) {
    checkIssuer(issuer);
    this.#service = new Service(issuer, audience, options);
    this.#issuer = this.#service.issuer;
    this.#tokenKeys = options.homeKeysOnly ? 'home_jwks_uri' : 'jwks_uri';
    this.#fetch = options.fetch ?? globalThis.fetch;
    this.#feed = options.feed;
    this.#fail = options.onFailure ?? ((failure) => process.emitWarning(failure));
  }

  /** Returns who sends a request. Throws Refusal if the token is not valid or lacks one of the scopes. */
  async verify(request: Request, ...scopes: string[]): Promise<Access> {
    const [access, due] = await this.#decide((now, tried) => this.#service.verify(request, scopes, now, tried));
    for (const document of due) this.#renew(document);
    return access;
  }

  /** Returns the status of a token that another library has verified, given its claims. Throws Refusal. */
  async status(claims: Claims): Promise<Status> {
    const [status, due] = await this.#decide(async (now) => this.#service.status(claims, now));
    // The list is the first document.
    const [renewal] = due.map((document) => this.#renew(document));
    if (status.answer !== 'unknown' || !renewal) return status;
    await within(WAIT_MS, renewal.done);
    return this.#service.status(claims, now())[0];
  }

  /** The time up to which every revocation is known, in seconds since 1970. */
  get asOf(): number | undefined {
    const lists = [...this.#issuer.lists.values()].map((known) => known.asOf ?? 0);
    return Math.max(this.#issuer.asOf ?? 0, lists.length > 0 ? Math.min(...lists) : 0) || undefined;
  }

  /** @internal */
  [tell](name: string, data: Claims): void {
    this.#issuer.takeEvent(name, data, now());
  }

  /** Ends the connection to the feed, which otherwise keeps the process alive. */
  close(): void {
    this.#stop.abort();
  }

  /** Decides. Waits for a document if that could change the answer, and decides again. */
  async #decide<T>(decide: (now: number, tried: Due[]) => Promise<T>): Promise<T> {
    if (this.#feed && !this.#isFollowing) void this.#follow(this.#feed);
    const tried: Due[] = [];
    let deadline = 0;
    for (;;) {
      try {
        return await decide(now(), tried);
      } catch (error) {
        if (!(error instanceof Refusal) || !error.due || tried.includes(error.due)) throw error;
        tried.push(error.due);
      }
      deadline ||= performance.now() + WAIT_MS;
      await within(deadline - performance.now(), this.#renew(tried.at(-1)!).done);
    }
  }

  /** Fetches a document in the background, unless that is in progress or was tried a moment ago. */
  #renew(due: Due): Renewal {
    const last = this.#renewals.get(due);
    if (last && last.next > performance.now()) return last;
    const renewal: Renewal = { next: Infinity, done: Promise.resolve() };
    const isList = due !== this.#issuer.issuer;
    renewal.done = (isList ? this.#fetchList(due) : this.#fetchKeys())
      .then(
        () => (isList ? 0 : KEYS_PAUSE_MS),
        (cause) => {
          this.#fail(new Error(`cannot renew ${isList ? due : `the keys of ${due}`}: ${cause}`, { cause }));
          return FAILURE_PAUSE_MS;
        },
      )
      .then((pause) => {
        renewal.next = performance.now() + pause;
      });
    this.#renewals.set(due, renewal);
    return renewal;
  }

  /** Fetches the keys for tokens and those for lists. */
  async #fetchKeys(): Promise<void> {
    const metadata = await this.#metadata();
    const requested = now();
    const keys = JSON.parse(await get(this.#fetch, address(metadata, this.#tokenKeys)));
    const listKeys = JSON.parse(await get(this.#fetch, address(metadata, 'status_list_jwks_uri')));
    await this.#issuer.takeKeys(keys, listKeys, requested);
  }

  async #fetchList(list: string): Promise<void> {
    const issuer = this.#issuer;
    // It may have been renewed after the request that needs it had begun.
    if (issuer.lists.get(list)?.fetched === now()) return;
    let isTaken = false;
    // After a reset, the version that was on its way is too old.
    while (!isTaken) {
      const resets = issuer.resets;
      let text: string;
      try {
        text = await get(this.#fetch, list, LIST_BYTES_MAX);
      } catch (error) {
        if (!(error instanceof Gone)) throw error;
        return issuer.takeGone(list, now());
      }
      isTaken = await issuer.takeList(list, text, resets, now()).catch(async (error) => {
        if (!(error instanceof KeyUnknown)) throw error;
        await this.#renew(issuer.issuer).done;
        return issuer.takeList(list, text, resets, now());
      });
    }
  }

  /** Fetches the metadata of the issuer (RFC 8414). */
  async #metadata(): Promise<Claims> {
    const text = await get(this.#fetch, `${this.#issuer.issuer}/.well-known/openid-configuration`);
    const metadata: Claims = JSON.parse(text);
    if (metadata.issuer !== this.#issuer.issuer) {
      throw new Error('its metadata names another issuer: configure the issuer exactly as it names itself');
    }
    return metadata;
  }

  async #follow(feed: Credentials): Promise<void> {
    this.#isFollowing = true;
    const stop = this.#stop.signal;
    let lastId: string | undefined;
    let pause = 1_000;
    while (!stop.aborted) {
      try {
        const url = address(await this.#metadata(), 'revocation_feed_endpoint');
        for await (const event of events(this.#fetch, url, feed, lastId, stop)) {
          this.#issuer.takeEvent(event.name, event.data, now());
          lastId = event.id;
          pause = 1_000;
        }
      } catch (cause) {
        if (stop.aborted) return;
        this.#fail(new Error(`the feed of ${this.#issuer.issuer} is interrupted: ${cause}`, { cause }));
      }
      await new Promise((resolve) => setTimeout(resolve, pause).unref());
      pause = Math.min(2 * pause, FEED_PAUSE_MAX_MS);
    }
  }
}

/** Returns an address from the metadata of an issuer. It must begin with the issuer. */
function address(metadata: Claims, endpoint: string): string {
  const url = String(metadata[endpoint]);
  if (!url.startsWith(`${metadata.issuer}/`)) {
    throw new Error(`\`${endpoint}\` of its metadata does not begin with the issuer`);
  }
  return url;
}

function now(): number {
  return Math.floor(Date.now() / 1000);
}

/** Waits for a promise, but not longer than a time in milliseconds. */
async function within(time: number, done: Promise<void>): Promise<void> {
  let timer: NodeJS.Timeout | undefined;
  const late = new Promise<void>((resolve) => {
    timer = setTimeout(resolve, time);
  });
  await Promise.race([done, late]);
  clearTimeout(timer);
}
