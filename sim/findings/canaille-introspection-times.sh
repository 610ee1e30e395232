#!/usr/bin/env bash
# Canaille's introspection endpoint returns fractions of a second in `iat` and `exp`.
#
# Version:  canaille 0.3.6 (PyPI), with its in-memory database.
# Expected: `iat` and `exp` are integer timestamps (RFC 7662, section 2.2).
# Seen:     numbers such as 1798803215.312038. A resource server that reads them into an integer type fails on every
#           active token.
# Remedy:   read both members as a number and round `exp` down.
#
# Needs python3 with venv. Exits with 0 while the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
python3 -m venv "$dir/venv"
"$dir/venv/bin/pip" install --quiet --disable-pip-version-check 'canaille[oidc]==0.3.6'

cd "$dir"
"$dir/venv/bin/python" - 2>"$dir/log" <<'PYTHON' || { cat "$dir/log" >&2; exit 1; }
import json, sys

from canaille import create_app
from canaille.app import models
from canaille.backends import Backend

app = create_app({
    "SECRET_KEY": "only for this trial",
    "SERVER_NAME": "id.example",
    "PREFERRED_URL_SCHEME": "https",
    "CANAILLE": {"DATABASE": "memory"},
    "CANAILLE_OIDC": {},
})
with app.app_context():
    client = models.Client(
        client_id="orders",
        client_secret="only-for-this-trial",
        client_name="Orders",
        grant_types=["client_credentials"],
        token_endpoint_auth_method="client_secret_basic",
        scope=["openid"],
    )
    Backend.instance.save(client)
    client.audience = [client]
    Backend.instance.save(client)


def post(path, **form):
    response = app.test_client().post(
        path, data=form, auth=("orders", "only-for-this-trial"), base_url="https://id.example"
    )
    return response.get_json()


token = post("/oauth/token", grant_type="client_credentials", scope="openid")["access_token"]
answer = post("/oauth/introspect", token=token)
print(json.dumps(answer, indent=2))
sys.exit(not (answer["active"] and isinstance(answer["iat"], float) and isinstance(answer["exp"], float)))
PYTHON
