#!/usr/bin/env bash
# python-jose verifies no ES256 token if an RSA key comes first in the JWK set.
#
# Version:  python-jose 3.5.0 (PyPI).
# Expected: `kid` tells which key of the set has signed the token (RFC 7515, section 4.1.4; RFC 7517, section 4.5).
# Seen:     the library ignores `kid` and tries one key after the other. The RSA key ends the attempt with JWKError.
#           With the same keys in the other order, the token is accepted.
# Remedy:   pass only the key whose `kid` is `jwt.get_unverified_header(token)["kid"]`.
#
# Needs python3 with venv. Exits with 0 while the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
python3 -m venv "$dir/venv"
"$dir/venv/bin/pip" install --quiet --disable-pip-version-check python-jose==3.5.0 joserfc==1.8.0

"$dir/venv/bin/python" - <<'PYTHON'
import sys

import joserfc.jwt
from joserfc.jwk import ECKey, RSAKey
from jose import JWTError, jwt
from jose.exceptions import JWKError

keys = {"ES256": ECKey.generate_key("P-256"), "RS256": RSAKey.generate_key(2048)}
public = {}
for algorithm, key in keys.items():
    public[algorithm] = key.as_dict(private=False, kid=algorithm, alg=algorithm, use="sig")


def verify(algorithm, published):
    token = joserfc.jwt.encode({"alg": algorithm, "kid": algorithm}, {"sub": "alice"}, keys[algorithm])
    try:
        jwt.decode(token, {"keys": [public[name] for name in published]}, algorithms=list(keys))
        return "accepted"
    except (JWTError, JWKError) as error:
        return f"{type(error).__name__}: {error}"


results = []
for published in (["ES256"], ["ES256", "RS256"], ["RS256", "ES256"]):
    results.append(verify("ES256", published))
    print(f"ES256 token, published keys {' and '.join(published)}: {results[-1]}")
same = results[:2] == ["accepted", "accepted"] and results[2].startswith("JWKError")
sys.exit(None if same else "The behaviour has changed.")
PYTHON
