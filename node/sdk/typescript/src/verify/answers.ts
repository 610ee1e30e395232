// The answers to a request: who the caller is, or why it is refused, with the HTTP answer.

import type { Due } from './service.js';

const RETRY_AFTER_SECONDS = 5;
const PROOF_ALGORITHMS = 'ES256 ES384 ES512 EdDSA PS256 PS384 PS512 RS256 RS384 RS512';

// Status, error of the challenge (RFC 6750 section 3.1, RFC 9449 section 7.1), description.
const REFUSALS = {
  missing: [401, '', 'the request has no access token'],
  opaque: [401, 'invalid_token', 'an opaque token can only be verified by introspection'],
  malformed: [401, 'invalid_token', 'the token is malformed'],
  wrong_type: [401, 'invalid_token', 'the token is of another type'],
  issuer: [401, 'invalid_token', 'the token is from another issuer'],
  key_unknown: [401, 'invalid_token', "the issuer does not publish the token's key"],
  signature: [401, 'invalid_token', 'the signature is invalid'],
  audience: [401, 'invalid_token', 'the token is for another service'],
  expired: [401, 'invalid_token', 'the token has expired'],
  not_yet_valid: [401, 'invalid_token', 'the token is not valid yet: compare the clocks'],
  binding: [401, 'invalid_token', "the token's `cnf` does not fit the request"],
  certificate: [401, 'invalid_token', 'the token is bound to another certificate'],
  proof_missing: [401, 'invalid_dpop_proof', 'the token needs one proof of its key'],
  proof_invalid: [401, 'invalid_dpop_proof', 'the proof is invalid: '],
  proof_replayed: [401, 'invalid_dpop_proof', 'the proof was used before'],
  scope: [403, 'insufficient_scope', 'the token lacks a scope'],
  revoked: [401, 'invalid_token', 'the token is revoked'],
  stale: [401, 'invalid_token', "the token's status can no longer be checked: get a new token"],
  unknown: [503, '', 'revocations are not known up to now'],
  unavailable: [503, '', "the issuer's keys or its status list are not available"],
} as const;

export type Reason = keyof typeof REFUSALS;
export const REASONS = Object.keys(REFUSALS) as Reason[];

/** A request that must not be served. `status` and `headers` are the HTTP answer. */
export class Refusal extends Error {
  override readonly name = 'Refusal';
  readonly reason: Reason;
  readonly status: number;
  /** For `unknown`: the time since which revocations are not known, in seconds since 1970. */
  readonly since?: number | undefined;
  /** @internal A document that could change the answer. */
  readonly due?: Due | undefined;
  /** @internal */
  scheme: 'Bearer' | 'DPoP' = 'Bearer';
  readonly #error: string;
  readonly #scopes: readonly string[];

  constructor(
    reason: Reason,
    more: {
      detail?: string;
      scopes?: readonly string[];
      since?: number | undefined;
      due?: Due | undefined;
    } = {},
  ) {
    const [status, error, description] = REFUSALS[reason];
    super(description + (more.detail ?? ''));
    this.reason = reason;
    this.status = status;
    this.since = more.since;
    this.due = more.due;
    this.#error = error;
    this.#scopes = more.scopes ?? [];
  }

  get headers(): Record<string, string> {
    if (this.status === 503) return { 'Retry-After': String(RETRY_AFTER_SECONDS) };
    const scheme = this.#error === 'invalid_dpop_proof' ? 'DPoP' : this.scheme;
    const parameters: [string, string][] = [];
    if (this.#error) parameters.push(['error', this.#error], ['error_description', this.message]);
    if (this.#scopes.length > 0) parameters.push(['scope', this.#scopes.join(' ')]);
    if (scheme === 'DPoP') parameters.push(['algs', PROOF_ALGORITHMS]);
    const text = parameters.map(([name, value]) => `${name}="${value}"`).join(', ');
    return { 'WWW-Authenticate': `${scheme} ${text}`.trimEnd() };
  }
}

/** What a valid token says. */
export class Access {
  readonly subject: string;
  readonly client: string;
  readonly scopes: ReadonlySet<string>;
  readonly roles: readonly string[];
  /** In seconds since 1970. */
  readonly expires: number;
  /** If `acceptUnknown` accepts the token: the time since which revocations are not known. */
  readonly since?: number | undefined;
  // Not an own property: what a service logs or sends must not contain all claims.
  readonly #payload: string;

  /** @internal */
  constructor(said: Omit<Access, 'claims' | 'withSince'>, payload: string) {
    this.subject = said.subject;
    this.client = said.client;
    this.scopes = said.scopes;
    this.roles = said.roles;
    this.expires = said.expires;
    this.since = said.since;
    this.#payload = payload;
  }

  /** All claims, as a new object each time. */
  get claims(): Record<string, unknown> {
    return JSON.parse(this.#payload);
  }

  /** @internal */
  withSince(since: number): Access {
    return new Access({ ...this, since }, this.#payload);
  }
}
