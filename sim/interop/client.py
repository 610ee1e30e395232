"""What the client libraries have in common."""

import http.server
import json
import threading

from component import Component
from imitation import Imitation
from region import ISSUER, RESOURCE, SECRET_HASH, Region

SERVICE = "http://127.0.0.1:8080"
# A client that redeems identity assertions. It has the secret of the gateway.
AGENT = "agent"
AGENT_TABLE = f"""[[client]]
id        = "{AGENT}"
auth      = {{ secret_sha256 = ["{SECRET_HASH}"] }}
grants    = ["jwt-bearer"]
resources = ["{RESOURCE}"]
"""


class Client(Component):
    """A library that gets tokens from a region, and a service at `SERVICE` that introspects them."""

    # Other lines of the `[[provider]]`, and other arguments of the `Region`.
    provider_lines, tables = "", {}
    # What the service answers to every request with an active token.
    content = {}

    def start(self):
        super().start()
        self.provider = Imitation()
        provider_lines = f"{self.provider.provider_lines}\n{self.provider_lines}"
        self.region = Region(self.directory, self.program, provider_lines=provider_lines, **self.tables)
        self.region.run("init")
        self.region.start()
        # The tokens that the service has accepted.
        self.accepted = []
        server = http.server.ThreadingHTTPServer(("127.0.0.1", 8080), Handler)
        server.component = self
        threading.Thread(target=server.serve_forever, daemon=True).start()

    def identity_assertion(self, audience=ISSUER, resource=RESOURCE):
        """Returns an identity assertion (ID-JAG) of the provider for `AGENT`."""
        claims = {"aud": audience, "resource": resource, "client_id": AGENT, "scope": "orders:read"}
        return self.provider.mint("oauth-id-jag+jwt", **claims, typ=None, azp=None)


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        component = self.server.component
        token = self.headers.get("Authorization", "").removeprefix("Bearer ")
        active = token and component.region.is_active(token)
        if active:
            component.accepted.append(token)
        content = json.dumps(component.content).encode() if active else b""
        self.send_response(200 if active else 401)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    def log_message(self, *_):
        """The region has a log of its own."""
