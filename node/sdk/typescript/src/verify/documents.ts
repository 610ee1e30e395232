// What an issuer publishes: keys, status lists and the events of its feed.

import { inflateSync } from 'node:zlib';
import { type CryptoKey, importJWK } from 'jose';
import { type Claims, isObject } from '../claims.js';
import { CLOCKS_APART_SECONDS } from './proof.js';
import { Jws, Unreadable, isIndex, older, publicMembers, seconds, string } from './signed.js';

export const LIST_BYTES_MAX = 2_500_000;
// Ten million statuses of one bit. A few compressed bytes can expand to far more.
const ARRAY_BYTES_MAX = 1_250_000;
/** The number of indexes in a list of a region. */
export const LIST_SIZE = 1 << 20;
// A token lives for an hour at most. By then the list contains its revocation.
const EVENTS_KEPT_SECONDS = 2 * 3600;
// Keys are fetched again at the first age, and not used from the second. A revoked key thus ends within five minutes.
const KEYS_RENEWED_SECONDS = 120;
const KEYS_MAX_SECONDS = 300;
// The answer 410 to a list counts for this long. The region serves the same list again after its return.
const GONE_SECONDS = 5;
const LIST_PATH = /^\/statuslists\/[0-9a-f]{16}$/;

/** A list is signed with a key that is not known yet. */
export class KeyUnknown extends Unreadable {}

export interface PublishedKey {
  kid: string;
  /** The JWK as text. */
  text: string;
  algorithm: string;
  key: CryptoKey;
}

type Keys = Map<string, PublishedKey>;

/** Returns the keys of a JWK set by their ids. Throws Unreadable if none is usable. */
async function usableKeys(set: unknown, previous: Keys, signed: string): Promise<Keys> {
  const jwks: unknown[] = isObject(set) && Array.isArray(set.keys) ? set.keys : [];
  const read = await Promise.all(jwks.map((jwk) => readKey(jwk, previous).catch(() => undefined)));
  const keys = read.filter((key) => key !== undefined);
  if (keys.length === 0) throw new Unreadable(`the issuer publishes no key that can verify ${signed}`);
  return new Map(keys.map((key) => [key.kid, key]));
}

async function readKey(jwk: unknown, previous: Keys): Promise<PublishedKey> {
  const members = publicMembers(jwk);
  const { kid, alg, use = 'sig' } = jwk as Claims;
  const text = JSON.stringify(jwk);
  const algorithm = older(string(alg));
  if (use !== 'sig') throw new Unreadable('not a key for signatures');
  // Tokens stay verified as long as their key is the same object.
  const known = previous.get(string(kid));
  if (known?.text === text) return known;
  return { kid, text, algorithm, key: (await importJWK(members, algorithm)) as CryptoKey };
}

/** One version of a status list. */
class StatusList {
  readonly key: PublishedKey;
  readonly fetched: number;
  readonly expires: number;
  readonly ttl: number;
  readonly asOf?: number | undefined;
  readonly #bits: number;
  readonly #array: Uint8Array;

  constructor(claims: Claims, key: PublishedKey, now: number) {
    this.key = key;
    this.fetched = now;
    this.expires = seconds(claims.exp);
    this.ttl = seconds(claims.ttl);
    this.asOf = claims.as_of === undefined ? undefined : seconds(claims.as_of);
    const { bits, lst } = claims.status_list;
    if (![1, 2, 4, 8].includes(bits)) throw new Unreadable('`bits` is not 1, 2, 4 or 8');
    this.#bits = bits;
    this.#array = unpack(string(lst));
  }

  /** Returns whether the list should be fetched again. */
  isOld(now: number): boolean {
    return Math.min(this.fetched + this.ttl, this.expires) <= now;
  }

  /** Returns 0 for a valid token, and undefined beyond the end of the list. */
  status(index: number): number | undefined {
    const place = index * this.#bits;
    const byte = this.#array[Math.floor(place / 8)];
    return byte === undefined ? undefined : (byte >> (place % 8)) & ((1 << this.#bits) - 1);
  }
}

/** Throws if the text is not one complete zlib stream of acceptable length. */
function unpack(lst: string): Uint8Array {
  const packed = Buffer.from(lst, 'base64url');
  // With `info`, the result also says how much of the input was read.
  const options = { maxOutputLength: ARRAY_BYTES_MAX, info: true };
  const { buffer, engine } = inflateSync(packed, options) as unknown as {
    buffer: Buffer;
    engine: { bytesWritten: number };
  };
  if (engine.bytesWritten !== packed.length) throw new Unreadable('more data follows the list');
  return buffer;
}

/** What an issuer has published, as far as it is known. */
export class Issuer {
  readonly issuer: string;
  keys: Keys = new Map();
  // Only these verify lists, so that the thief of a key for access tokens cannot undo revocations.
  #listKeys: Keys = new Map();
  keysFetched = 0;
  lists = new Map<string, StatusList>();
  /** The last version of each list that had `as_of`. A node that has just started omits it. */
  readonly dated = new Map<string, StatusList>();
  asOf?: number | undefined;
  /** A list that was requested before the last reset is too old. */
  resets = 0;
  #revoked = new Map<string, { marks: Uint8Array; last: number }>();
  /** The lists whose address has answered 410, and the time of that answer. */
  readonly #gone = new Map<string, number>();

  constructor(issuer: string) {
    this.issuer = issuer;
  }

  /** Returns whether the text is the address of a status list of this issuer. */
  publishes(uri: unknown): uri is string {
    return typeof uri === 'string' && uri.startsWith(this.issuer) && LIST_PATH.test(uri.slice(this.issuer.length));
  }

  /** Returns whether the keys may be used. They may not after the clock was set back. */
  hasCurrentKeys(now: number): boolean {
    const age = now - this.keysFetched;
    return this.keys.size > 0 && age >= -CLOCKS_APART_SECONDS && age < KEYS_MAX_SECONDS;
  }

  /** Returns whether the keys should be fetched again. */
  hasOldKeys(now: number): boolean {
    return now < this.keysFetched || now - this.keysFetched >= KEYS_RENEWED_SECONDS;
  }

  /**
   * Replaces the keys by those of the JWK sets for tokens and for lists that were requested at `now`.
   *
   * Throws Unreadable, and replaces neither set, if one has no usable key.
   */
  async takeKeys(set: unknown, listSet: unknown, now: number): Promise<void> {
    const keys = await usableKeys(set, this.keys, 'a token');
    this.#listKeys = await usableKeys(listSet, this.#listKeys, 'a status list');
    // Lists end with their key. Otherwise a stand-in could sign one with a key of its own that outlasts the failover.
    for (const lists of [this.lists, this.dated]) {
      for (const [uri, { key }] of lists) if (this.#listKeys.get(key.kid) !== key) lists.delete(uri);
    }
    this.keys = keys;
    this.keysFetched = now;
  }

  /**
   * Replaces a status list. Throws if the new version is not acceptable.
   *
   * `resets` is the number of resets when the list was requested. Returns false, and changes nothing, if the feed was
   * reset since then: the list may lack a revocation that the feed will not report.
   */
  async takeList(uri: string, text: string, resets: number, now: number): Promise<boolean> {
    const signed = new Jws(text, LIST_BYTES_MAX);
    const { iss, sub } = signed.claims;
    if (signed.typ !== 'statuslist+jwt' || iss !== this.issuer || sub !== uri) {
      throw new Unreadable('not the status list of this address');
    }
    const key = this.#listKeys.get(signed.parameter('kid'));
    if (!key) throw new KeyUnknown('the status list is signed with an unknown key');
    if (signed.algorithm !== key.algorithm || !(await signed.isSignedWith(key.key))) {
      throw new Unreadable('the signature of the status list is invalid');
    }
    const list = new StatusList(signed.claims, key, now);
    if (list.expires <= now) throw new Unreadable('the status list has expired');
    // This check follows the last `await`, because a reset can arrive during each of them.
    if (resets !== this.resets) return false;
    for (const lists of [this.lists, this.dated]) {
      for (const [old, { expires }] of lists) if (expires <= now) lists.delete(old);
    }
    this.lists.set(uri, list);
    if (list.asOf !== undefined) this.dated.set(uri, list);
    this.#gone.delete(uri);
    return true;
  }

  /** Records that the address of a list has answered 410, as it does while a stand-in serves. */
  takeGone(uri: string, now: number): void {
    for (const [old, answered] of this.#gone) if (answered + GONE_SECONDS <= now) this.#gone.delete(old);
    this.#gone.set(uri, now);
  }

  /** Returns whether the address of a list has answered 410 a moment ago. */
  isGone(uri: string, now: number): boolean {
    const answered = this.#gone.get(uri);
    return answered !== undefined && answered <= now && now < answered + GONE_SECONDS;
  }

  /** Acts on an event of the feed. Ignores unknown names. */
  takeEvent(name: string, data: Claims, now: number): void {
    if (name === 'reset') {
      this.lists.clear();
      this.#revoked.clear();
      this.asOf = undefined;
      this.resets += 1;
    } else if (name === 'as_of') {
      this.asOf = Number.isInteger(data.as_of) ? data.as_of : undefined;
    } else if (name === 'revoked' && this.publishes(data.list) && isIndex(data.index, LIST_SIZE)) {
      const marks = this.#revoked.get(data.list)?.marks ?? new Uint8Array(LIST_SIZE / 8);
      marks[data.index >> 3]! |= 1 << (data.index & 7);
      this.#revoked.set(data.list, { marks, last: now });
      for (const [uri, { last }] of this.#revoked) if (last <= now - EVENTS_KEPT_SECONDS) this.#revoked.delete(uri);
    }
  }

  /** Returns whether the feed has reported the revocation of this token. */
  hasReported(uri: string, index: number): boolean {
    const marks = this.#revoked.get(uri)?.marks;
    return marks !== undefined && ((marks[index >> 3]! >> (index & 7)) & 1) === 1;
  }
}
