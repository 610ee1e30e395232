// Regions on loopback that record what they get, and answer as a test says.

import { createServer } from 'node:http';

const GRANT = { access_token: 'a grant', token_type: 'N_A' };

/** The regions `eu`, `us` and `ap`. */
export class Federation {
  requests = [];
  answers = {};
  issued = {};
  #servers = {};

  static async start(homeRegions) {
    const federation = new Federation();
    for (const region of ['eu', 'us', 'ap']) {
      const server = createServer((request, response) => federation.#answer(region, request, response));
      await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve));
      federation.#servers[region] = server;
    }
    const regions = ['eu', 'us', 'ap'].map((name) => [name, { issuer: federation.url(name) }]);
    federation.file = { regions: Object.fromEntries(regions), home_regions: homeRegions };
    federation.file.regions.sa = { issuer: 'http://127.0.0.1:1' };
    return federation;
  }

  url(region) {
    return `http://127.0.0.1:${this.#servers[region].address().port}`;
  }

  stop() {
    for (const server of Object.values(this.#servers)) {
      server.close();
      server.closeAllConnections();
    }
  }

  async #answer(issuer, request, response) {
    let body = '';
    for await (const part of request) body += part;
    const form = Object.fromEntries(new URLSearchParams(body));
    const endpoint = request.url.split('/').at(-1);
    this.requests.push({ issuer, headers: request.headers, form, kind: kind(endpoint, form) });
    const given = (body && this.answers[issuer]?.shift()) || this.#usual(issuer, form);
    if (given.hang_up) return request.socket.destroy();
    response.statusCode = given.status;
    response.setHeader('content-type', 'application/json');
    if (given.location) response.setHeader('location', `${this.url(given.location)}/token`);
    if (given.retry_after) response.setHeader('retry-after', given.retry_after);
    if (given.dpop_nonce) response.setHeader('dpop-nonce', given.dpop_nonce);
    response.end(given.text ?? JSON.stringify(given.body ?? {}));
  }

  #usual(issuer, form) {
    if (form.audience) return { status: 200, body: GRANT };
    this.issued[issuer] = (this.issued[issuer] ?? 0) + 1;
    const token = `${issuer} ${this.issued[issuer]}`;
    return { status: 200, body: { access_token: token, token_type: 'Bearer', expires_in: 300 } };
  }
}

function kind(endpoint, form) {
  if (Object.keys(form).length === 0) return endpoint;
  if (form.refresh_token) return `refresh ${form.refresh_token}`;
  return form.assertion ? 'redeem' : form.audience ? 'grant' : 'exchange';
}

export function globalToken(claims) {
  const part = (value) => Buffer.from(JSON.stringify(value)).toString('base64url');
  return [{ alg: 'ES256' }, claims, 'not signed'].map(part).join('.');
}
