#!/usr/bin/env bash
# The SD-JWT VC library for TypeScript refuses each credential that protects its type metadata by a digest.
#
# Version:  @sd-jwt/sd-jwt-vc 0.22.0 (npm).
# Expected: `vct#integrity` contains the digest of the type metadata in Base64 (draft-ietf-oauth-sd-jwt-vc-19, section
#           6, and W3C Subresource Integrity, section 3.1).
# Seen:     the library compares the text with the digest in hexadecimal digits. With `loadTypeMetadataFormat`, the
#           verification fails for each credential with a valid `vct#integrity`.
# Remedy:   set a `vctFetcher` that fetches the document and checks the digest itself.
#
# Needs Node.js 20 or later with npm. Exits with 0 while the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund --prefix "$dir" @sd-jwt/sd-jwt-vc@0.22.0

cat >trial.mjs <<'JAVASCRIPT'
import { SDJwtVcInstance } from '@sd-jwt/sd-jwt-vc';
import { createHash, generateKeyPairSync, randomBytes, sign, verify } from 'node:crypto';

const vct = 'https://credentials.example/employee';
const metadata = JSON.stringify({ vct, name: 'Employee' });
globalThis.fetch = async () => new Response(metadata, { headers: { 'Content-Type': 'application/json' } });

const { privateKey, publicKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
const dsaEncoding = 'ieee-p1363';
const credentials = new SDJwtVcInstance({
    signAlg: 'ES256',
    signer: async (data) => sign('sha256', data, { key: privateKey, dsaEncoding }).toString('base64url'),
    verifier: async (data, signature) =>
        verify('sha256', data, { key: publicKey, dsaEncoding }, Buffer.from(signature, 'base64url')),
    hashAlg: 'sha-256',
    hasher: async (data, alg) => createHash(alg.replace('-', '')).update(new Uint8Array(data)).digest(),
    saltGenerator: async (length) => randomBytes(length).toString('base64url'),
    loadTypeMetadataFormat: true,
});

async function check(encoding) {
    const digest = createHash('sha256').update(metadata).digest(encoding);
    const credential = await credentials.issue({ vct, 'vct#integrity': `sha256-${digest}` });
    const result = await credentials.verify(credential).then(
        () => 'accepted',
        (error) => (error.message.startsWith('Integrity check') ? 'refused' : String(error)),
    );
    console.log(`digest in ${encoding}: ${result}`);
    return result;
}

const results = [await check('base64'), await check('hex')];
process.exit(results.join() === 'refused,accepted' ? 0 : 1);
JAVASCRIPT
node trial.mjs || { echo "The behaviour has changed." >&2; exit 1; }
