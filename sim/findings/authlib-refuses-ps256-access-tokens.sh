#!/usr/bin/env bash
# Authlib's validator for JWT access tokens refuses those that are signed with PS256 or EdDSA.
#
# Version:  Authlib 1.9.12 with joserfc 1.8.0 (PyPI).
# Expected: a service verifies the signature with the algorithm that the token's header names (RFC 9068, section 4). A
#           library lets its caller choose the permitted algorithms (RFC 8725, section 3.1). FAPI 2.0 permits PS256,
#           ES256 and EdDSA (section 5.4).
# Seen:     `JWTBearerTokenValidator` answers `invalid_token` for each token that is signed with PS256 or EdDSA. Its
#           library joserfc verifies them only for callers that list the algorithm, and the validator has no parameter
#           for that.
# Remedy:   sign with ES256 or RS256 for services that use it.
#
# Needs python3 with venv. Exits with 0 while the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
python3 -m venv "$dir/venv"
"$dir/venv/bin/pip" install --quiet --disable-pip-version-check Authlib==1.9.12 joserfc==1.8.0

"$dir/venv/bin/python" -W ignore - <<'PYTHON'
import sys, time

from authlib.oauth2.rfc6750.errors import InvalidTokenError
from authlib.oauth2.rfc9068 import JWTBearerTokenValidator
from joserfc import jwt
from joserfc.jwk import ECKey, KeySet, OKPKey, RSAKey

ISSUER, SERVICE = "https://as.example", "https://api.example/orders"


class Validator(JWTBearerTokenValidator):
    def get_jwks(self):
        return KeySet([key])


now = int(time.time())
claims = {"iss": ISSUER, "sub": "alice", "aud": SERVICE, "client_id": "shop", "jti": "1", "iat": now, "exp": now + 300}
keys = {
    "ES256": ECKey.generate_key("P-256"),
    "RS256": RSAKey.generate_key(2048),
    "PS256": RSAKey.generate_key(2048),
    "EdDSA": OKPKey.generate_key("Ed25519"),
}
results = {}
for algorithm, key in keys.items():
    key.ensure_kid()
    token = jwt.encode({"alg": algorithm, "kid": key.kid, "typ": "at+jwt"}, claims, key, algorithms=[algorithm])
    validator = Validator(issuer=ISSUER, resource_server=SERVICE)
    try:
        validator.validate_token(validator.authenticate_token(token), [], None)
        results[algorithm] = "accepted"
    except InvalidTokenError as error:
        results[algorithm] = error.error
    print(f"{algorithm}: {results[algorithm]}")
same = [*results.values()] == ["accepted", "accepted", "invalid_token", "invalid_token"]
sys.exit(None if same else "The behaviour has changed.")
PYTHON
