// Proofs of possession (DPoP, RFC 9449).

import { calculateJwkThumbprint } from 'jose';
import { Refusal } from './answers.js';
import { Jws, publicMembers } from './signed.js';

const PROOF_BYTES_MAX = 16 * 1024;
const JTI_BYTES_MAX = 512;
/** How far the clocks of a client and a service may be apart. */
export const CLOCKS_APART_SECONDS = 60;
export const PROOFS_KEPT = 65_536;
/** Their encoded form has another meaning in a path (RFC 3986 section 2.2). Some servers read `\` as `/`. */
const DELIMITERS = "/?#:@!$&'()*+,;=%\\";

/** A valid proof: the thumbprint of its key, its `jti` and its `iat`. */
export interface Proof {
  key: string;
  jti: string;
  issued: number;
}

/**
 * Accepts each proof once, in bounded memory.
 *
 * If a proof must be dropped early, proofs of its key that are no newer are refused. If that key must be dropped too,
 * this holds for all keys. So one sender's proofs do not lock out other senders.
 */
export class UsedProofs {
  readonly #kept: number;
  readonly #proofs = new Map<string, Proof>();
  readonly #floors = new Map<string, number>();
  #floor = 0;

  constructor(kept: number) {
    this.#kept = kept;
  }

  /** Throws Refusal if the proof was used before, or may have been. */
  use(proof: Proof, now: number): void {
    const name = `${proof.key} ${proof.jti}`;
    if (this.#proofs.has(name)) throw new Refusal('proof_replayed');
    if (proof.issued <= Math.max(this.#floor, this.#floors.get(proof.key) ?? 0)) {
      throw new Refusal('proof_invalid', { detail: '`iat`' });
    }
    this.#proofs.set(name, proof);
    for (const [oldest, { key, issued }] of this.#proofs) {
      // A request that is in progress has read the clock earlier.
      if (issued + 2 * CLOCKS_APART_SECONDS >= now) {
        if (this.#proofs.size <= this.#kept) break;
        this.#raiseFloor(key, issued);
      }
      this.#proofs.delete(oldest);
    }
  }

  #raiseFloor(key: string, issued: number): void {
    const floor = Math.max(this.#floors.get(key) ?? 0, issued);
    this.#floors.delete(key);
    this.#floors.set(key, floor);
    for (const [oldest, dropped] of this.#floors) {
      if (this.#floors.size <= this.#kept) break;
      this.#floor = Math.max(this.#floor, dropped);
      this.#floors.delete(oldest);
    }
  }
}

/** What a proof must fit. `digest` is SHA-256 of the token, and `thumbprint` that of its key, both in base64url. */
export interface Expected {
  method: string;
  url: string;
  digest: string;
  thumbprint: string;
  now: number;
}

/** Checks a proof as RFC 9449 section 4.3 requires. Throws Refusal. */
export async function checkProof(text: string, expected: Expected): Promise<Proof> {
  const { proof, key, thumbprint } = await read(text);
  const { htm, htu, ath, iat, jti } = proof.claims;
  const address = normal(htu);
  const holds: [string, boolean][] = [
    ['typ', proof.typ === 'dpop+jwt'],
    ['signature', await proof.isSignedWith(key)],
    ['jwk', thumbprint === expected.thumbprint],
    ['htm', htm === expected.method],
    ['htu', address !== undefined && address === normal(expected.url)],
    ['ath', ath === expected.digest],
    ['iat', typeof iat === 'number' && Math.abs(Math.floor(iat) - expected.now) <= CLOCKS_APART_SECONDS],
    ['jti', typeof jti === 'string' && jti !== '' && Buffer.byteLength(jti) <= JTI_BYTES_MAX],
  ];
  const wrong = holds.find(([, isRight]) => !isRight);
  if (wrong) throw new Refusal('proof_invalid', { detail: `\`${wrong[0]}\`` });
  return { key: thumbprint, jti, issued: Math.floor(iat) };
}

async function read(text: string) {
  try {
    const proof = new Jws(text, PROOF_BYTES_MAX);
    const key = publicMembers(proof.header.jwk);
    return { proof, key, thumbprint: await calculateJwkThumbprint(key) };
  } catch {
    throw new Refusal('proof_invalid', { detail: 'it is not a JWS with a public key' });
  }
}

/** Removes query and fragment, and normalises what clients write differently (RFC 3986 section 6.2.2). */
function normal(url: unknown): string | undefined {
  // `URL` would remove `..` from the path, although routers do not.
  const parts = typeof url === 'string' && /^(https?:\/\/[^/?#]*)\/?([^?#]*)/i.exec(url);
  if (!parts) return undefined;
  const origin = parts[1]!.toLowerCase().replace(/^(https:.*):443$|^(http:.*):80$/, '$1$2');
  const bytes = Buffer.from(parts[2]!).toString('latin1');
  return `${origin}/${bytes.replace(/%([0-9a-f]{2})?/gi, (_, hex?: string) => normalByte(hex))}`;
}

/** Decodes all but delimiters: `/a/b` and `/a%2Fb` are different resources. A `%` without digits is `%25`. */
function normalByte(hex = '25'): string {
  const decoded = String.fromCharCode(parseInt(hex, 16));
  return DELIMITERS.includes(decoded) ? `%${hex.toUpperCase()}` : decoded;
}
