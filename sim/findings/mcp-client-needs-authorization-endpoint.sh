#!/usr/bin/env bash
# The MCP client for TypeScript refuses an authorization server that only issues tokens to machines.
#
# Version:  @modelcontextprotocol/client 2.6.0 (npm). @modelcontextprotocol/sdk 1.32.3 behaves alike.
# Expected: `authorization_endpoint` may be absent from the metadata when no supported grant type uses it (RFC 8414,
#           section 2). The client's own provider for the grant type `client_credentials` needs `token_endpoint` alone.
# Seen:     the client rejects the metadata and never calls the token endpoint.
# Remedy:   publish an `authorization_endpoint` that answers each request with an error.
#
# Needs Node.js 20 or later with npm. Exits with 0 while the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund --prefix "$dir" @modelcontextprotocol/client@2.6.0

cat >trial.mjs <<'JAVASCRIPT'
import { auth, ClientCredentialsProvider } from '@modelcontextprotocol/client';

const issuer = 'https://as.example';
const serverUrl = 'https://tools.example/mcp';

async function authorize(more) {
    const documents = {
        'https://tools.example/.well-known/oauth-protected-resource/mcp': {
            resource: serverUrl,
            authorization_servers: [issuer],
        },
        [`${issuer}/.well-known/oauth-authorization-server`]: {
            issuer,
            token_endpoint: `${issuer}/token`,
            grant_types_supported: ['client_credentials'],
            response_types_supported: [],
            ...more,
        },
        [`${issuer}/token`]: { access_token: 'example', token_type: 'Bearer', expires_in: 300 },
    };
    const requested = [];
    const fetchFn = async (url) => {
        requested.push(String(url));
        const document = documents[url];
        return document ? Response.json(document) : new Response(null, { status: 404 });
    };
    const provider = new ClientCredentialsProvider({
        clientId: 'orders',
        clientSecret: 'only-for-this-trial',
        expectedIssuer: issuer,
    });
    const result = await auth(provider, { serverUrl, fetchFn }).catch(
        (error) => `${error.name} at ${error.issues?.map((issue) => issue.path.join('.'))}`,
    );
    return `${result}, token endpoint ${requested.includes(`${issuer}/token`) ? 'called' : 'not called'}`;
}

const without = await authorize({});
const withEndpoint = await authorize({ authorization_endpoint: `${issuer}/authorize` });
console.log('without authorization_endpoint:', without);
console.log('with authorization_endpoint:   ', withEndpoint);
const same =
    without === 'ZodError at authorization_endpoint, token endpoint not called' &&
    withEndpoint === 'AUTHORIZED, token endpoint called';
process.exit(same ? 0 : 1);
JAVASCRIPT
node trial.mjs
