#!/usr/bin/env bash
# oidc-client-ts makes DPoP proofs that a strict service refuses as soon as the URL has a query.
#
# Version:  oidc-client-ts 3.5.0 and @solid/access-token-verifier 2.1.2 (npm).
# Expected: `htu` of a proof is the URL of the request without query and fragment (RFC 9449, section 4.2).
# Seen:     `dpopProof` copies the whole URL. The verifier compares `htu` with the URL without its query, and refuses.
# Remedy:   call `dpopProof` with `url.origin + url.pathname`.
#
# Needs Node.js 20 or later with npm. Exits with 0 while the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund --prefix "$dir" \
    oidc-client-ts@3.5.0 @solid/access-token-verifier@2.1.2 jose@6.3.1

cat >trial.mjs <<'JAVASCRIPT'
import verifier from '@solid/access-token-verifier';
import { calculateJwkThumbprint, exportJWK, generateKeyPair, SignJWT } from 'jose';
import { DPoPState, InMemoryWebStorage, UserManager, WebStorageStateStore } from 'oidc-client-ts';

globalThis.window = globalThis;
const issuer = 'https://as.example';
const webid = 'https://alice.example/card#me';
const provider = await generateKeyPair('ES256');
const client = await generateKeyPair('ES256');
const accessToken = await new SignJWT({
    webid,
    client_id: 'shop',
    cnf: { jkt: await calculateJwkThumbprint(await exportJWK(client.publicKey)) },
})
    .setProtectedHeader({ typ: 'at+jwt', alg: 'ES256', kid: '1' })
    .setIssuer(issuer)
    .setSubject('alice')
    .setAudience('solid')
    .setIssuedAt()
    .setExpirationTime('5m')
    .sign(provider.privateKey);

const storage = new WebStorageStateStore({ store: new InMemoryWebStorage() });
const manager = new UserManager({
    authority: issuer,
    client_id: 'shop',
    redirect_uri: 'https://shop.example/login',
    userStore: storage,
    stateStore: storage,
    dpop: { store: { get: async () => new DPoPState(client) } },
});
const verify = verifier.createSolidTokenVerifier(
    undefined,
    { getKeySet: async () => provider.publicKey },
    { getIssuers: async () => [issuer] },
);

async function request(url, provenUrl) {
    const proof = await manager.dpopProof(provenUrl, { access_token: accessToken });
    const result = await verify(`DPoP ${accessToken}`, { header: proof, method: 'GET', url }).then(
        () => 'accepted',
        (error) => error.constructor.name,
    );
    console.log(`GET ${url}, proof for ${provenUrl}: ${result}`);
    return result;
}

const path = 'https://api.example/orders';
const url = `${path}?page=2`;
const results = [await request(path, path), await request(url, url), await request(url, path)];
process.exit(results.join() === 'accepted,HttpUriVerificationError,accepted' ? 0 : 1);
JAVASCRIPT
node trial.mjs || { echo "The behaviour has changed." >&2; exit 1; }
