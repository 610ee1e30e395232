#!/usr/bin/env bash
# Cedar's middleware for Express answers every request with 404 if the API description names a server without a path.
#
# Version:  @cedar-policy/authorization-for-expressjs 0.1.2 with @cedar-policy/cedar-authorization 0.1.1 (npm). Version
#           0.2.0 of the latter behaves alike.
# Expected: a path of an OpenAPI description is appended to the URL of the server (OpenAPI 3.0.3, Paths Object). With
#           `https://api.example`, `/orders` is `https://api.example/orders`.
# Seen:     the generated Cedar schema contains `//orders`, which a request for `/orders` does not match. Without
#           `servers`, the same description works.
# Remedy:   remove `servers` from the description before the schema is generated.
#
# Needs Node.js 20 or later with npm. Exits with 0 while the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund --prefix "$dir" \
    @cedar-policy/{authorization-for-expressjs@0.1.2,cedar-authorization@0.1.1}

cat >trial.cjs <<'JAVASCRIPT'
const { Tools } = require('@cedar-policy/cedar-authorization');
const {
    CedarInlineAuthorizationEngine,
    ExpressAuthorizationMiddleware,
} = require('@cedar-policy/authorization-for-expressjs');

async function request(more) {
    const { schemaV4 } = Tools.generateApiMappingSchemaFromOpenAPISpec({
        namespace: 'Shop',
        mappingType: 'SimpleRest',
        openApiSpec: {
            openapi: '3.0.3',
            info: { title: 'Orders', version: '1' },
            paths: { '/orders': { get: { operationId: 'listOrders', responses: {} } } },
            ...more,
        },
    });
    const schema = { type: 'jsonString', schema: schemaV4 };
    const staticPolicies = 'permit(principal, action, resource);';
    const { middleware } = new ExpressAuthorizationMiddleware({
        schema,
        authorizationEngine: new CedarInlineAuthorizationEngine({ schema, staticPolicies }),
        principalConfiguration: {
            type: 'custom',
            getPrincipalEntity: async () => ({ uid: { type: 'Shop::User', id: 'alice' }, attrs: {}, parents: [] }),
        },
    });
    const result = await new Promise((resolve) => {
        const response = { status: (status) => ({ send: () => resolve(status) }) };
        middleware({ method: 'GET', originalUrl: '/orders', path: '/orders' }, response, () => resolve('allowed'));
    });
    const path = JSON.parse(schemaV4).Shop.actions.listOrders.annotations.httpPathTemplate;
    console.log(`servers ${JSON.stringify(more.servers)}: path in the schema ${path}, GET /orders ${result}`);
    return result;
}

(async () => {
    const results = [await request({ servers: [{ url: 'https://api.example' }] }), await request({})];
    process.exit(results.join() === '404,allowed' ? 0 : 1);
})();
JAVASCRIPT
node trial.cjs || { echo "The behaviour has changed." >&2; exit 1; }
