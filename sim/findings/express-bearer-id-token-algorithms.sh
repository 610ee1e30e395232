#!/usr/bin/env bash
# express-oauth2-jwt-bearer verifies access tokens with the algorithms that the provider lists for ID tokens.
#
# Version:  express-oauth2-jwt-bearer 1.10.0 with jose 6.3.1 (npm).
# Expected: `id_token_signing_alg_values_supported` lists the algorithms of ID tokens and must contain RS256 (OpenID
#           Connect Discovery 1.0, section 3). A provider may sign access tokens with other keys (RFC 9068, section 4).
# Seen:     with `issuerBaseURL`, each access token with another algorithm is refused with 401, although its key is in
#           the provider's JWK Set. `tokenSigningAlg` does not help. The documentation does not mention it.
# Remedy:   set `issuer` and `jwksUri` in place of `issuerBaseURL`.
#
# Needs Node.js 20 or later with npm. Exits with 0 while the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund --prefix "$dir" express-oauth2-jwt-bearer@1.10.0 jose@6.3.1

cat >trial.mjs <<'JAVASCRIPT'
import { auth } from 'express-oauth2-jwt-bearer';
import { exportJWK, generateKeyPair, SignJWT } from 'jose';
import { once } from 'node:events';
import { createServer } from 'node:http';

const { privateKey, publicKey } = await generateKeyPair('ES256');
const provider = createServer((request, response) => {
    response.setHeader('Content-Type', 'application/json');
    response.end(JSON.stringify(documents[request.url]));
}).listen(0, '127.0.0.1');
await once(provider, 'listening');
const issuer = `http://127.0.0.1:${provider.address().port}`;
const jwksUri = `${issuer}/jwks`;
const documents = {
    '/jwks': { keys: [{ ...(await exportJWK(publicKey)), kid: '1', use: 'sig', alg: 'ES256' }] },
    '/.well-known/openid-configuration': {
        issuer,
        authorization_endpoint: `${issuer}/authorize`,
        token_endpoint: `${issuer}/token`,
        jwks_uri: jwksUri,
        response_types_supported: ['code'],
        subject_types_supported: ['public'],
        id_token_signing_alg_values_supported: ['RS256'],
    },
};

const audience = 'https://api.example/orders';
const token = await new SignJWT({ client_id: 'shop', jti: '1' })
    .setProtectedHeader({ typ: 'at+jwt', alg: 'ES256', kid: '1' })
    .setIssuer(issuer)
    .setSubject('alice')
    .setAudience(audience)
    .setIssuedAt()
    .setExpirationTime('5m')
    .sign(privateKey);
const request = {
    method: 'GET',
    protocol: 'https',
    originalUrl: '/orders',
    headers: { authorization: `Bearer ${token}` },
    query: {},
    get: () => 'api.example',
    is: () => false,
};

async function verify(options) {
    const error = await new Promise((next) => auth({ audience, ...options })(request, {}, next));
    const result = error ? `${error.status} ${error.message}` : 'accepted';
    console.log(`${Object.keys(options).join(', ')}: ${result}`);
    return result;
}

const results = [
    await verify({ issuerBaseURL: issuer }),
    await verify({ issuerBaseURL: issuer, tokenSigningAlg: 'ES256' }),
    await verify({ issuer, jwksUri }),
];
const refused = "401 Unexpected 'alg' value";
process.exit(results.join() === [refused, refused, 'accepted'].join() ? 0 : 1);
JAVASCRIPT
node trial.mjs || { echo "The behaviour has changed." >&2; exit 1; }
