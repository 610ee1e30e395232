#!/usr/bin/env bash
# moto's KMS signs with the longest salt that RSASSA-PSS allows, so its signatures are no PS256.
#
# Version:  moto 5.2.7 (PyPI).
# Expected: the salt of `RSASSA_PSS_SHA_256` is as long as the digest, 32 bytes (AWS KMS Developer Guide, "Key spec
#           reference"). PS256 requires the same (RFC 7518 section 3.5).
# Seen:     with a key of 2048 bits the salt has 222 bytes, and a verifier that expects 32 refuses the signature.
# Remedy:   test PS256 against another emulator, such as MiniStack. A node refuses a key whose signature does not verify.
#
# Needs python3 with venv. Exits with 0 while the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
python3 -m venv "$dir/venv"
"$dir/venv/bin/pip" install --quiet --disable-pip-version-check moto==5.2.7

"$dir/venv/bin/python" - <<'PYTHON'
import sys

import boto3
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding
from moto import mock_aws

MESSAGE = b"a message"

with mock_aws():
    kms = boto3.client("kms", region_name="eu-central-1")
    key = kms.create_key(KeySpec="RSA_2048", KeyUsage="SIGN_VERIFY")["KeyMetadata"]["KeyId"]
    public = serialization.load_der_public_key(kms.get_public_key(KeyId=key)["PublicKey"])
    signature = kms.sign(KeyId=key, Message=MESSAGE, SigningAlgorithm="RSASSA_PSS_SHA_256")["Signature"]


def verifies(salt_bytes):
    try:
        public.verify(signature, MESSAGE, padding.PSS(padding.MGF1(hashes.SHA256()), salt_bytes), hashes.SHA256())
    except InvalidSignature:
        return False
    return True


print(f"verifies with a salt of 32 bytes: {verifies(32)}; of 222 bytes: {verifies(222)}")
sys.exit(0 if verifies(222) and not verifies(32) else 1)
PYTHON
