#!/usr/bin/env bash
# jose and jwks-rsa find no key in the trust bundle of a SPIFFE trust domain.
#
# Version:  jose 6.3.1 and jwks-rsa 4.1.0 (npm).
# Expected: a SPIFFE bundle is a JWK Set, in which the keys of JWT-SVIDs have the `use` `jwt-svid` (SPIFFE JWT-SVID,
#           section 6.1). A JWK may have a `use` other than `sig` and `enc` (RFC 7517, section 4.2).
# Seen:     both libraries skip each key whose `use` is not `sig`, so every workload token is refused.
# Remedy:   take the keys with `jwt-svid` from the bundle, and remove their `use`.
#
# Needs Node.js 20 or later with npm. Exits with 0 while the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund --prefix "$dir" jose@6.3.1 jwks-rsa@4.1.0

cat >trial.mjs <<'JAVASCRIPT'
import { createLocalJWKSet, exportJWK, generateKeyPair, jwtVerify, SignJWT } from 'jose';
import jwksRsa from 'jwks-rsa';

const audience = 'https://as.example';
const { privateKey, publicKey } = await generateKeyPair('ES256');
const key = { ...(await exportJWK(publicKey)), kid: '1' };
const workloadToken = await new SignJWT()
    .setProtectedHeader({ alg: 'ES256', kid: '1' })
    .setSubject('spiffe://shop.example/orders')
    .setAudience(audience)
    .setExpirationTime('5m')
    .sign(privateKey);

async function find(keys) {
    const bundle = { spiffe_sequence: 1, spiffe_refresh_hint: 300, keys };
    const client = jwksRsa({ jwksUri: 'https://shop.example/bundle', fetcher: async () => structuredClone(bundle) });
    const results = await Promise.allSettled([
        jwtVerify(workloadToken, createLocalJWKSet(bundle), { audience }),
        client.getSigningKey('1'),
    ]);
    const texts = results.map(({ reason }) => (reason ? reason.name : 'found'));
    console.log(`use ${keys[0].use}: jose ${texts[0]}, jwks-rsa ${texts[1]}`);
    return texts.join();
}

const results = [await find([{ ...key, use: 'jwt-svid' }]), await find([key])];
process.exit(results.join(' ') === 'JWKSNoMatchingKey,JwksError found,found' ? 0 : 1);
JAVASCRIPT
node trial.mjs || { echo "The behaviour has changed." >&2; exit 1; }
