"""What the company's programs on PyJWT share: they answer users who have Keycloak's realm role `reader`."""

import http.server
import json
import os
import sys

import jwt

KEYS = jwt.PyJWKClient(os.environ["JWKS_URL"])


class Handler(http.server.BaseHTTPRequestHandler):
    audience = ""

    def token(self):
        return self.headers.get("Authorization", "").removeprefix("Bearer ")

    def answer(self, claims):
        raise NotImplementedError

    def do_OPTIONS(self):
        self.send(200, {})

    def do_GET(self):
        try:
            key = KEYS.get_signing_key_from_jwt(self.token())
            claims = jwt.decode(self.token(), key.key, ["RS256"], audience=self.audience, issuer=os.environ["ISSUER"])
        except jwt.PyJWTError as error:
            return self.send(401, {"error": str(error)})
        if "reader" not in claims.get("realm_access", {}).get("roles", []):
            return self.send(403, {"error": "no reader"})
        self.send(200, {name: claims[name] for name in ("iss", "sub", "azp")} | self.answer(claims))

    def send(self, status, body):
        content = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", len(content))
        self.send_header("Access-Control-Allow-Origin", "https://app.example")
        self.send_header("Access-Control-Allow-Headers", "Authorization")
        self.end_headers()
        self.wfile.write(content)

    def log_request(self, *_):
        """Prints all headers, so that the trial sees what has reached the service."""
        sys.stderr.write(f"request {self.path} {self.headers.items()}\n")


def serve(handler):
    http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), handler).serve_forever()
