// People of a real federation use services: visit.mjs PLAN
//
// PLAN is a JSON file: `federation` (by `exequatur config export`), `client` and `secret`, `services` (their
// regions), `people` (their global tokens), `resources` to ask for, and `nodes`: where requests for a host go, if
// nothing resolves its name. Every token is bound to a key.
//
// Prints one JSON object: for each person and resource the issuer of the token, `stand-in` if a stand-in has issued it,
// or the id of the error.
//
// With `repeat` in the plan, the first person asks for a new token for the first resource until the program is killed.
// A line is printed whenever that outcome changes. The person's global token is read again each time.

import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { setTimeout } from 'node:timers/promises';
import * as oauth from 'oauth4webapi';
import { Client, ExequaturError } from '../../dist/client/index.js';

const readPlan = async () => JSON.parse(await readFile(process.argv[2], 'utf8'));
const plan = await readPlan();

const connect = globalThis.fetch;
globalThis.fetch = (address, options) => {
  const { host, pathname } = new URL(address);
  return connect(plan.nodes?.[host] ? new URL(pathname, plan.nodes[host]) : address, options);
};

/** Returns the outcome and the token, or the id of the error and no token. */
async function ask(globalToken, resource, refused) {
  try {
    const token = await client.tokenFor(resource, globalToken, { refused });
    const claims = JSON.parse(Buffer.from(token.access_token.split('.')[1], 'base64url'));
    assert.ok(claims.cnf.jkt);
    return [claims.exq_home ? 'stand-in' : claims.iss, token];
  } catch (error) {
    if (!(error instanceof ExequaturError)) throw error;
    return [error.id];
  }
}

const own = { id: plan.client, auth: oauth.ClientSecretBasic(plan.secret) };
const credentials = Object.fromEntries(Object.keys(plan.federation.regions).map((region) => [region, own]));
const dpop = oauth.DPoP({ client_id: plan.client }, await oauth.generateKeyPair('ES256'));
const client = new Client(plan.federation, credentials, { services: plan.services, dpop });

for (let last = '', outcome, token; plan.repeat; last = outcome) {
  [outcome, token] = await ask(Object.values((await readPlan()).people)[0], plan.resources[0], token);
  if (outcome !== last) console.log(outcome);
  await setTimeout(200);
}

const found = {};
for (const [name, token] of Object.entries(plan.people)) {
  found[name] = {};
  for (const resource of plan.resources) [found[name][resource]] = await ask(token, resource);
}
console.log(JSON.stringify(found));
