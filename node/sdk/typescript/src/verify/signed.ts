// Signed texts and public keys, read with jose.

import { type CryptoKey, type JWK, compactVerify } from 'jose';
import { type Claims, isObject } from '../claims.js';

const PUBLIC_MEMBERS: Record<string, string[]> = { EC: ['crv', 'x', 'y'], OKP: ['crv', 'x'], RSA: ['n', 'e'] };
const PRIVATE_MEMBERS = ['d', 'p', 'q', 'dp', 'dq', 'qi', 'oth', 'k'];
/** The limit for the encoded header. That of a proof contains its key. */
const HEADER_LENGTH_MAX = 2048;
const STRING_OR_DECIMAL = /"(?:[^"\\]|\\.)*"|-?\d+[.eE][-+.\deE]*/g;

const utf8 = new TextDecoder('utf-8', { fatal: true });

/** A text that cannot be read or is not acceptable. */
export class Unreadable extends Error {}

/** A compact JWS. Its content is not verified until `isSignedWith` returns true. */
export class Jws {
  readonly #text: string;
  readonly header: Claims;
  readonly payload: string;
  readonly claims: Claims;

  /** Throws Unreadable if the text is not a compact JWS of a JSON object. */
  constructor(text: string, bytesMax: number) {
    const parts = text.length > bytesMax ? [] : text.split('.');
    if (parts.length !== 3 || parts[0]!.length > HEADER_LENGTH_MAX) {
      throw new Unreadable('not a compact JWS of acceptable length');
    }
    try {
      this.header = JSON.parse(utf8.decode(decode(parts[0]!)));
      this.payload = utf8.decode(decode(parts[1]!));
      decode(parts[2]!);
      this.claims = JSON.parse(this.payload);
      requirePortable(this.claims);
    } catch (cause) {
      throw new Unreadable('not a compact JWS', { cause });
    }
    if (!isObject(this.header) || !isObject(this.claims)) throw new Unreadable('not a JSON object');
    if ('crit' in this.header || 'b64' in this.header) throw new Unreadable('no critical extension is supported');
    this.#text = text;
  }

  /** Returns the claims with null for each number that has a fraction or an exponent. `JSON.parse` reads 7.0 as 7. */
  withoutDecimals(): Claims {
    const text = this.payload.replace(STRING_OR_DECIMAL, (found) => (found.startsWith('"') ? found : 'null'));
    return text === this.payload ? this.claims : JSON.parse(text);
  }

  /** Returns a text of the header, or an empty one. */
  parameter(name: string): string {
    const value = this.header[name];
    return typeof value === 'string' ? value : '';
  }

  /** The type in the form that RFC 7515 section 4.1.9 compares. */
  get typ(): string {
    return this.parameter('typ')
      .toLowerCase()
      .replace(/^application\//, '');
  }

  get algorithm(): string {
    return older(this.parameter('alg'));
  }

  async isSignedWith(key: CryptoKey | JWK): Promise<boolean> {
    try {
      await compactVerify(this.#text, key);
      return true;
    } catch {
      return false;
    }
  }
}

/**
 * Accepts only the one spelling of a part (RFC 7515 section 2), so that a token has one text. Services may keep or
 * compare tokens by that text.
 */
function decode(part: string): Uint8Array {
  const bytes = Buffer.from(part, 'base64url');
  if (bytes.toString('base64url') !== part) throw new Unreadable('not canonical base64url');
  return bytes;
}

/** Throws for a number or a text that programs read differently (RFC 7493 section 2). */
function requirePortable(value: unknown): void {
  if (typeof value === 'string' && /\p{Surrogate}/u.test(value)) throw new Unreadable('a text that is not Unicode');
  if (typeof value === 'number' && !Number.isFinite(value)) throw new Unreadable('a number that is not finite');
  if (typeof value === 'object' && value !== null) Object.values(value).forEach(requirePortable);
}

/** Returns the name of an algorithm that regions use (RFC 9864 gives `EdDSA` another one). */
export function older(algorithm: string): string {
  return algorithm === 'Ed25519' ? 'EdDSA' : algorithm;
}

/** Returns the members of a public key alone. Throws Unreadable for any other key. */
export function publicMembers(jwk: unknown): JWK {
  const names = isObject(jwk) ? PUBLIC_MEMBERS[jwk.kty] : undefined;
  if (!isObject(jwk) || !names || PRIVATE_MEMBERS.some((name) => name in jwk)) throw new Unreadable('not a public key');
  return Object.fromEntries(['kty', ...names].map((name) => [name, jwk[name]])) as JWK;
}

/** Reads a time in seconds since 1970. */
export function seconds(value: unknown): number {
  if (typeof value !== 'number') throw new Unreadable('not a number of seconds');
  return Math.floor(value);
}

/** Returns whether the value is a whole number below `size`, and not negative. */
export function isIndex(value: unknown, size: number): value is number {
  return typeof value === 'number' && Number.isInteger(value) && value >= 0 && value < size;
}

export function string(value: unknown): string {
  if (typeof value !== 'string') throw new Unreadable('not a text');
  return value;
}
