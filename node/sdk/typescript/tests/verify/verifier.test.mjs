// The verifier: when it fetches documents, and what it does while a region does not answer.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { test } from 'node:test';
import { Refusal, Verifier } from '../../dist/verify/index.js';
import { Service } from '../../dist/verify/service.js';
import { TestRegion } from '../../dist/verify/testing.js';

const DOCUMENTS = ['/.well-known/openid-configuration', '/jwks', '/jwks/status-lists'];

const bearer = (token) => ({ method: 'GET', url: '/orders', headers: { authorization: `Bearer ${token}` } });
const refusedAs = (reason) => (error) => error instanceof Refusal && error.reason === reason;
const refuses = (verifier, token, reason) => assert.rejects(verifier.verify(bearer(token)), refusedAs(reason));

/** A region that counts requests, and can be away. */
function network(options) {
  const region = new TestRegion(options);
  const asked = [];
  const state = { region, asked, isAway: false };
  const fetch = async (url) => {
    asked.push(url.replace(region.issuer, ''));
    if (state.isAway) throw new TypeError('no route to the region');
    return region.fetch(url);
  };
  return Object.assign(state, { verifier: (more) => region.verifier({ fetch, onFailure: () => {}, ...more }) });
}

/** Lets time pass only when a test says so. It decides when a document may be fetched again. */
function clock(context) {
  const clock = { now: 1_000_000 };
  context.mock.method(performance, 'now', () => clock.now);
  return clock;
}

test('the first request fetches what is needed, and the next ones nothing', async () => {
  const { region, asked, verifier } = network();
  const verifying = verifier();
  for (let request = 0; request < 3; request += 1) {
    const access = await verifying.verify(bearer(region.token('orders:read')), 'orders:read');
    assert.deepEqual([access.subject, access.client, [...access.scopes]], ['alice', 'test-client', ['orders:read']]);
  }
  assert.deepEqual(asked.slice(0, 3), DOCUMENTS);
  assert.equal(asked.length, 4);
});

test('a list is fetched once in its ttl', async (context) => {
  const { region, asked, verifier } = network();
  const verifying = verifier();
  let seconds = 1_782_000_000;
  context.mock.method(Date, 'now', () => 1000 * seconds);
  const request = bearer(region.token('', { exp: seconds + 3600 }));
  for (let lists = 1; lists <= 3; lists += 1) {
    // Later lists are fetched in the background.
    while (verifying.asOf !== seconds) {
      await verifying.verify(request);
      await new Promise(setImmediate);
    }
    for (let number = 0; number < 10_000; number += 1) await verifying.verify(request);
    assert.equal(asked.filter((path) => path.startsWith('/statuslists/')).length, lists);
    seconds += 60;
  }
});

test('a revoked key ends within five minutes, however rare requests are', async (context) => {
  const time = clock(context);
  context.mock.method(Date, 'now', () => 1_782_000_000_000 + time.now);
  for (const gap of [20, 65, 86_400]) {
    const [stolen, next] = [new TestRegion(), new TestRegion({ seed: 1 })];
    let keys = stolen;
    const fetch = (url) => (url.endsWith('/jwks') ? keys : stolen).fetch(url);
    const verifying = stolen.verifier({ fetch, onFailure: () => {} });
    await verifying.verify(bearer(stolen.token()));
    keys = next;
    for (let age = gap; age < 300; age += gap) {
      time.now += 1000 * gap;
      await verifying.verify(bearer(stolen.token())).catch(() => {});
    }
    time.now += 1000 * gap;
    await refuses(verifying, stolen.token(), 'key_unknown');
  }
});

test('a list that is of no use is fetched again after a second', async (context) => {
  let seconds = 1_782_000_000;
  context.mock.method(Date, 'now', () => 1000 * seconds);
  const region = new TestRegion();
  // The region tells this verifier nothing.
  const verifying = new Verifier(region.issuer, region.audience, { fetch: region.fetch });
  region.cutOff();
  await refuses(verifying, region.token(), 'unknown');
  region.reconnect();
  await refuses(verifying, region.token(), 'unknown');
  seconds += 1;
  await verifying.verify(bearer(region.token()));
});

/** A region behind its balancer on loopback. `answers` has status and body for the paths that do not reach the region. */
async function balanced(context) {
  const time = clock(context);
  context.mock.method(Date, 'now', () => 1_782_000_000_000 + time.now);
  const state = { time, answers: {} };
  const server = createServer(async (request, response) => {
    const own = await home.fetch(home.issuer + request.url);
    const [status, body] = state.answers[request.url.replace(/[0-9a-f]{16}$/, '')] ?? [own.status, await own.text()];
    response.writeHead(status).end(body);
  });
  await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve));
  context.after(() => {
    server.closeAllConnections();
    server.close();
  });
  const issuer = `http://127.0.0.1:${server.address().port}`;
  const [home, standIn] = [new TestRegion({ issuer }), new TestRegion({ issuer, seed: 1 })];
  const sets = await Promise.all([home, standIn].map(async (side) => (await side.fetch(`${issuer}/jwks`)).json()));
  const keys = JSON.stringify({ keys: sets.flatMap(({ keys }) => keys) });
  return Object.assign(state, {
    home,
    failover: { '/jwks': [200, keys], '/jwks/home': [503], '/statuslists/': [410] },
    standInToken: () => standIn.token('', { status: undefined }),
    verifier: (options) => new Verifier(issuer, home.audience, { onFailure: () => {}, ...options }),
  });
}

/** Waits for an answer. A request waits for documents only for two seconds, which a machine can pause for. */
async function answers(verifier, token, expected) {
  const seen = [];
  while (seen.at(-1) !== expected) {
    assert.ok(seen.length < 10, `${seen} instead of ${expected}`);
    const { reason } = await verifier.verify(bearer(token)).catch((refused) => refused);
    seen.push(reason ?? 'valid');
  }
}

test('a running service follows a failover and the return', async (context) => {
  const region = await balanced(context);
  const [verifying, early] = [region.verifier(), region.home.token()];
  await answers(verifying, early, 'valid');
  region.answers = { '/jwks': [503], '/statuslists/': [503] };
  region.time.now += 151_000;
  await answers(verifying, early, 'unknown');
  await answers(verifying, region.standInToken(), 'key_unknown');
  region.answers = region.failover;
  region.time.now += 2_000;
  await answers(verifying, region.standInToken(), 'valid');
  await answers(verifying, early, 'stale');
  region.answers = {};
  await answers(verifying, region.home.token(), 'valid');
  region.time.now += 300_000;
  await answers(verifying, region.standInToken(), 'key_unknown');
});

test('a service starts while a stand-in serves', async (context) => {
  const region = await balanced(context);
  region.answers = region.failover;
  const [verifying, token] = [region.verifier(), region.standInToken()];
  await answers(verifying, token, 'valid');
  await answers(verifying, region.home.token(), 'stale');
  region.time.now += 151_000;
  await answers(verifying, token, 'stale');
});

test('only 410 for a list makes a token stale', async (context) => {
  const region = await balanced(context);
  for (region.answers of [{ '/statuslists/': [404] }, { '/statuslists/': [503] }, { '/jwks': [410] }]) {
    await refuses(region.verifier(), region.home.token(), 'unavailable');
  }
});

test('a service with only home keys refuses the failover key', async (context) => {
  const region = await balanced(context);
  region.answers = region.failover;
  await refuses(region.verifier({ homeKeysOnly: true }), region.standInToken(), 'unavailable');
  // After the return, `/jwks` has the failover key until its window ends.
  region.answers = { '/jwks': region.failover['/jwks'] };
  const verifying = region.verifier({ homeKeysOnly: true });
  await answers(verifying, region.home.token(), 'valid');
  await refuses(verifying, region.standInToken(), 'key_unknown');
});

test('a URL that a server has joined from `Host` does not choose the path of a proof', async () => {
  const vectors = JSON.parse(readFileSync(new URL('../../../vectors/verify.json', import.meta.url)));
  const { steps } = vectors.cases.find(({ name }) => name === "a proof of the token's key");
  const { authorization, proof } = steps.at(-1).request;
  const verify = async (host, path) => {
    const service = new Service(vectors.config.issuer, vectors.config.audience);
    const { issuer } = service;
    await issuer.takeKeys(vectors.keys.region, vectors.keys.region, vectors.now);
    await issuer.takeList(vectors.lists.list.uri, vectors.lists.list.text, issuer.resets, vectors.now);
    const request = new Request(`http://${host}${path}`, { headers: { authorization, dpop: proof, host } });
    return service.verify(request, [], vectors.now);
  };
  await verify('[::1]:8080', '/orders/7?page=2');
  for (const [host, path] of [
    ['a/orders/7#', '/admin'],
    ['a/orders/7?', '/admin'],
    ['a/orders', '/7'],
  ]) {
    await assert.rejects(verify(host, path), refusedAs('proof_invalid'), host);
  }
});

test('many requests at once fetch each document once', async () => {
  const { region, asked, verifier } = network();
  const verifying = verifier();
  await Promise.all(Array.from({ length: 100 }, () => verifying.verify(bearer(region.token()))));
  assert.equal(asked.length, 4);
});

test('a revoked token is refused, and a region that is cut off is noticed', async () => {
  const region = new TestRegion({ seed: 7 });
  const [verifying, accepting] = [region.verifier(), region.verifier({ acceptUnknown: true })];
  const [token, other] = [region.token(), region.token()];
  assert.equal((await verifying.verify(bearer(token))).since, undefined);
  region.revoke(token);
  await refuses(verifying, token, 'revoked');
  region.cutOff(7200);
  await refuses(verifying, other, 'unknown');
  assert.equal((await accepting.verify(bearer(other))).since, accepting.asOf);
  await refuses(accepting, token, 'revoked');
  region.reconnect();
  assert.equal((await verifying.verify(bearer(other))).since, undefined);
});

test('any number of unknown key ids causes one request', async (context) => {
  const time = clock(context);
  const { region, asked, verifier } = network();
  const verifying = verifier();
  await verifying.verify(bearer(region.token()));
  time.now += 60_000;
  asked.length = 0;
  const [, payload, signature] = region.token().split('.');
  for (let number = 0; number < 10_000; number += 1) {
    const header = Buffer.from(JSON.stringify({ alg: 'EdDSA', typ: 'at+jwt', kid: `${number}` })).toString('base64url');
    await refuses(verifying, `${header}.${payload}.${signature}`, 'key_unknown');
  }
  assert.deepEqual(asked, DOCUMENTS);
});

test('a region that is away is asked rarely, and used again', async (context) => {
  const time = clock(context);
  const state = network();
  state.isAway = true;
  const verifying = state.verifier();
  for (let request = 0; request < 50; request += 1) await refuses(verifying, state.region.token(), 'unavailable');
  assert.equal(state.asked.length, 1);
  state.isAway = false;
  time.now += 2_000;
  assert.equal((await verifying.verify(bearer(state.region.token()))).subject, 'alice');
});

test('a document that stops in the middle is fetched again', async (context) => {
  const time = clock(context);
  const deadline = new AbortController();
  const timeout = context.mock.method(AbortSignal, 'timeout', () => deadline.signal);
  const region = new TestRegion();
  let isStuck = true;
  const fetch = async (url) => {
    if (!isStuck) return region.fetch(url);
    // Like `fetch` of Node.js 20 after a garbage collection, this one ignores its signal.
    setTimeout(() => deadline.abort(new Error('too late')));
    return new Response(new ReadableStream({ start: (stream) => stream.enqueue(new Uint8Array(9)) }));
  };
  const failures = [];
  const verifying = region.verifier({ fetch, onFailure: (failure) => failures.push(failure.message) });
  await refuses(verifying, region.token(), 'unavailable');
  assert.match(failures[0], /too late/);
  isStuck = false;
  timeout.mock.restore();
  time.now += 2_000;
  assert.equal((await verifying.verify(bearer(region.token()))).subject, 'alice');
});

test('a list that was on its way during a reset is fetched again', async () => {
  const region = new TestRegion();
  const token = region.token();
  let isLate = true;
  const fetch = async (url) => {
    const answer = await region.fetch(url);
    if (isLate && url.includes('/statuslists/')) {
      isLate = false;
      region.revoke(token);
      region.reconnect();
    }
    return answer;
  };
  await refuses(region.verifier({ fetch }), token, 'revoked');
});

test('a list that was on its way during a reset is not used if the next fetch fails', async () => {
  const region = new TestRegion();
  const token = region.token();
  let isAway = false;
  const fetch = async (url) => {
    if (isAway) throw new TypeError('no route to the region');
    const answer = await region.fetch(url);
    if (url.includes('/statuslists/')) {
      region.revoke(token);
      region.reconnect();
      isAway = true;
    }
    return answer;
  };
  await refuses(region.verifier({ fetch, onFailure: () => {} }), token, 'unavailable');
});

test('addresses outside of the issuer are never fetched', async () => {
  const { region, asked, verifier } = network();
  const fetch = async (url) => {
    asked.push(url);
    return Response.json({ issuer: region.issuer, jwks_uri: 'https://evil.test/jwks' });
  };
  await refuses(verifier({ fetch }), region.token(), 'unavailable');
  assert.deepEqual(asked, [`${region.issuer}/.well-known/openid-configuration`]);
});

test('lists are never verified with the keys of tokens', async () => {
  const region = new TestRegion();
  const [metadata, tokenKeys, listKeys] = DOCUMENTS.map((path) => region.issuer + path);
  const read = async (url) => (await region.fetch(url)).json();
  const keys = [...(await read(tokenKeys)).keys, ...(await read(listKeys)).keys];
  for (const [named, status] of [
    [undefined, 503],
    [listKeys, 404],
    [listKeys, 403],
    [listKeys, 503],
    [listKeys, 200],
    ['https://evil.test/jwks', 404],
  ]) {
    const fetch = async (url) => {
      if (url === metadata) return Response.json({ ...(await read(url)), status_list_jwks_uri: named });
      if (url === tokenKeys) return Response.json({ keys });
      return url === listKeys ? new Response('null', { status }) : region.fetch(url);
    };
    const verifying = region.verifier({ fetch, onFailure: () => {} });
    const answer = await verifying.verify(bearer(region.token())).catch((refused) => refused);
    assert.equal(answer.reason, 'unavailable', `${named} ${status}`);
  }
});

test('requests of the Fetch API are read, and all claims are there', async () => {
  const region = new TestRegion();
  const headers = { authorization: `Bearer ${region.token('', { age_over_18: true })}` };
  const access = await region.verifier().verify(new Request('https://service.test/orders', { headers }));
  assert.equal(access.claims.age_over_18, true);
  assert.ok(!JSON.stringify(access).includes('age_over_18'), 'what is logged does not contain all claims');
});

test('the status of claims that another library has verified', async () => {
  const region = new TestRegion();
  const verifying = region.verifier();
  const [token, other] = [region.token(), region.token()];
  const [claims, ofOther] = await Promise.all(
    [token, other].map(async (text) => (await verifying.verify(bearer(text))).claims),
  );
  assert.equal((await verifying.status(claims)).answer, 'valid');
  region.revoke(token);
  assert.equal((await verifying.status(claims)).answer, 'revoked');
  region.cutOff();
  assert.equal((await verifying.status(ofOther)).answer, 'unknown');
});

test('an issuer without TLS is refused, except on loopback', () => {
  for (const issuer of ['http://eu.id.example', 'ftp://eu.id.example', 'eu.id.example']) {
    assert.throws(() => new Verifier(issuer, 'https://service.test'), /HTTPS/);
  }
  new Verifier('http://127.0.0.1:8443', 'https://service.test');
});

test('an issuer that no token can name is refused', () => {
  for (const end of ['/', '/?a=1', '#a']) {
    const issuer = `https://eu.id.example${end}`;
    assert.throws(() => new Verifier(issuer, 'https://service.test'), /write `https:..eu.id.example`/);
  }
});

test('a service follows the feed, and continues where it ended', async (context) => {
  const asked = [];
  const streams = [];
  const event = (name, number, data) =>
    `: a comment\nevent: ${name}\nid: a-${number}\ndata: ${JSON.stringify(data)}\n\n`;
  let region;
  const server = createServer(async (request, response) => {
    if (request.url === '/revocations') {
      asked.push(request.headers);
      streams.push(response);
      if (streams.length === 1) response.write(`retry: 1000\n\n${event('reset', 1, {})}`);
      return;
    }
    const answer = await region.fetch(`${region.issuer}${request.url}`);
    response.writeHead(answer.status).end(await answer.text());
  });
  await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve));
  region = new TestRegion({ issuer: `http://127.0.0.1:${server.address().port}` });
  const verifying = new Verifier(region.issuer, region.audience, { feed: { client: 'orders-api', secret: 's ecret' } });
  context.after(() => {
    verifying.close();
    server.closeAllConnections();
    server.close();
  });
  const reference = (token) => {
    const { idx: index, uri: list } = JSON.parse(Buffer.from(token.split('.')[1], 'base64url')).status.status_list;
    return { list, index };
  };
  const until = async (token, reason) => {
    for (;;) {
      const answer = await verifying.verify(bearer(token)).then(
        () => 'valid',
        (error) => error.reason,
      );
      if (answer === reason) return;
      await new Promise((resolve) => setTimeout(resolve, 10));
    }
  };
  const [token, other] = [region.token(), region.token()];
  await until(token, 'valid');
  await until(other, 'valid');
  // Half of an event arrives first.
  const text = event('revoked', 2, reference(token));
  streams[0].write(text.slice(0, 60));
  streams[0].write(text.slice(60));
  await until(token, 'revoked');
  await verifying.verify(bearer(other));
  streams[0].end();
  while (streams.length < 2) await new Promise((resolve) => setTimeout(resolve, 10));
  streams[1].write(event('revoked', 3, reference(other)));
  await until(other, 'revoked');
  assert.equal(asked[0].authorization, 'Basic b3JkZXJzLWFwaTpzK2VjcmV0');
  assert.deepEqual(
    asked.map((headers) => headers['last-event-id']),
    [undefined, 'a-2'],
  );
});

test('redirects, and documents that are too long, are refused', async (context) => {
  const asked = [];
  const server = createServer((request, response) => {
    asked.push(request.url);
    if (request.url === '/jwks') response.writeHead(302, { location: '/elsewhere' }).end();
    else response.end(JSON.stringify({ issuer, jwks_uri: `${issuer}/jwks`, padding: 'x'.repeat(length) }));
  });
  await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve));
  context.after(() => server.close());
  const issuer = `http://127.0.0.1:${server.address().port}`;
  let length = 300_000;
  const failures = [];
  const token = new TestRegion({ issuer }).token();
  const ask = () =>
    refuses(
      new Verifier(issuer, 'https://service.test', { onFailure: (e) => failures.push(e.message) }),
      token,
      'unavailable',
    );
  await ask();
  length = 1;
  await ask();
  assert.match(failures[0], /more than 262144 bytes/);
  assert.deepEqual(asked, ['/.well-known/openid-configuration', '/.well-known/openid-configuration', '/jwks']);
});
