#!/usr/bin/env bash
# MSAL for Node.js requests no token for a minute after an error with `Retry-After: 0` or with a date.
#
# Version:  @azure/msal-node 7.2.5 (npm).
# Expected: `Retry-After` has a number of seconds, also 0, or a date (RFC 9110, section 10.2.3).
# Seen:     after status 503 with `Retry-After: 1`, the client sends the next request when a second has passed. With 0
#           or a date, it repeats the old error for 60 seconds, without a request.
# Remedy:   let the server send a number of seconds from 1.
#
# Needs Node.js 20 or later with npm. Exits with 0 while the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund --prefix "$dir" @azure/msal-node@7.2.5

cat >trial.mjs <<'JAVASCRIPT'
import { setTimeout } from 'node:timers/promises';
import { ConfidentialClientApplication, ProtocolMode } from '@azure/msal-node';

const issuer = 'https://as.example';
const metadata = {
    issuer,
    authorization_endpoint: `${issuer}/authorize`,
    token_endpoint: `${issuer}/token`,
    jwks_uri: `${issuer}/jwks`,
};

async function requestsAfter(retryAfter) {
    const answers = [
        { status: 503, headers: { 'retry-after': retryAfter }, body: { error: 'temporarily_unavailable' } },
        { status: 200, headers: {}, body: { access_token: 'example', token_type: 'Bearer', expires_in: 300 } },
    ];
    const networkClient = {
        sendGetRequestAsync: async () => ({ status: 200, headers: {}, body: metadata }),
        sendPostRequestAsync: async () => answers.shift(),
    };
    const client = new ConfidentialClientApplication({
        auth: {
            clientId: 'orders',
            clientSecret: 'only-for-this-trial',
            authority: issuer,
            knownAuthorities: ['as.example'],
        },
        system: { networkClient, protocolMode: ProtocolMode.OIDC },
    });
    const request = () =>
        client.acquireTokenByClientCredential({ scopes: ['orders:read'] }).then(() => 'a token', (error) => error.name);
    await request();
    await setTimeout(3000);
    return `${await request()}, ${answers.length ? 'no request' : 'after a request'}`;
}

const values = ['1', '0', new Date(Date.now() + 1000).toUTCString()];
const seen = await Promise.all(values.map(requestsAfter));
values.forEach((value, index) => console.log(`3 seconds after "Retry-After: ${value}": ${seen[index]}`));
const [token, ...refused] = seen;
if (token !== 'a token, after a request' || refused.some((result) => result !== 'ServerError, no request')) {
    console.error('The behaviour has changed.');
    process.exit(1);
}
JAVASCRIPT
node trial.mjs
