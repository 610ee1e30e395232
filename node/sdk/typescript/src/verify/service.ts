// Decides about requests to one service. Nothing here reads a clock or fetches a document.

import { hash } from 'node:crypto';
import { type Claims, isObject } from '../claims.js';
import { Access, Refusal } from './answers.js';
import { Issuer, LIST_SIZE, type PublishedKey } from './documents.js';
import { CLOCKS_APART_SECONDS, PROOFS_KEPT, type Proof, UsedProofs, checkProof } from './proof.js';
import { Jws, isIndex, seconds, string } from './signed.js';

const TOKEN_BYTES_MAX = 16 * 1024;
// RFC 3986 section 3.2, without a user.
const AUTHORITY = /^[\w.~%:[\]-]*$/;
const TARGET = /^(?:https?:\/\/([^/]*))?(\/[^?#]*)(?:\?[^#]*)?$/i;
const SCHEMES = new Map<string, 'Bearer' | 'DPoP'>([
  ['bearer', 'Bearer'],
  ['dpop', 'DPoP'],
]);

export interface Options {
  /**
   * Further issuers, from `stand_in_issuers` of the region's metadata. Their tokens are accepted while the region is
   * out of service.
   */
  standIns?: readonly string[];
  /** `JWT` if the `[[resource]]` says so. */
  typ?: string;
  /**
   * The address of the service's `/`, as clients use it. Proofs (DPoP) name it. By default, it is the host of the
   * audience.
   */
  baseUrl?: string;
  /**
   * For how many seconds revocations may be unknown. By default, twice the `ttl` of the region's status lists and 30 s.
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

/** A document that should be fetched: the status list or `/in-service` at `url`, or else the keys of the issuer. */
export interface Due {
  issuer: Issuer;
  url?: string;
}

function question(issuer: Issuer): Due {
  return { issuer, url: `${issuer.issuer}/in-service` };
}

/** Returns whether a document is the answer of `/in-service`. */
export function isQuestion({ issuer, url }: Due): boolean {
  return url === question(issuer).url;
}

/** Returns whether a document is one of these. */
export function isAmong(due: Due, others: readonly Due[]): boolean {
  return others.some(({ issuer, url }) => issuer === due.issuer && url === due.url);
}

/** `unknown`: not revoked as far as was known at `since`. */
export interface Status {
  answer: 'valid' | 'revoked' | 'unknown';
  since?: number | undefined;
}

/** A token whose signature, issuer and audience are verified. */
interface Token {
  access: Access;
  issuer: Issuer;
  key: PublishedKey;
  begins: number;
  isBound: boolean;
  boundTo: unknown;
  list: string;
  index: number;
}

/** What a service accepts, and what it knows of its issuers. */
export class Service {
  readonly issuers = new Map<string, Issuer>();
  readonly #home: Issuer;
  readonly #audience: string;
  readonly #baseUrl: string;
  readonly #typ: string;
  readonly #options: Options;
  readonly #tokens = new Map<string, Token>();
  readonly #proofs: UsedProofs;

  constructor(issuer: string, audience: string, options: Options = {}, proofsKept = PROOFS_KEPT) {
    this.#home = new Issuer(issuer);
    this.issuers.set(issuer, this.#home);
    for (const other of options.standIns ?? []) this.issuers.set(other, new Issuer(other, true));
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
    if (!token || token.issuer.keys.get(token.key.kid) !== token.key) {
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
    const [{ answer, since }, due] = this.#status(token.issuer, token.begins, token.list, token.index, now);
    if (answer !== 'valid') {
      const needed = due.find(({ url }) => url === token.list);
      const isAccepted = answer === 'unknown' && this.#options.acceptUnknown && (!needed || isAmong(needed, tried));
      const issuer = answer === 'unknown' && !this.#options.acceptUnknown ? token.issuer : undefined;
      if (!isAccepted) throw new Refusal(answer, { since, due: needed, issuer });
      access = access.withSince(since ?? 0);
    }
    if (proof) this.#proofs.use(proof, now);
    return [access, due];
  }

  /**
   * Turns the 503 for a token of the home region into 401 if that is out of service and a stand-in serves.
   *
   * Clients replace a token only after 401. The answers of `/in-service` count as of `began`, the arrival of the
   * request, because they would be too old after its wait for a silent region.
   */
  referToStandIn(refused: Refusal, began: number, now: number, tried: readonly Due[] = []): Refusal {
    const home = this.#home;
    const standIns = [...this.issuers.values()].filter((issuer) => issuer !== home);
    const recent = (issuer: Issuer) => issuer.inService.recent(began, now);
    if (refused.issuer !== home || standIns.length === 0 || recent(home)) return refused;
    const isUntried = (due: Due) => !isAmong(due, tried);
    const documents = (refused.due ? [refused.due] : []).filter(isUntried);
    // An evacuated region still publishes, so a request that has begun to fetch from it continues.
    const isFetching = !tried.every(isQuestion);
    if (recent(home) === false && standIns.some(recent)) {
      const referred = new Refusal('stand_in_serves', { due: isFetching ? documents.shift() : undefined });
      referred.scheme = refused.scheme;
      referred.background = documents;
      return referred;
    }
    const unasked = [home, ...standIns].filter((issuer) => recent(issuer) === undefined);
    const questions = unasked.map(question).filter(isUntried);
    const wasLost = home.inService.last === false && standIns.some((other) => other.inService.last);
    const wanted = wasLost && !isFetching ? [...questions, ...documents] : [...documents, ...questions];
    refused.due = wanted.shift();
    refused.background = wanted;
    return refused;
  }

  /** Checks what depends neither on the request nor on the times of the token. */
  async #read(text: string, now: number): Promise<Token> {
    if (text.startsWith('exq_')) throw new Refusal('opaque');
    const signed = orMalformed(() => new Jws(text, TOKEN_BYTES_MAX));
    if (signed.typ !== this.#typ) throw new Refusal('wrong_type');
    const { iss, aud, exq_home } = signed.claims;
    const issuer = this.issuers.get(iss);
    if (!issuer || exq_home !== issuer.home) throw new Refusal('issuer');
    const key = issuer.keys.get(signed.parameter('kid'));
    if (!key && issuer.hasCurrentKeys(now)) throw new Refusal('key_unknown', { due: { issuer } });
    if (!key) throw new Refusal('unavailable', { due: { issuer }, issuer });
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
    const issuer = this.issuers.get(claims.iss);
    if (!issuer) throw new Refusal('issuer');
    const [list, index] = orMalformed(() => readReference(claims, issuer));
    const begins = orMalformed(() => seconds(claims.iat ?? now));
    return this.#status(issuer, begins, list, index, now);
  }

  /** Checks what depends on the age of documents. */
  #status(issuer: Issuer, begins: number, uri: string, index: number, now: number): [Status, Due[]] {
    if (issuer.hasReported(uri, index)) return [{ answer: 'revoked' }, []];
    if (!issuer.hasCurrentKeys(now)) throw new Refusal('unavailable', { due: { issuer }, issuer });
    const due: Due[] = issuer.hasOldKeys(now) ? [{ issuer }] : [];
    if (issuer.home !== undefined) due.push(...this.#checkStandIn(begins, now));
    const known = issuer.lists.get(uri);
    if (!known || known.expires <= now) throw new Refusal('unavailable', { due: { issuer, url: uri }, issuer });
    const status = known.status(index);
    if (status === undefined) throw new Refusal('malformed');
    const dated = known.asOf === undefined ? (issuer.dated.get(uri) ?? known) : known;
    if (status !== 0 || dated.status(index) !== 0) return [{ answer: 'revoked' }, []];
    const since = Math.max(dated.asOf ?? 0, issuer.asOf ?? 0) || undefined;
    // A list that does not change is signed once in a `ttl`, and then used for another one.
    const maxStaleness = this.#options.maxStaleness ?? 2 * known.ttl + 30;
    const isKnown = since !== undefined && now <= since + maxStaleness;
    // The region may have a better list at any moment.
    const isPoor = !isKnown || known.asOf === undefined;
    if (known.isOld(now) || (isPoor && known.fetched !== now)) due.unshift({ issuer, url: uri });
    return [isKnown ? { answer: 'valid' } : { answer: 'unknown', since }, due];
  }

  /** Refuses the token of a stand-in unless the home region was found out of service. */
  #checkStandIn(begins: number, now: number): Due[] {
    const isOld = this.#home.inService.isOld(now);
    if (this.#home.inService.admits(begins, now)) return isOld ? [question(this.#home)] : [];
    throw isOld ? new Refusal('unavailable', { due: question(this.#home) }) : new Refusal('home_serves');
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
      home: issuer.home,
    },
    signed.payload,
  );
  const begins = Math.max(seconds(claims.iat), seconds(claims.nbf ?? 0));
  const [list, index] = readReference(signed.withoutDecimals(), issuer);
  return { access, issuer, key, begins, isBound: 'cnf' in claims, boundTo: claims.cnf, list, index };
}

function readReference(claims: Claims, issuer: Issuer): [string, number] {
  const { uri, idx } = claims.status.status_list;
  if (!issuer.publishes(uri) || !isIndex(idx, LIST_SIZE)) {
    throw new TypeError('the status is not in a list of the issuer');
  }
  return [uri, idx];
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
