"""What services and gateways that accept regional tokens have in common."""

import http.server
import itertools
import json
import threading
import time

import requests

from component import Component
from federation import Federated
from process import Failed, answers, require, wait_for
from region import OTHER_RESOURCE, Region

# Ports for examples that run side by side.
PORTS = itertools.count(8100)


def forged(token):
    """Returns the token with another signature."""
    start, signature = token.rsplit(".", 1)
    return f"{start}.{'B' if signature[0] == 'A' else 'A'}{signature[1:]}"


class Orders:
    """An example service that runs."""

    def __init__(self, url, process):
        self.url, self.process = url, process

    def get(self, token, path="", scheme="Bearer", **headers):
        authorization = {"Authorization": f"{scheme} {token}"} if token else {}
        # keyfunc lets a request with an unknown key wait for up to a minute.
        return requests.get(self.url + path, headers=authorization | headers, timeout=90)

    def accepts(self, token):
        status = self.get(token).status_code
        require(status in (200, 401), "the service decides about a token", status)
        return status == 200


class Service(Component):
    """Software that accepts the tokens of a region for https://api.eu.example/orders."""

    scopes = ["orders:read", "orders:write"]
    # Other lines of its `[[resource]]`.
    resource = ""

    def start(self):
        super().start()
        resource = f"scopes = {json.dumps(self.scopes)}\n{self.resource}"
        self.region = Region(self.directory, self.program, resource=resource)
        self.region.run("init")
        self.region.start()

    def token(self, **options):
        return self.region.token(**{"scope": self.scopes[0]} | options)

    def expiring_token(self):
        """Returns a token that expires soon. On a loaded machine, the first global token may expire on its way."""
        try:
            return self.token(exp=int(time.time()) + 5)
        except Failed:
            return self.token(exp=int(time.time()) + 60)

    def require_offline(self, accepts):
        """Requires that a valid token is accepted, and that forged, foreign and expired ones are refused."""
        expiring = self.expiring_token()
        valid = self.token()
        require(accepts(valid), "a valid token is accepted")
        require(not accepts(forged(valid)), "a token with another signature is refused")
        foreign = self.token(resource=OTHER_RESOURCE, scope="orders:read")
        require(not accepts(foreign), "a token for another service is refused")
        wait_for("the refusal of an expired token", lambda: not accepts(expiring))

    def require_online(self, accepts):
        """Requires that a token is accepted until it is revoked."""
        token = self.token()
        require(accepts(token), "a valid token is accepted")
        require(self.region.post("revoke", token=token).ok, "the region revokes the token")
        require(not accepts(token), "a revoked token is refused")


class FederatedService(Federated, Service):
    """A service of a region that has a stand-in. A subclass calls `start_regions`."""

    def start(self):
        # `Service.start` would start a region without a stand-in.
        Component.start(self)


class Verifier(Service):
    """A server that gets the region's keys by itself, and can share the region with others."""

    def start(self):
        super().start()
        self.start_server()

    def start_server(self):
        raise NotImplementedError

    def accepts(self, token):
        raise NotImplementedError


class Gateway(Service):
    """A gateway in front of a service at http://127.0.0.1:8080.

    It verifies tokens by itself at port 8000. Some also ask the region about each token, at port 8001.
    """

    def start(self):
        super().start()
        server = http.server.ThreadingHTTPServer(("127.0.0.1", 8080), Backend)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        process = self.start_gateway()
        wait_for(self.title, lambda: answers("http://127.0.0.1:8000/"), process)

    def start_gateway(self):
        raise NotImplementedError

    def export_keys(self):
        """Writes a PEM file for each key of the region, and returns their directory."""
        keys = self.directory / "keys"
        self.region.run("keys", "export", "--format", "pem", "--directory", keys)
        return keys

    def status(self, token, port=8000):
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        return requests.get(f"http://127.0.0.1:{port}/orders", headers=headers, timeout=30).status_code

    def verifies(self, token):
        return self.status(token) == 200

    def require_statuses(self):
        """Requires the statuses of RFC 6750 for requests without a token, and without the scope `orders:read`."""
        require(self.status(None) == 401, "a request without a token is answered with 401")
        other = self.token(scope="orders:write")
        require(self.status(other) == 403, "a token without the scope is answered with 403")

    def introspects(self, token):
        return self.status(token, 8001) == 200


class Backend(http.server.BaseHTTPRequestHandler):
    """The service. It accepts every request."""

    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        """The gateway has a log of its own."""
