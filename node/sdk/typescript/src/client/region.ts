/** Requests to one region, and its errors. */

import * as oauth from 'oauth4webapi';
import { checkIssuer, readParts } from '../http.js';

/** The time that a region has to answer. */
const TIMEOUT_MS = 10_000;
/** A border grant is no access token, and has a type of its own (RFC 8693 section 2.2.1). */
const GRANT_TYPE = { n_a: () => {} };

/** There is no token. `id` is the region's reason, which `exequatur help ID` explains. */
export class ExequaturError extends Error {
  constructor(message: string, readonly id?: string) {
    super(message);
    this.name = new.target.name;
  }
}

/** The person must log in again, with `acrValues` and `maxAge` if they are set (RFC 9470). */
export class LoginNeeded extends ExequaturError {
  acrValues?: string;
  maxAge?: number;
}

/** The region cannot answer now. Try again after `retryAfter` seconds, if it is set. */
export class Unavailable extends ExequaturError {
  retryAfter?: number;
}

/** An access token, as the region answers. */
export type Token = oauth.TokenEndpointResponse;

/** The client's id in a region, and how it authenticates there, as in `oauth.PrivateKeyJwt(key)`. */
export interface Credentials {
  id: string;
  auth: oauth.ClientAuth;
}

/** What a region answers instead of a token. */
interface Refusal {
  error?: string;
  error_id?: string;
  error_description?: string;
  error_uri?: string;
  acr_values?: string;
  max_age?: number;
}

/** A region, with the client's credentials there. */
export class Region {
  constructor(
    readonly name: string,
    readonly issuer: string,
    readonly credentials: Credentials,
    readonly dpop: oauth.DPoPHandle | undefined,
  ) {
    checkIssuer(issuer);
  }

  /** Sends a token request to this region. A redirect is an error, because it could lead to another region. */
  async request(grantType: string, parameters: Record<string, string | undefined>): Promise<Token> {
    const server = { issuer: this.issuer, token_endpoint: `${this.issuer}/token` };
    const client = { client_id: this.credentials.id };
    const sent = Object.entries(parameters).filter((pair): pair is [string, string] => pair[1] !== undefined);
    const post = () => oauth.genericTokenEndpointRequest(
      server, client, this.credentials.auth, grantType, new URLSearchParams(sent), {
        [oauth.customFetch]: (url, init) => this.#fetch(url, { ...init, redirect: 'manual' } as RequestInit),
        [oauth.allowInsecureRequests]: new URL(this.issuer).protocol === 'http:',
        ...(this.dpop && { DPoP: this.dpop }),
      },
    );
    let response = await post();
    let refusal = response.status === 200 ? undefined : await refusalOf(response);
    if (refusal?.error === 'use_dpop_nonce') {
      response = await post();
      refusal = response.status === 200 ? undefined : await refusalOf(response);
    }
    if (refusal) throw this.#error(response, refusal);
    const token = oauth.processGenericTokenEndpointResponse(server, client, response, {
      recognizedTokenTypes: GRANT_TYPE,
    });
    return token.catch(() => {
      throw this.#error(response, {});
    });
  }

  /** Sends a request, and reads the whole answer in time. */
  async #fetch(url: string, init: RequestInit): Promise<Response> {
    const signal = AbortSignal.timeout(TIMEOUT_MS);
    try {
      const { status, headers, body } = await fetch(url, { ...init, signal });
      return new Response(body && (await read(body, signal)), { status, headers });
    } catch {
      throw new Unavailable(`the region \`${this.name}\` does not answer at ${this.issuer}`);
    }
  }

  #error({ status, headers }: Response, refusal: Refusal): ExequaturError {
    const id = refusal.error_id;
    const said = refusal.error_description ?? `the answer has the status ${status} and is not that of a region.`;
    const address = refusal.error_uri ?? this.issuer;
    const message = `the region \`${this.name}\` issues no token: ${said} What to do: ${address}`;
    if (status === 429 || status >= 500) {
      const wait = headers.get('retry-after') ?? '';
      const retry = /^\d+$/.test(wait) && { retryAfter: Number(wait) };
      return Object.assign(new Unavailable(message, id), retry);
    }
    const ended = ['subject_token_expired', 'refresh_token_unacceptable', 'refresh_token_reused'];
    if (refusal.error === 'insufficient_user_authentication' || ended.includes(id ?? '')) {
      return Object.assign(new LoginNeeded(message, id), {
        ...(refusal.acr_values && { acrValues: refusal.acr_values }),
        ...(refusal.max_age !== undefined && { maxAge: refusal.max_age }),
      });
    }
    return new ExequaturError(message, id);
  }
}

/** Reads a body to its end. */
async function read(body: ReadableStream<Uint8Array>, signal: AbortSignal): Promise<string> {
  const decoder = new TextDecoder();
  let text = '';
  for await (const part of readParts(body, signal)) text += decoder.decode(part, { stream: true });
  return text;
}

async function refusalOf(response: Response): Promise<Refusal> {
  const answer: unknown = await response.json().catch(() => undefined);
  return typeof answer === 'object' && answer !== null ? answer : {};
}
