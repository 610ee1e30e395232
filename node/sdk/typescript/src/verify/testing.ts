// A region for the tests of a service, without a process and without a network.

import { createHash, createPrivateKey, createPublicKey, sign } from 'node:crypto';
import { deflateSync } from 'node:zlib';
import { type Claims, unverifiedClaims } from '../claims.js';
import { LIST_SIZE } from './documents.js';
import { Verifier, type VerifierOptions, tell } from './verifier.js';

// An Ed25519 key in PKCS #8 (RFC 8410 section 7), up to its 32 bytes.
const PKCS8_PREFIX = Buffer.from('302e020100300506032b657004220420', 'hex');

export interface TestRegionOptions {
  issuer?: string;
  audience?: string;
  seed?: number;
}

/** A signing key, made from 32 bytes. */
class Key {
  readonly jwk: Claims;
  readonly #private;

  constructor(seed: Buffer) {
    this.#private = createPrivateKey({ key: Buffer.concat([PKCS8_PREFIX, seed]), format: 'der', type: 'pkcs8' });
    const { crv, kty, x } = createPublicKey(this.#private).export({ format: 'jwk' });
    const kid = sha256(JSON.stringify({ crv, kty, x })).toString('base64url');
    this.jwk = { crv, kty, x, kid, alg: 'EdDSA', use: 'sig' };
  }

  sign(typ: string, claims: Claims): string {
    const parts = [{ alg: 'EdDSA', kid: this.jwk.kid, typ }, claims];
    const signed = parts.map((part) => Buffer.from(JSON.stringify(part)).toString('base64url')).join('.');
    return `${signed}.${sign(null, Buffer.from(signed), this.#private).toString('base64url')}`;
  }
}

/** Issues tokens that only its own verifiers accept. The same seed gives the same keys, ids and indexes. */
export class TestRegion {
  readonly issuer: string;
  readonly audience: string;
  readonly #seed: Buffer;
  readonly #key: Key;
  readonly #listKey: Key;
  readonly #list: string;
  readonly #marks = new Uint8Array(LIST_SIZE / 8);
  readonly #verifiers: Verifier[] = [];
  #issued = 0;
  #cutOffSince?: number | undefined;

  constructor({ issuer = 'https://region.test', audience = 'https://service.test', seed = 0 }: TestRegionOptions = {}) {
    this.issuer = issuer;
    this.audience = audience;
    this.#seed = sha256(`${issuer} ${seed}`);
    this.#key = new Key(this.#seed);
    this.#listKey = new Key(sha256(`${this.#seed.toString('hex')} lists`));
    this.#list = `${issuer}/statuslists/${this.#seed.toString('hex', 0, 8)}`;
  }

  /** Returns a verifier that reads the documents of this region. */
  verifier(options: VerifierOptions = {}): Verifier {
    const verifier = new Verifier(this.issuer, this.audience, { fetch: this.fetch, ...options });
    this.#verifiers.push(verifier);
    return verifier;
  }

  /**
   * Returns an access token. `claims` are added, or replace those of the token. A claim that is `undefined` is left
   * out: a stand-in's token has no `status`.
   */
  token(scope = '', claims: Claims = {}): string {
    this.#issued += 1;
    const identity = sha256(`${this.#seed.toString('hex')} ${this.#issued}`);
    const iat = now();
    return this.#key.sign('at+jwt', {
      iss: this.issuer,
      sub: 'alice',
      aud: this.audience,
      client_id: 'test-client',
      iat,
      exp: iat + 300,
      jti: identity.toString('base64url', 0, 16),
      scope,
      status: { status_list: { idx: identity.readUInt32BE() % LIST_SIZE, uri: this.#list } },
      ...claims,
    });
  }

  /** Revokes a token. The verifiers of this region learn it at once. */
  revoke(token: string): void {
    const index: number = unverifiedClaims(token)!.status.status_list.idx;
    this.#marks[index >> 3]! |= 1 << (index & 7);
    this.#tell('revoked', { list: this.#list, index });
  }

  /** Cuts the region off from the other ones, since that many seconds. Revocations are then unknown. */
  cutOff(seconds = 3600): void {
    this.#cutOffSince = now() - seconds;
    this.#tell('reset', {});
  }

  /** Ends `cutOff`. */
  reconnect(): void {
    this.#cutOffSince = undefined;
    this.#tell('reset', {});
  }

  /** Answers requests for the documents of this region. */
  readonly fetch = async (input: string | URL | Request): Promise<Response> => {
    const url = input instanceof Request ? input.url : String(input);
    if (url === this.#list) return new Response(this.#statusList());
    const documents: Record<string, Claims> = {
      [`${this.issuer}/.well-known/openid-configuration`]: {
        issuer: this.issuer,
        jwks_uri: `${this.issuer}/jwks`,
        home_jwks_uri: `${this.issuer}/jwks/home`,
        status_list_jwks_uri: `${this.issuer}/jwks/status-lists`,
        revocation_feed_endpoint: `${this.issuer}/revocations`,
      },
      [`${this.issuer}/jwks`]: { keys: [this.#key.jwk] },
      [`${this.issuer}/jwks/home`]: { keys: [this.#key.jwk] },
      [`${this.issuer}/jwks/status-lists`]: { keys: [this.#listKey.jwk] },
    };
    return documents[url] ? Response.json(documents[url]) : new Response(null, { status: 404 });
  };

  #tell(name: string, data: Claims): void {
    for (const verifier of this.#verifiers) verifier[tell](name, data);
  }

  #statusList(): string {
    const iat = now();
    return this.#listKey.sign('statuslist+jwt', {
      iss: this.issuer,
      sub: this.#list,
      iat,
      exp: iat + 300,
      ttl: 60,
      as_of: this.#cutOffSince ?? iat,
      status_list: { bits: 1, lst: deflateSync(this.#marks).toString('base64url') },
    });
  }
}

function sha256(text: string): Buffer {
  return createHash('sha256').update(text).digest();
}

function now(): number {
  return Math.floor(Date.now() / 1000);
}
