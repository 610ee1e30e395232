"""The service of the tutorial: orders.py PORT. It is an ordinary user of PyJWT, and knows only an issuer and its keys.

It answers users who have Keycloak's realm role `reader`, with all claims of the token that it has received.
"""

import http.server
import json
import os
import sys

import jwt

AUDIENCE = os.environ.get("AUDIENCE", "shop-api")
ISSUER = os.environ["ISSUER"]
KEYS = jwt.PyJWKClient(os.environ["JWKS_URL"])


class Orders(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        token = self.headers.get("Authorization", "").removeprefix("Bearer ")
        try:
            key = KEYS.get_signing_key_from_jwt(token)
            claims = jwt.decode(token, key.key, ["RS256"], audience=AUDIENCE, issuer=ISSUER)
        except jwt.PyJWTError as error:
            return self.answer(401, {"error": str(error)})
        if "reader" not in claims.get("realm_access", {}).get("roles", []):
            return self.answer(403, {"error": "the role `reader` is missing"})
        self.answer(200, claims)

    def answer(self, status, body):
        content = json.dumps(body).encode() + b"\n"
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", len(content))
        self.end_headers()
        self.wfile.write(content)


http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Orders).serve_forever()
