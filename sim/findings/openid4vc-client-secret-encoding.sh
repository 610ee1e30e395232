#!/usr/bin/env bash
# The OpenID4VC client sends most client secrets in an encoding that HTTP Basic does not have.
#
# Version:  @openid4vc/oauth2 0.7.0 (npm).
# Expected: `client_secret_basic` is HTTP Basic (RFC 6749, section 2.3.1). Its credentials are in Base64 with `+`, `/`
#           and padding (RFC 7617, section 2, and RFC 4648, section 4).
# Seen:     they are in base64url without padding. A server that decodes strictly refuses two of three lengths of
#           client id and secret, so a new secret may fail where the old one worked.
# Remedy:   use `clientAuthenticationClientSecretPost`.
#
# Needs Node.js 20 or later with npm. Exits with 0 while the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund --prefix "$dir" @openid4vc/oauth2@0.7.0

cat >trial.mjs <<'JAVASCRIPT'
import { clientAuthenticationClientSecretBasic, Oauth2Client } from '@openid4vc/oauth2';

const issuer = 'https://as.example';
const authorizationServerMetadata = {
    issuer,
    token_endpoint: `${issuer}/token`,
    grant_types_supported: ['client_credentials'],
};
const base64 = /^(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$/;

async function request(clientSecret) {
    let sent;
    const fetch = async (url, { headers }) => {
        sent = headers.get('Authorization').slice('Basic '.length);
        return base64.test(sent)
            ? Response.json({ access_token: 'example', token_type: 'Bearer' })
            : Response.json({ error: 'invalid_client' }, { status: 401 });
    };
    const clientAuthentication = clientAuthenticationClientSecretBasic({ clientId: 'orders', clientSecret });
    const client = new Oauth2Client({ callbacks: { clientAuthentication, fetch } });
    const result = await client.retrieveClientCredentialsAccessToken({ authorizationServerMetadata }).then(
        () => 'token',
        (error) => error.errorResponse?.error ?? String(error),
    );
    console.log(`secret of ${clientSecret.length} characters: ${result}`);
    console.log(`  sent     ${sent}`);
    console.log(`  expected ${btoa(`orders:${clientSecret}`)}`);
    return result;
}

const results = [await request('only-for-trial'), await request('only-for-trials'), await request('only-for-a-trial')];
process.exit(results.join() === 'token,invalid_client,invalid_client' ? 0 : 1);
JAVASCRIPT
node trial.mjs || { echo "The behaviour has changed." >&2; exit 1; }
