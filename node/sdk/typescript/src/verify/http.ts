// Requests to a region: bounded documents, and the stream of revocations.

import type { Claims } from '../claims.js';
import { type Fetch, readParts } from '../http.js';

const DOCUMENT_BYTES_MAX = 256 * 1024;
const TIMEOUT_MS = 5_000;
// The feed sends something every 5 s.
const SILENCE_MS = 15_000;
const EVENT_CHARACTERS_MAX = 4096;

/** The answer has the status 410. */
export class Gone extends Error {}

/** Returns a document, past any cache on the way. Throws Gone for the status 410. */
export async function get(fetch: Fetch, url: string, bytesMax = DOCUMENT_BYTES_MAX): Promise<string> {
  const signal = AbortSignal.timeout(TIMEOUT_MS);
  const parts: Uint8Array[] = [];
  let length = 0;
  for await (const part of receive(fetch, url, { 'cache-control': 'no-cache' }, signal)) {
    parts.push(part);
    length += part.length;
    if (length > bytesMax) throw new Error(`${url} has more than ${bytesMax} bytes`);
  }
  return Buffer.concat(parts).toString();
}

/** Yields the parts of an answer, until it ends or a signal is aborted. */
async function* receive(
  fetch: Fetch,
  url: string,
  headers: Record<string, string>,
  signal: AbortSignal,
): AsyncGenerator<Uint8Array> {
  // A redirect could lead to any host.
  const response = await fetch(url, { headers, redirect: 'error', signal });
  if (response.status !== 200 || !response.body) {
    void response.body?.cancel().catch(() => {});
    throw new (response.status === 410 ? Gone : Error)(`${url} answers with status ${response.status}`);
  }
  yield* readParts(response.body, signal);
}

export interface Event {
  name: string;
  id: string;
  data: Claims;
}

export interface Credentials {
  client: string;
  secret: string;
}

/** Yields the events of a feed until it ends or `stop` is aborted. */
export async function* events(
  fetch: Fetch,
  url: string,
  { client, secret }: Credentials,
  lastId: string | undefined,
  stop: AbortSignal,
): AsyncGenerator<Event> {
  // RFC 6749 section 2.3.1: both are form-encoded first.
  const encoded = [client, secret].map((text) => new URLSearchParams([['', text]]).toString().slice(1)).join(':');
  const headers: Record<string, string> = {
    authorization: `Basic ${Buffer.from(encoded).toString('base64')}`,
    accept: 'text/event-stream',
  };
  if (lastId !== undefined) headers['last-event-id'] = lastId;
  const end = new AbortController();
  const stopped = () => end.abort(stop.reason);
  stop.addEventListener('abort', stopped);
  if (stop.aborted) stopped();
  const timer = setTimeout(() => end.abort(new Error('the feed is silent')), SILENCE_MS);
  try {
    const decoder = new TextDecoder();
    let text = '';
    for await (const part of receive(fetch, url, headers, end.signal)) {
      timer.refresh();
      const complete = (text + decoder.decode(part, { stream: true })).split(/\r?\n\r?\n/);
      text = complete.pop()!;
      if (text.length > EVENT_CHARACTERS_MAX) throw new Error('an event of the feed is too long');
      for (const event of complete) yield* parse(event);
    }
  } finally {
    clearTimeout(timer);
    stop.removeEventListener('abort', stopped);
  }
}

/** Reads an event (WHATWG HTML section 9.2.6), without comments and retry times. */
function* parse(text: string): Generator<Event> {
  const members = new Map<string, string>();
  for (const line of text.split(/\r?\n/)) {
    const [, name = '', value = ''] = /^([^:]*):? ?(.*)$/.exec(line) ?? [];
    members.set(name, value);
  }
  const data = members.get('data');
  if (data !== undefined)
    yield { name: members.get('event') ?? '', id: members.get('id') ?? '', data: JSON.parse(data) };
}
