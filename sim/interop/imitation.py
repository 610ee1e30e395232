"""The provider of the third-party tests, for trials of software that is no provider."""

import http.server
import pathlib
import runpy
import ssl
import threading
import types

from joserfc import jwt

from network import PROVIDER_HOST

PROGRAM = pathlib.Path(__file__).resolve().parents[1] / "system/third-party/python/issuer.py"
KEYCLOAK = types.SimpleNamespace(**runpy.run_path(PROGRAM))


class Imitation(http.server.ThreadingHTTPServer):
    """A provider in the manner of Keycloak. It uses https if it gets the directory of the sandbox's certificate."""

    def __init__(self, certificates=None, address="127.0.0.1"):
        super().__init__((address, 0), KEYCLOAK.Issuer)
        host = f"http://{address}"
        if certificates:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(certificates / "tls.pem", certificates / "tls.key")
            self.socket, host = context.wrap_socket(self.socket, server_side=True), f"https://{PROVIDER_HOST}"
        self.issuer = f"{host}:{self.server_port}{KEYCLOAK.REALM}"
        # The lines of its `[[provider]]`.
        self.provider_lines = f'preset = "keycloak"\nissuer = "{self.issuer}"'
        # The addresses from which it got connections.
        self.peers = set()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def verify_request(self, request, client_address):
        self.peers.add(client_address[0])
        return True

    def mint(self, header_type="JWT", **claims):
        """Returns an access token of a new user. A claim replaces the usual one, and `None` removes it."""
        claims = KEYCLOAK.usual_claims(self.issuer) | claims
        key = KEYCLOAK.SIGNING_KEYS["ES256"]
        header = {"alg": key.alg, "typ": header_type, "kid": key.kid}
        return jwt.encode(header, {name: value for name, value in claims.items() if value is not None}, key)
