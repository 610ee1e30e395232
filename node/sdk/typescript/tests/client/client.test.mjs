// Runs `vectors/client.json`, which both client libraries share, and what only this one has.

import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, mock, test } from 'node:test';
import { inspect } from 'node:util';
import * as oauth from 'oauth4webapi';
import { Client } from '../../dist/client/index.js';
import { Federation, globalToken } from './federation.mjs';

const CASES = JSON.parse(readFileSync(new URL('../../../vectors/client.json', import.meta.url)));
const STAFF = { iss: 'https://staff.example' };

let federation;
let now = 1000;

beforeEach(async () => {
  federation = await Federation.start(CASES.home_regions);
  mock.method(performance, 'now', () => 1000 * now);
});

afterEach(() => {
  mock.restoreAll();
  federation.stop();
});

function client(auth = oauth.ClientSecretBasic('a secret'), dpop = undefined, observe = undefined) {
  const credentials = Object.fromEntries(['eu', 'us', 'ap'].map((region) => [region, { id: 'shop', auth }]));
  const options = { services: CASES.services, ...(dpop && { dpop }), ...(observe && { observe }) };
  return new Client(federation.file, credentials, options);
}

/** Returns the new requests. */
function received() {
  return federation.requests.splice(0);
}

for (const row of CASES.cases) {
  test(row.name, async (context) => {
    // A region does not count as silent because the machine pauses.
    context.mock.method(AbortSignal, 'timeout', () => new AbortController().signal);
    const address = row.home && { 'home/region': row.home };
    const other = typeof row.with_claims === 'string' && { address: { 'home/region': row.with_claims } };
    const shop = client();
    let last;
    for (const call of row.calls) {
      const claims = { iss: row.issuer ?? 'https://login.example', ...(address && { address }), ...call.claims };
      const token = row.opaque ? 'opaque' : globalToken(claims);
      const known = row.with_claims && { ...claims, ...other };
      now += call.after ?? 0;
      federation.answers = structuredClone(call.answers ?? {});
      let issued;
      let error;
      try {
        const options = { claims: known, ...(call.refused && { refused: last }) };
        issued = await shop.tokenFor(call.service, row.logged_out ? undefined : token, options);
      } catch (thrown) {
        error = thrown;
      }
      const requests = received();
      assert.deepEqual(requests.map(({ issuer, kind }) => `${issuer} ${kind}`), call.requests);
      for (const { form, headers, kind } of requests) {
        assert.equal(JSON.stringify([form, headers]).includes(token), ['exchange', 'grant'].includes(kind), kind);
      }
      assert.equal(issued?.access_token, call.token, error);
      assert.equal(error?.name, call.error);
      assert.equal(error?.id, call.id ?? error?.id);
      assert.equal(error?.retryAfter, call.retry_after ?? error?.retryAfter);
      assert.equal(error?.maxAge, call.max_age ?? error?.maxAge);
      if (call.says) assert.ok(error.message.includes(call.says), error.message);
      assert.ok(!inspect(error, { depth: 9, showHidden: true }).includes(token));
      last = issued ?? last;
    }
  });
}

test('whatever the regions answer, no other region gets the global token', async () => {
  const token = globalToken({ iss: 'https://login.example', address: { 'home/region': 'EU' } });
  const everywhere = ['eu', 'us', 'ap'];
  for (const service of Object.keys(CASES.services)) {
    for (const answers of CASES.faults.flatMap((first) => CASES.faults.map((second) => [first, second]))) {
      federation.answers = Object.fromEntries(everywhere.map((issuer) => [issuer, [...answers]]));
      await client().tokenFor(service, token).catch(() => {});
      const personal = received().filter((request) => JSON.stringify(request).includes(token));
      assert.deepEqual([...new Set(personal.map(({ issuer }) => issuer))], ['eu'], JSON.stringify(answers));
    }
  }
});

test('an application can record when it was served, for the report of a drill', async () => {
  const seen = [];
  const shop = client(undefined, undefined, (observation) => seen.push(observation));
  federation.answers = { us: [{ status: 503, retry_after: '0', body: {} }, { status: 400, body: {} }] };
  await shop.tokenFor('https://us.example', globalToken(STAFF)).catch(() => {});
  await shop.tokenFor('https://us.example', globalToken(STAFF));
  // No stand-in can let a person use services of other regions.
  federation.answers = { us: [{ status: 503, body: {} }] };
  await shop.tokenFor('https://eu.example', globalToken(STAFF)).catch(() => {});
  assert.deepEqual(seen.map(({ client, served }) => [client, served]), [['shop', false], ['shop', true]]);
  assert.ok(seen.every(({ at }) => at > 1_700_000_000));
});

test('simultaneous calls send one request', async () => {
  const shop = client();
  const calls = Array.from({ length: 8 }, () => shop.tokenFor('https://us.example', globalToken(STAFF)));
  assert.equal(new Set(await Promise.all(calls)).size, 1);
  assert.equal(received().length, 1);
});

test('people never get the tokens of others', async () => {
  const shop = client();
  const found = [];
  for (const sub of ['ada', 'grace', 'ada']) {
    found.push((await shop.tokenFor('https://us.example', globalToken({ ...STAFF, sub }))).access_token);
  }
  assert.deepEqual(found, ['us 1', 'us 2', 'us 1']);
});

test('a key signs assertions and proofs with the nonce of each region', async () => {
  const keys = await oauth.generateKeyPair('ES256');
  const auth = oauth.PrivateKeyJwt({ key: keys.privateKey, kid: 'k' });
  const dpop = oauth.DPoP({ client_id: 'shop' }, keys);
  const challenge = { status: 400, dpop_nonce: 'n1', body: { error: 'use_dpop_nonce' } };
  federation.answers = { us: [challenge], eu: [{ ...challenge, dpop_nonce: 'n2' }] };
  const token = await client(auth, dpop).tokenFor('https://eu.example', globalToken(STAFF));
  const requests = received();
  assert.deepEqual(requests.map(({ kind }) => kind), ['grant', 'grant', 'redeem', 'redeem']);
  const payload = (jwt) => JSON.parse(Buffer.from(jwt.split('.')[1], 'base64url'));
  requests.forEach(({ issuer, form, headers }, index) => {
    const { htm, htu, nonce } = payload(headers.dpop);
    assert.deepEqual([htm, htu], ['POST', `${federation.url(issuer)}/token`]);
    assert.equal(nonce, [undefined, 'n1', undefined, 'n2'][index]);
    assert.equal(payload(form.client_assertion).aud, federation.url(issuer));
  });
  const service = new URL(`${federation.url('ap')}/orders`);
  const options = { DPoP: dpop, [oauth.allowInsecureRequests]: true };
  await oauth.protectedResourceRequest(token.access_token, 'GET', service, undefined, undefined, options);
  assert.equal(payload(received()[0].headers.dpop).ath.length, 43);
});

test('the example of the documentation works', async () => {
  const page = readFileSync(new URL('../../../../docs/services/clients.md', import.meta.url), 'utf8');
  const example = page.split('```js\n')[1].split('```')[0].replaceAll('https://api.us.example', federation.url('us'));
  const { eu, us } = federation.file.regions;
  const file = { regions: { 'eu-central': eu, 'us-east': us }, home_regions: { [STAFF.iss]: { fixed: 'eu-central' } } };
  const directory = mkdtempSync(join(tmpdir(), 'example-'));
  writeFileSync(join(directory, 'federation.json'), JSON.stringify(file));
  for (const name of ['eu.secret', 'us.secret']) writeFileSync(join(directory, name), 'a secret\n');
  // Only there does Node.js find the library by its name.
  const program = new URL('../../dist/example.mjs', import.meta.url);
  writeFileSync(program, `const session = { globalToken: '${globalToken(STAFF)}' };\n${example}`);
  const before = process.cwd();
  try {
    process.chdir(directory);
    await import(program);
  } finally {
    process.chdir(before);
    rmSync(directory, { recursive: true });
    rmSync(program);
  }
  const requests = received();
  assert.deepEqual(requests.map(({ kind }) => kind), ['grant', 'redeem', '7']);
  assert.equal(requests[2].headers.authorization, 'Bearer us 1');
});

test('a region that stops in the middle of its answer is unavailable', async (context) => {
  const deadline = new AbortController();
  context.mock.method(AbortSignal, 'timeout', () => deadline.signal);
  // Like `fetch` of Node.js 20 after a garbage collection, this one ignores its signal.
  context.mock.method(globalThis, 'fetch', async () => {
    setTimeout(() => deadline.abort());
    return new Response(new ReadableStream());
  });
  await assert.rejects(client().tokenFor('https://us.example', globalToken(STAFF)), { name: 'Unavailable' });
});

test('a name that is no region is refused at once', () => {
  const own = { id: 'shop', auth: oauth.None() };
  assert.throws(() => new Client(federation.file, { uk: own }), /uk are not regions/);
  const services = { 'https://uk.example': 'uk' };
  assert.throws(() => new Client(federation.file, {}, { services }), /uk are not regions/);
});

test('a region without TLS is refused at once', () => {
  const file = { regions: { uk: { issuer: 'http://127.0.0.1.uk.example' } }, home_regions: {} };
  assert.throws(() => new Client(file, { uk: { id: 'shop', auth: oauth.None() } }), /is not an HTTPS URL/);
});

test('a client can be logged without global tokens', async () => {
  const shop = client();
  await shop.tokenFor('https://us.example', globalToken(STAFF));
  assert.ok(!inspect(shop, { depth: 9, showHidden: true }).includes(globalToken(STAFF)));
});
