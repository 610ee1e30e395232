"""The MCP client for TypeScript, which asks for identity assertions and redeems them."""

import datetime
import json
import os

from client import AGENT, AGENT_TABLE, Client
from component import PACKAGES
from network import AUTHORITY
from process import require, run
from region import CLIENT, ISSUER, RESOURCE, SECRET, decoded

PARTNER, SERVER = "https://login.partner.example", "https://mcp.partner.example/mcp"
BORDER = f"""[[border]]
id          = "partner"
to          = "{PARTNER}"
resources   = ["{SERVER}"]
clients     = {{ {CLIENT} = "client-7731" }}
purposes    = ["support"]
legal_basis = {{ code = "contract" }}
scopes      = ["orders:read"]
limits      = {{ ttl = "60s", expires = {datetime.date.today() + datetime.timedelta(days=30)} }}
owner       = "privacy-office"
"""
# Calls one function of the package, and prints its result or its error.
PROGRAM = """
import * as client from '@modelcontextprotocol/client';

const [name, options] = process.argv.slice(1);
console.log(JSON.stringify(await client[name](JSON.parse(options)).catch((error) => ({ error: error.message }))));
"""


class McpTypescript(Client):
    title = "@modelcontextprotocol/client"
    npm = ["@modelcontextprotocol/client@2.6.0"]
    provider_lines = 'identity_assertions = true\nscopes = "policy"'
    # The `aud` of an ID token is the client.
    tables = {"audience": CLIENT, "more": BORDER + AGENT_TABLE}

    def request_assertion(self, resource):
        id_token = self.provider.mint(typ="ID", aud=CLIENT, scope=None)
        request = {"idpUrl": ISSUER, "audience": PARTNER, "resource": resource, "scope": "orders:read"}
        return call("discoverAndRequestJwtAuthGrant", clientId=CLIENT, idToken=id_token, **request)

    def try_request(self):
        """An identity assertion for a partner's MCP server (`discoverAndRequestJwtAuthGrant`)."""
        result = self.request_assertion(SERVER)
        require("jwtAuthGrant" in result, "the region issues an assertion", result)
        claims = decoded(result["jwtAuthGrant"])[1]
        require((claims["aud"], claims.get("resource")) == (PARTNER, SERVER), "it names both servers", claims)
        return 'works with `resources` in the `[[border]]`, and `scopes = "policy"` in the `[[provider]]`'

    def try_other_resource(self):
        """An identity assertion for a `resource` that the `[[border]]` does not list."""
        for resource in ["https://mcp.partner.example/admin", RESOURCE]:
            result = self.request_assertion(resource)
            require("invalid_target" in result.get("error", ""), f"the region refuses {resource}", result)
        return "refused: `invalid_target`"

    def try_redemption(self):
        """A provider's identity assertion redeemed at the region (`exchangeJwtAuthGrant`)."""
        request = {"tokenEndpoint": f"{ISSUER}/token", "jwtAuthGrant": self.identity_assertion()}
        result = call("exchangeJwtAuthGrant", clientId=AGENT, **request)
        require("access_token" in result, "the region issues a token", result)
        require(self.region.is_active(result["access_token"]), "the token is active")
        return "works with `identity_assertions = true`"


def call(function, **options):
    arguments = [function, json.dumps(options | {"clientSecret": SECRET})]
    environment = os.environ | {"NODE_EXTRA_CA_CERTS": str(AUTHORITY)}
    command = ["node", "--no-warnings", "--input-type=module", "--eval", PROGRAM, *arguments]
    return json.loads(run(*command, cwd=PACKAGES, env=environment))
