// Decides about requests to one service. Nothing here reads a clock or fetches a document.

import { hash } from 'node:crypto';
import { type Claims, isObject } from '../claims.js';
import { Access, Refusal } from './answers.js';
import { Issuer, LIST_SIZE, type PublishedKey } from './documents.js';
import { CLOCKS_APART_SECONDS, PROOFS_KEPT, type Proof, UsedProofs, checkProof } from './proof.js';
import { Jws, isIndex, seconds, string } from './signed.js';

const TOKEN_BYTES_MAX = 16 * 1024;
// The default `maxStaleness` for a token without `status`. It equals that of a list with the default `ttl`.
const UNLISTED_STALENESS_SECONDS = 150;
// RFC 3986 section 3.2, without a user.
const AUTHORITY = /^[\w.~%:[\]-]*$/;
const TARGET = /^(?:https?:\/\/([^/]*))?(\/[^?#]*)(?:\?[^#]*)?$/i;
const SCHEMES = new Map<string, 'Bearer' | 'DPoP'>([
  ['bearer', 'Bearer'],
  ['dpop', 'DPoP'],
]);

export interface Options {
  /** `JWT` if the `[[resource]]` says so. */
  typ?: string;
  /**
   * The address of the service's `/`, as clients use it. Proofs (DPoP) name it. By default, it is the host of the
   * audience.
   */
  baseUrl?: string;
  /**
   * For how many seconds revocations may be unknown. By default, twice the `ttl` of the region's status lists and 30 s.
   * A stand-in's token is in no list, and is accepted for this time from its `iat`: by default for 150 s.
   */
  maxStaleness?: number;
  /** Accept tokens also after that time. `Access.since` then tells since when. */
  acceptUnknown?: boolean;
  tokensKept?: number;
}

/** A request of Express, Fastify, `node:http` or the Fetch API. */
export interface Request {
  method?: string;
  url?: string;
  originalUrl?: string;
  headers: { get(name: string): string | null } | Record<string, string | string[] | undefined>;
  socket?: unknown;
  /** The certificate of the client's TLS connection, in DER. By default, it is read from `socket`. */
  certificate?: Uint8Array;
}

/** A document that should be fetched: the address of a status list, or the issuer for its keys. */
export type Due = string;

/** What tells whether a token is revoked: its entry in a status list, or without `status` only its `iat`. */
type Check = { uri: string; index: number } | { issued: number };

/** `unknown`: not revoked as far as was known at `since`. */
export interface Status {
  answer: 'valid' | 'revoked' | 'unknown';
  since?: number | undefined;
}

/** A token whose signature, issuer and audience are verified. */
interface Token {
  access: Access;
  key: PublishedKey;
  begins: number;
  isBound: boolean;
  boundTo: unknown;
  check: Check;
}

/** What a service accepts, and what it knows of its issuer. */
export class Service {
  readonly issuer: Issuer;
  readonly #audience: string;
  readonly #baseUrl: string;
  readonly #typ: string;
  readonly #options: Options;
  readonly #tokens = new Map<string, Token>();
  readonly #proofs: UsedProofs;

  constructor(issuer: string, audience: string, options: Options = {}, proofsKept = PROOFS_KEPT) {
    this.issuer = new Issuer(issuer);
    this.#audience = audience;
    this.#baseUrl = (options.baseUrl ?? (URL.canParse(audience) ? new URL(audience).origin : '')).replace(/\/$/, '');
    this.#typ = (options.typ ?? 'at+jwt').toLowerCase();
    this.#options = options;
    this.#proofs = new UsedProofs(proofsKept);
  }

  /**
   * Returns who sends a request, and the documents that should be renewed. Throws Refusal.
   *
   * `Refusal.due` is a document that could change the answer. After an attempt to fetch it, it is among `tried`.
   */
  async verify(request: Request, scopes: readonly string[], now: number, tried: Due[] = []): Promise<[Access, Due[]]> {
    const authorization = header(request, 'authorization');
    const space = authorization.indexOf(' ');
    const scheme = SCHEMES.get(authorization.slice(0, Math.max(space, 0)).toLowerCase());
    const text = authorization.slice(space + 1).trim();
    if (!scheme || !text) throw new Refusal('missing');
    try {
      return await this.#verify(request, scheme, text, scopes, now, tried);
    } catch (error) {
      if (error instanceof Refusal) error.scheme = scheme;
      throw error;
    }
  }

  async #verify(
    request: Request,
    scheme: 'Bearer' | 'DPoP',
    text: string,
    scopes: readonly string[],
    now: number,
    tried: Due[],
  ): Promise<[Access, Due[]]> {
    const digest = hash('sha256', text, 'base64url');
    let token = this.#tokens.get(digest);
    // A key that is no longer published ends its tokens.
    if (!token || this.issuer.keys.get(token.key.kid) !== token.key) {
      token = await this.#read(text, now);
      this.#tokens.set(digest, token);
      if (this.#tokens.size > (this.#options.tokensKept ?? 4096)) deleteFirst(this.#tokens);
    }
    let { access } = token;
    if (access.expires <= now) throw new Refusal('expired');
    if (token.begins > now + CLOCKS_APART_SECONDS) throw new Refusal('not_yet_valid');
    const proof =
      token.isBound || scheme === 'DPoP'
        ? await this.#checkBinding(token.boundTo, request, scheme, digest, now)
        : undefined;
    if (!scopes.every((scope) => access.scopes.has(scope))) throw new Refusal('scope', { scopes });
    const [{ answer, since }, due] = this.#status(token.check, now);
    if (answer !== 'valid') {
      const needed = due.find((document) => document !== this.issuer.issuer);
      const isAccepted = answer === 'unknown' && this.#options.acceptUnknown && (!needed || tried.includes(needed));
      if (!isAccepted) throw new Refusal(answer, { since, due: needed });
      access = access.withSince(since ?? 0);
    }
    if (proof) this.#proofs.use(proof, now);
    return [access, due];
  }

  /** Checks what depends neither on the request nor on the times of the token. */
  async #read(text: string, now: number): Promise<Token> {
    if (text.startsWith('exq_')) throw new Refusal('opaque');
    const signed = orMalformed(() => new Jws(text, TOKEN_BYTES_MAX));
    if (signed.typ !== this.#typ) throw new Refusal('wrong_type');
    const { iss, aud } = signed.claims;
    const { issuer } = this;
    if (iss !== issuer.issuer) throw new Refusal('issuer');
    const key = issuer.keys.get(signed.parameter('kid'));
    if (!key) throw new Refusal(issuer.hasCurrentKeys(now) ? 'key_unknown' : 'unavailable', { due: issuer.issuer });
    if (signed.algorithm !== key.algorithm || !(await signed.isSignedWith(key.key))) throw new Refusal('signature');
    if (aud !== this.#audience && !(Array.isArray(aud) && aud.includes(this.#audience))) throw new Refusal('audience');
    return orMalformed(() => readToken(signed, issuer, key));
  }

  /** Checks that the sender has the token's key (RFC 9449 section 7, RFC 8705 section 3). */
  async #checkBinding(
    boundTo: unknown,
    request: Request,
    scheme: 'Bearer' | 'DPoP',
    digest: string,
    now: number,
  ): Promise<Proof | undefined> {
    const [[name, thumbprint] = [], ...others] = isObject(boundTo) ? Object.entries(boundTo) : [];
    if (others.length === 0 && typeof thumbprint === 'string') {
      if (name === 'jkt') {
        const proof = header(request, 'dpop');
        if (scheme !== 'DPoP' || !proof) throw new Refusal('proof_missing');
        const path = pathOf(request);
        const url = path === undefined ? '' : this.#baseUrl + path;
        return checkProof(proof, { method: request.method ?? '', url, digest, thumbprint, now });
      }
      if (name === 'x5t#S256' && scheme === 'Bearer') {
        const certificate = request.certificate ?? certificateOf(request.socket);
        if (!certificate || hash('sha256', certificate, 'base64url') !== thumbprint) throw new Refusal('certificate');
        return undefined;
      }
    }
    throw new Refusal('binding');
  }

  /** Returns the status of a token that another library has verified. Throws Refusal. */
  status(claims: Claims, now: number): [Status, Due[]] {
    if (claims.iss !== this.issuer.issuer) throw new Refusal('issuer');
    const check = orMalformed(() => readCheck(claims, this.issuer));
    return this.#status(check, now);
  }

  /** Checks what depends on the age of documents. The list is the first one that is due. */
  #status(check: Check, now: number): [Status, Due[]] {
    const { issuer } = this;
    if ('uri' in check && issuer.hasReported(check.uri, check.index)) return [{ answer: 'revoked' }, []];
    if (!issuer.hasCurrentKeys(now)) throw new Refusal('unavailable', { due: issuer.issuer });
    const due: Due[] = issuer.hasOldKeys(now) ? [issuer.issuer] : [];
    if ('issued' in check) return [this.#unlistedStatus(check.issued, now), due];
    const { uri, index } = check;
    const known = issuer.lists.get(uri);
    // After 410 a token gets 401, because clients replace it only then. The list is still requested first: the region
    // may have returned, and its new tokens name the same list.
    const isGone = issuer.isGone(uri, now);
    if (!known || known.expires <= now) throw new Refusal(isGone ? 'stale' : 'unavailable', { due: uri });
    const status = known.status(index);
    if (status === undefined) throw new Refusal('malformed');
    const dated = known.asOf === undefined ? (issuer.dated.get(uri) ?? known) : known;
    if (status !== 0 || dated.status(index) !== 0) return [{ answer: 'revoked' }, []];
    const since = Math.max(dated.asOf ?? 0, issuer.asOf ?? 0) || undefined;
    // A list that does not change is signed once in a `ttl`, and then used for another one.
    const maxStaleness = this.#options.maxStaleness ?? 2 * known.ttl + 30;
    const isKnown = since !== undefined && now <= since + maxStaleness;
    if (isGone && !isKnown && !this.#options.acceptUnknown) throw new Refusal('stale', { due: uri });
    // The region may have a better list at any moment.
    const isPoor = !isKnown || known.asOf === undefined;
    if (!isGone && (known.isOld(now) || (isPoor && known.fetched !== now))) due.unshift(uri);
    return [isKnown ? { answer: 'valid' } : { answer: 'unknown', since }, due];
  }

  /** Returns the status of a token without `status`, such as a stand-in's. The feed does not report it. */
  #unlistedStatus(issued: number, now: number): Status {
    // An `iat` far ahead would keep the token fresh for as long.
    if (issued > now + CLOCKS_APART_SECONDS) throw new Refusal('not_yet_valid');
    if (now - issued <= (this.#options.maxStaleness ?? UNLISTED_STALENESS_SECONDS)) return { answer: 'valid' };
    if (!this.#options.acceptUnknown) throw new Refusal('stale');
    return { answer: 'unknown', since: issued };
  }
}

/** Returns the path by which a request is routed, or undefined if that is in doubt. */
function pathOf(request: Request): string | undefined {
  // Express removes the path of a router from `url`.
  const [, authority, path] = TARGET.exec(request.originalUrl ?? request.url ?? '') ?? [];
  // Servers join an absolute URL from `Host`, with which a sender could choose the path.
  const isSound = authority === undefined || (AUTHORITY.test(authority) && AUTHORITY.test(header(request, 'host')));
  return isSound ? path : undefined;
}

function readToken(signed: Jws, issuer: Issuer, key: PublishedKey): Token {
  const { claims } = signed;
  const { scope, roles } = claims;
  const access = new Access(
    {
      subject: string(claims.sub),
      client: string(claims.client_id),
      scopes: new Set(typeof scope === 'string' ? scope.split(' ').filter(Boolean) : []),
      roles: Object.freeze(Array.isArray(roles) ? roles.filter((role) => typeof role === 'string') : []),
      expires: seconds(claims.exp),
    },
    signed.payload,
  );
  const begins = Math.max(seconds(claims.iat), seconds(claims.nbf ?? 0));
  const check = readCheck({ iat: claims.iat, status: signed.withoutDecimals().status }, issuer);
  return { access, key, begins, isBound: 'cnf' in claims, boundTo: claims.cnf, check };
}

/** A `status` that is malformed does not count as an absent one. */
function readCheck(claims: Claims, issuer: Issuer): Check {
  if (claims.status === undefined) return { issued: seconds(claims.iat) };
  const { uri, idx } = claims.status.status_list;
  if (!issuer.publishes(uri) || !isIndex(idx, LIST_SIZE)) {
    throw new TypeError('the status is not in a list of the issuer');
  }
  return { uri, index: idx };
}

/** A claim that is missing or of another type makes a token malformed. */
function orMalformed<T>(read: () => T): T {
  try {
    return read();
  } catch {
    throw new Refusal('malformed');
  }
}

function deleteFirst(map: Map<string, unknown>): void {
  for (const first of map.keys()) {
    map.delete(first);
    return;
  }
}

/** Returns a header. Several with the same name are joined (RFC 9110 section 5.3), and then no valid token. */
function header({ headers }: Request, name: string): string {
  const value = typeof headers.get === 'function' ? headers.get(name) : (headers as Record<string, string>)[name];
  return Array.isArray(value) ? value.join(', ') : (value ?? '');
}

function certificateOf(socket: unknown): Uint8Array | undefined {
  return (socket as { getPeerCertificate?(): { raw?: Uint8Array } } | undefined)?.getPeerCertificate?.()?.raw;
}
