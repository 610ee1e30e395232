#!/usr/bin/env bash
# The Python library `spiffe` cannot read the JWT keys of a trust domain that also issues X.509-SVIDs.
#
# Version:  spiffe 0.4.0 (PyPI).
# Expected: `JwtBundle.parse` reads a JWK Set, as a SPIFFE bundle endpoint publishes it. There the key of an X.509
#           authority must not have a `kid` (SPIFFE X509-SVID, section 6.1). In a JWK Set `kid` is optional (RFC 7517,
#           section 4.5).
# Seen:     ParseJWTBundleError. One X.509 authority in the document hides every JWT key.
# Remedy:   remove the keys whose `use` is not `jwt-svid` before the call.
#
# Needs python3 with venv. Exits with 0 while the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
python3 -m venv "$dir/venv"
"$dir/venv/bin/pip" install --quiet --disable-pip-version-check spiffe==0.4.0

"$dir/venv/bin/python" -W ignore - <<'PYTHON'
import base64, datetime, json, sys

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from spiffe import JwtBundle, TrustDomain
from spiffe.bundle.jwt_bundle.errors import ParseJWTBundleError


def public_jwk(key, **members):
    numbers = key.public_key().public_numbers()
    x, y = (base64.urlsafe_b64encode(n.to_bytes(32, "big")).rstrip(b"=").decode() for n in (numbers.x, numbers.y))
    return {"kty": "EC", "crv": "P-256", "x": x, "y": y, **members}


def authority_certificate(key):
    name = x509.Name([x509.NameAttribute(x509.NameOID.ORGANIZATION_NAME, "Example")])
    now = datetime.datetime.now(datetime.timezone.utc)
    uri = x509.UniformResourceIdentifier("spiffe://shop.example")
    usage = dict.fromkeys(["digital_signature", "content_commitment", "key_encipherment", "data_encipherment",
                           "key_agreement", "crl_sign", "encipher_only", "decipher_only"], False)
    certificate = (
        x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number())
        .not_valid_before(now).not_valid_after(now + datetime.timedelta(days=1))
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(x509.KeyUsage(key_cert_sign=True, **usage), critical=True)
        .add_extension(x509.SubjectAlternativeName([uri]), critical=False)
        .sign(key, hashes.SHA256())
    )
    return base64.b64encode(certificate.public_bytes(serialization.Encoding.DER)).decode()


def parse(keys):
    document = {"spiffe_sequence": 1, "spiffe_refresh_hint": 300, "keys": keys}
    try:
        bundle = JwtBundle.parse(TrustDomain("shop.example"), json.dumps(document).encode())
        return f"{len(bundle.jwt_authorities)} JWT key"
    except ParseJWTBundleError as error:
        return f"ParseJWTBundleError: {error}"


jwt_key = public_jwk(ec.generate_private_key(ec.SECP256R1()), use="jwt-svid", kid="jwt-1")
ca = ec.generate_private_key(ec.SECP256R1())
x509_key = public_jwk(ca, use="x509-svid", x5c=[authority_certificate(ca)])

alone, together = parse([jwt_key]), parse([x509_key, jwt_key])
print("JWT key alone:              ", alone)
print("X.509 authority and JWT key:", together)
sys.exit(not (alone == "1 JWT key" and together.startswith("ParseJWTBundleError")))
PYTHON
