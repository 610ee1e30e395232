// Requests to a region, for clients and services.

export type Fetch = typeof globalThis.fetch;

/** Throws unless the issuer is an HTTPS URL, or an HTTP URL on loopback, in a region's spelling. */
export function checkIssuer(issuer: string): void {
  const { protocol, hostname } = URL.canParse(issuer) ? new URL(issuer) : { protocol: '', hostname: '' };
  const isLoopback = ['localhost', '127.0.0.1', '[::1]'].includes(hostname);
  if (protocol !== 'https:' && !(protocol === 'http:' && isLoopback)) {
    throw new TypeError(
      `the issuer \`${issuer}\` is not an HTTPS URL: only a region on this machine may use \`http://\``,
    );
  }
  // Issuers are compared as text, so another spelling would match no token.
  const plain = issuer.replace(/[?#].*/s, '').replace(/\/+$/, '');
  if (plain !== issuer) {
    throw new TypeError(`the issuer \`${issuer}\` ends with a slash, a query or a fragment: write \`${plain}\``);
  }
}

/** Yields the parts of a body, until it ends or the signal is aborted. */
export async function* readParts(body: ReadableStream<Uint8Array>, signal: AbortSignal): AsyncGenerator<Uint8Array> {
  const reader = body.getReader();
  // After a garbage collection, `fetch` of Node.js 20 no longer notices that its signal is aborted.
  const cancel = () => void reader.cancel().catch(() => {});
  signal.addEventListener('abort', cancel);
  try {
    for (;;) {
      signal.throwIfAborted();
      const { done, value } = await reader.read();
      signal.throwIfAborted();
      if (done) return;
      yield value;
    }
  } finally {
    signal.removeEventListener('abort', cancel);
    cancel();
  }
}
