// The cases that the libraries of all languages pass: `vectors/verify.json`.

import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { test } from 'node:test';
import { REASONS, Refusal } from '../../dist/verify/answers.js';
import { Service } from '../../dist/verify/service.js';

const vectors = JSON.parse(await readFile(new URL('../../../vectors/verify.json', import.meta.url), 'utf8'));

const OPTIONS = {
  base_url: 'baseUrl',
  max_staleness: 'maxStaleness',
  accept_unknown: 'acceptUnknown',
  typ: 'typ',
};
function named(documents) {
  const names = [documents ?? []].flat();
  return names.length > 0 ? names : undefined;
}

const sorted = (set) => [...set].sort();

/** Returns the answer in the form of `expect`. */
async function answer(service, step, now) {
  try {
    if (step.claims) {
      const [status, due] = service.status(step.claims, now);
      return { ...status, due: named(due) };
    }
    const { authorization, proof, method, path: url, certificate, host } = step.request;
    const request = { method, url, headers: { authorization, dpop: proof, host } };
    if (certificate) request.certificate = Buffer.from(certificate, 'base64');
    const [{ subject, client, scopes, roles, since }, due] = await service.verify(request, step.scopes ?? [], now);
    return {
      answer: 'valid',
      subject,
      client,
      scopes: sorted(scopes),
      roles: [...roles],
      since,
      due: named(due),
    };
  } catch (error) {
    if (!(error instanceof Refusal)) throw error;
    const { reason, since, due, status, headers } = error;
    return { answer: reason, since, due: named(due), ...(step.claims ? {} : { status, headers }) };
  }
}

async function take(service, step, now) {
  const { issuer } = service;
  if (step.gone) return issuer.takeGone(step.gone, now);
  if (step.event) return issuer.takeEvent(step.event, step.data, now);
  // The next request shows whether a document is used.
  if (step.keys) {
    return issuer.takeKeys(vectors.keys[step.keys], vectors.keys[step.list_keys ?? step.keys], now).catch(() => {});
  }
  const { uri, text } = vectors.lists[step.list];
  return issuer.takeList(uri, text, issuer.resets, now).catch(() => {});
}

for (const { name, config, steps } of vectors.cases) {
  test(name, async () => {
    const { proofs_kept: proofsKept, ...others } = config ?? {};
    const options = Object.fromEntries(Object.entries(others).map(([key, value]) => [OPTIONS[key], value]));
    const service = new Service(vectors.config.issuer, vectors.config.audience, options, proofsKept);
    for (const step of steps) {
      const now = step.at ?? vectors.now;
      if (!step.expect) {
        await take(service, step, now);
        continue;
      }
      const given = Object.entries(await answer(service, step, now)).filter(([, value]) => value !== undefined);
      assert.deepEqual(Object.fromEntries(given), step.expect);
    }
  });
}

test('every answer has a case', () => {
  const answers = vectors.cases.flatMap(({ steps }) => steps.flatMap(({ expect }) => expect?.answer ?? []));
  assert.deepEqual(sorted(new Set(answers)), ['valid', ...REASONS].sort());
});
