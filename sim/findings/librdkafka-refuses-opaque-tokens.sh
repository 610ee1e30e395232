#!/usr/bin/env bash
# Kafka clients built on librdkafka refuse each access token that is not a JWT.
#
# Version:  confluent-kafka 2.16.2 (PyPI), with librdkafka 2.16.0.
# Expected: a client passes an access token on without reading it, because its form concerns only the services
#           (RFC 6749, section 1.4). `expires_in` of the answer tells when to renew it (section 5.1).
# Seen:     with `sasl.oauthbearer.method=oidc`, the client decodes the token. If it is opaque, the client reports an
#           authentication error and never connects to the broker.
# Remedy:   fetch the token in `oauth_cb`, which may return any text, or let the authorization server issue JWTs.
#
# Needs python3 with venv. Exits with 0 while the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
python3 -m venv "$dir/venv"
"$dir/venv/bin/pip" install --quiet --disable-pip-version-check confluent-kafka==2.16.2 pyjwt==2.15.1

"$dir/venv/bin/python" - <<'PYTHON'
import http.server, json, sys, threading, time

import jwt
from confluent_kafka import Producer

JWT = jwt.encode({"sub": "shop", "exp": int(time.time()) + 300}, "only for this trial, 32 bytes long")


class TokenEndpoint(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        token = {"/jwt": JWT, "/opaque": "example"}[self.path]
        body = json.dumps({"access_token": token, "token_type": "Bearer", "expires_in": 300}).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


def first_error(form):
    """The first error of a client whose broker does not run."""
    errors = []
    client = Producer({
        "bootstrap.servers": "127.0.0.1:1",
        "security.protocol": "sasl_plaintext",
        "sasl.mechanisms": "OAUTHBEARER",
        "sasl.oauthbearer.method": "oidc",
        "sasl.oauthbearer.client.id": "shop",
        "sasl.oauthbearer.client.secret": "example",
        "sasl.oauthbearer.token.endpoint.url": f"http://127.0.0.1:{server.server_port}/{form}",
        "error_cb": errors.append,
        "log_level": 0,
    })
    while not errors:
        client.poll(1)
    print(f"{form}: {errors[0].str()}")
    return errors[0].name()


with http.server.HTTPServer(("127.0.0.1", 0), TokenEndpoint) as server:
    threading.Thread(target=server.serve_forever, daemon=True).start()
    seen = first_error("jwt"), first_error("opaque")
    server.shutdown()
# With a JWT, the client tries to connect.
sys.exit(None if seen == ("_TRANSPORT", "_AUTHENTICATION") else "The behaviour has changed.")
PYTHON
