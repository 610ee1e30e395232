#!/usr/bin/env bash
# requests_oauth2client reports an error when a token exchange returns something other than an access token.
#
# Version:  requests_oauth2client 1.8.0 (PyPI).
# Expected: `token_type` is `N_A` if the issued token is not an access token, such as a JWT for another authorization
#           server (RFC 8693, section 2.2.1). `token_exchange` has the parameter `requested_token_type` for such tokens.
# Seen:     the exception InvalidTokenResponse, which says that the server returned an error. The token has been issued.
# Remedy:   give the client a class for these tokens: `class Assertion(BearerToken): TOKEN_TYPE = "N_A"` and
#           `OAuth2Client(..., token_class=Assertion)`.
#
# Needs python3 with venv. Exits with 0 while the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
python3 -m venv "$dir/venv"
"$dir/venv/bin/pip" install --quiet --disable-pip-version-check requests_oauth2client==1.8.0

"$dir/venv/bin/python" - <<'PYTHON'
import json, sys

import requests
from requests_oauth2client import BearerToken, InvalidTokenResponse, OAuth2Client

JWT = "urn:ietf:params:oauth:token-type:jwt"


class Server(requests.adapters.BaseAdapter):
    """An authorization server that issues a JWT for another one."""

    def send(self, request, **_):
        response = requests.Response()
        response.status_code, response.request, response.url = 200, request, request.url
        response.headers["Content-Type"] = "application/json"
        response._content = json.dumps(
            {"access_token": "example", "issued_token_type": JWT, "token_type": "N_A", "expires_in": 60}
        ).encode()
        return response

    def close(self):
        pass


class Assertion(BearerToken):
    TOKEN_TYPE = "N_A"


def exchange(token_class):
    session = requests.Session()
    session.mount("https://as.example/", Server())
    client = OAuth2Client(
        "https://as.example/token", client_id="shop", client_secret="example", session=session, token_class=token_class
    )
    try:
        token = client.token_exchange(
            subject_token="example", subject_token_type="access_token", requested_token_type=JWT
        )
        return f"token {token.access_token}"
    except InvalidTokenResponse as error:
        return f"InvalidTokenResponse: {error}"


default, remedy = exchange(BearerToken), exchange(Assertion)
print(f"by default:      {default}\nwith the remedy: {remedy}")
same = default.startswith("InvalidTokenResponse") and remedy == "token example"
sys.exit(None if same else "The behaviour has changed.")
PYTHON
