#!/usr/bin/env bash
# libjwt of Debian 12 refuses each JWT access token that follows RFC 9068.
#
# Version:  libjwt0 1.10.2-1+deb12u1 (Debian 12).
# Expected: the header of an access token has `typ` `at+jwt` (RFC 9068, section 2.1). A JWT library ignores `typ` and
#           leaves it to the application (RFC 7519, section 5.1).
# Seen:     `jwt_decode` accepts the token with `typ` `JWT` and returns EINVAL for the same token with `at+jwt`.
# Remedy:   let the authorization server send `typ` `JWT` to services that use this library.
#
# Needs Debian 12 with apt's package lists and python3 with venv. Installs nothing outside a temporary folder. Exits
# with 0 while the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
apt-get -qq -o APT::Sandbox::User=root download libjwt0=1.10.2-1+deb12u1 libjansson4=2.14-2 libb64-0d=1.2-5+b1
for package in *.deb; do dpkg-deb --extract "$package" root; done
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check 'pyjwt[crypto]==2.15.1'

LD_LIBRARY_PATH=$(echo "$dir"/root/usr/lib/*-linux-gnu*) venv/bin/python - <<'PYTHON'
import ctypes, errno, sys, time

import jwt
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

library = ctypes.CDLL("libjwt.so.0")
key = ec.generate_private_key(ec.SECP256R1())
public_pem = key.public_key().public_bytes(
    serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo
)
now = int(time.time())
claims = {
    "iss": "https://as.example",
    "sub": "alice",
    "aud": "https://api.example/orders",
    "client_id": "shop",
    "jti": "1",
    "iat": now,
    "exp": now + 300,
}


def decode(typ):
    token = jwt.encode(claims, key, "ES256", headers={"typ": typ}).encode()
    result = library.jwt_decode(ctypes.byref(ctypes.c_void_p()), token, public_pem, len(public_pem))
    return errno.errorcode[result] if result else "accepted"


results = {typ: decode(typ) for typ in ("JWT", "at+jwt")}
for typ, result in results.items():
    print(f"typ {typ}: {result}")
sys.exit(results != {"JWT": "accepted", "at+jwt": "EINVAL"})
PYTHON
