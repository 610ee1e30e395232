"""The MCP client for Python, which redeems identity assertions."""

import asyncio
import unittest.mock

from client import AGENT, AGENT_TABLE, SERVICE, Client
from component import import_packages
from process import require
from region import ISSUER, RESOURCE, SECRET


class McpPython(Client):
    title = "mcp (Python)"
    pypi = ["mcp==2.4.1"]
    provider_lines = "identity_assertions = true"
    tables = {"more": AGENT_TABLE}

    async def call(self, **options):
        """Returns the status of a request to the service."""
        import httpx2
        from mcp.client.auth.extensions.identity_assertion import IdentityAssertionOAuthProvider

        storage = unittest.mock.AsyncMock(**{"get_tokens.return_value": None})
        assertions = unittest.mock.AsyncMock(side_effect=self.identity_assertion)
        auth = IdentityAssertionOAuthProvider(RESOURCE, storage, AGENT, SECRET, ISSUER, assertions, **options)
        async with httpx2.AsyncClient(auth=auth, timeout=30) as client:
            return (await client.get(SERVICE)).status_code

    def try_redemption(self):
        """A provider's identity assertion redeemed at the region (`IdentityAssertionOAuthProvider`)."""
        import_packages()
        for options in ({}, {"token_endpoint_auth_method": "client_secret_basic"}):
            status = asyncio.run(self.call(**options))
            require(status == 200, "the service accepts the token", status)
        return "works with `identity_assertions = true`"
