// The examples of `node/docs/services/resource-servers.md`, as they are shown there but for the address of the region.

import assert from 'node:assert/strict';
import { mkdir, readFile, writeFile } from 'node:fs/promises';
import { Server, createServer } from 'node:http';
import { test } from 'node:test';
import { TestRegion } from '../../dist/verify/testing.js';

const SHOWN_ISSUER = 'https://eu.id.example';
const page = await readFile(new URL('../../../../docs/services/resource-servers.md', import.meta.url), 'utf8');

/** Writes the block of the page that its first line names to where it finds its packages, and returns its address. */
async function example(name, issuer) {
  const block = page
    .split('```js\n')
    .map((text) => text.split('```')[0])
    .find((text) => text.startsWith(`// ${name}\n`));
  assert.ok(block?.includes(SHOWN_ISSUER), `${name} is not on the page`);
  assert.ok(block.split('\n').slice(1).filter(Boolean).length <= 15, `${name} is longer than 15 lines`);
  const file = new URL(`../../dist/examples/${name}`, import.meta.url);
  await mkdir(new URL('.', file), { recursive: true });
  await writeFile(file, block.replace(SHOWN_ISSUER, issuer));
  return file.href;
}

/** Runs a program that listens, on a port of the system's choice, and returns its address. */
async function run(context, program) {
  const { listen } = Server.prototype;
  const started = new Promise((resolve) => {
    context.mock.method(Server.prototype, 'listen', function onAnyPort(...parameters) {
      this.once('listening', () => resolve(this));
      return listen.call(
        this,
        0,
        '127.0.0.1',
        parameters.find((parameter) => typeof parameter === 'function'),
      );
    });
  });
  await import(program);
  const server = await started;
  context.after(() => server.close());
  return `http://127.0.0.1:${server.address().port}`;
}

for (const name of ['orders_express.mjs', 'orders_fastify.mjs']) {
  test(name, async (context) => {
    let region;
    const published = createServer(async (request, response) => {
      const answer = await region.fetch(region.issuer + request.url);
      response.writeHead(answer.status).end(await answer.text());
    });
    await new Promise((resolve) => published.listen(0, '127.0.0.1', resolve));
    context.after(() => published.close());
    const issuer = `http://127.0.0.1:${published.address().port}`;
    region = new TestRegion({ issuer, audience: 'https://api.eu.example/orders' });
    const url = await run(context, await example(name, issuer));
    const get = async (token) => {
      const headers = token ? { authorization: `Bearer ${token}` } : {};
      const answer = await fetch(`${url}/orders`, { headers });
      if (answer.status === 503) {
        await new Promise((resolve) => setTimeout(resolve, 1000 * answer.headers.get('retry-after')));
        return get(token);
      }
      return { status: answer.status, challenge: answer.headers.get('www-authenticate'), text: await answer.text() };
    };
    assert.deepEqual(await get().then(({ status, challenge }) => [status, challenge]), [401, 'Bearer']);
    const served = await get(region.token('orders:read'));
    assert.deepEqual([served.status, served.text], [200, '{"subject":"alice"}']);
    const lacking = await get(region.token('orders:write'));
    assert.equal(lacking.status, 403);
    assert.match(lacking.challenge, /error="insufficient_scope"/);
    const foreign = await get(region.token('orders:read', { aud: 'https://api.eu.example/invoices' }));
    assert.equal(foreign.status, 401);
    assert.match(foreign.challenge, /for another service/);
  });
}
