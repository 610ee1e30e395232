#!/usr/bin/env bash
# moto's KMS hashes a digest again before it signs.
#
# Version:  moto 5.2.7 (PyPI).
# Expected: with `MessageType` `DIGEST`, `Sign` skips the hashing step, so the signature verifies for the message whose
#           digest was sent (AWS KMS API Reference, `Sign`).
# Seen:     `Sign` accepts the parameter and ignores it. The signature verifies only if the digest is taken as the message.
# Remedy:   test against another emulator, such as MiniStack. A node refuses a key whose signature does not verify.
#
# Needs python3 with venv. Exits with 0 while the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
python3 -m venv "$dir/venv"
"$dir/venv/bin/pip" install --quiet --disable-pip-version-check moto==5.2.7

"$dir/venv/bin/python" - <<'PYTHON'
import hashlib, sys

import boto3
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from moto import mock_aws

MESSAGE = b"a message"
DIGEST = hashlib.sha256(MESSAGE).digest()

with mock_aws():
    kms = boto3.client("kms", region_name="eu-central-1")
    key = kms.create_key(KeySpec="ECC_NIST_P256", KeyUsage="SIGN_VERIFY")["KeyMetadata"]["KeyId"]
    public = serialization.load_der_public_key(kms.get_public_key(KeyId=key)["PublicKey"])
    signature = kms.sign(KeyId=key, Message=DIGEST, MessageType="DIGEST", SigningAlgorithm="ECDSA_SHA_256")["Signature"]


def verifies(message):
    try:
        public.verify(signature, message, ec.ECDSA(hashes.SHA256()))
    except InvalidSignature:
        return False
    return True


print(f"verifies for the message: {verifies(MESSAGE)}; for its digest as a message: {verifies(DIGEST)}")
sys.exit(0 if verifies(DIGEST) and not verifies(MESSAGE) else 1)
PYTHON
