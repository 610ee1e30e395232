#!/usr/bin/env bash
# requests_oauth2client hides the 401 of a service when a DPoP token has expired.
#
# Version:  requests_oauth2client 1.8.0 (PyPI).
# Expected: a service answers 401 with `WWW-Authenticate: DPoP error="invalid_token"` (RFC 9449, section 7.1), and the
#           client gets a new token. Only `error="use_dpop_nonce"` asks for a nonce (section 9).
# Seen:     the library takes each 401 with the scheme `DPoP` for a request for a nonce. The program gets the exception
#           MissingDPoPNonce in place of the response. With a bearer token it gets the response.
# Remedy:   catch MissingDPoPNonce, and read `error.response`.
#
# Needs python3 with venv. Exits with 0 while the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
python3 -m venv "$dir/venv"
"$dir/venv/bin/pip" install --quiet --disable-pip-version-check requests_oauth2client==1.8.0

"$dir/venv/bin/python" - <<'PYTHON'
import http.server, sys, threading

import requests
from requests_oauth2client import BearerToken, DPoPKey, DPoPToken
from requests_oauth2client.dpop import MissingDPoPNonce


class Service(http.server.BaseHTTPRequestHandler):
    """A service for which each token has expired."""

    def do_GET(self):
        scheme = self.headers["Authorization"].split()[0]
        self.send_response(401)
        self.send_header("WWW-Authenticate", f'{scheme} error="invalid_token", error_description="expired"')
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


def request(token):
    try:
        return f"response {requests.get(url, auth=token, timeout=10).status_code}"
    except MissingDPoPNonce as error:
        return f"MissingDPoPNonce, its response {error.response.status_code}"


with http.server.HTTPServer(("127.0.0.1", 0), Service) as server:
    threading.Thread(target=server.serve_forever, daemon=True).start()
    url = f"http://127.0.0.1:{server.server_port}/"
    bearer = request(BearerToken(access_token="example"))
    dpop = request(DPoPToken(access_token="example", _dpop_key=DPoPKey.generate()))
    server.shutdown()
print(f"expired bearer token: {bearer}\nexpired DPoP token:   {dpop}")
same = (bearer, dpop) == ("response 401", "MissingDPoPNonce, its response 401")
sys.exit(None if same else "The behaviour has changed.")
PYTHON
