#!/usr/bin/env bash
# SoftHSM refuses each signature of an Ed25519 key that its own tool has imported.
#
# Version:  softhsm2 2.6.1-2.1 (Debian 12).
# Expected: C_Verify accepts what C_Sign made with the other half of the pair (PKCS#11 3.0, section 5.15), wherever the
#           pair was made.
# Seen:     it does for a pair that the token made. For one that `softhsm2-util --import` stored, it returns
#           CKR_SIGNATURE_INVALID, although the signature is valid by the public key in the file. The tool stores
#           CKA_EC_POINT as 32 bytes, and the token expects 34 (a DER OCTET STRING). PKCS#11 3.0 asks for DER, version
#           3.1 for the bytes alone.
# Remedy:   verify outside of the token, with the public key from the file.
#
# Needs Debian 12 with apt's package lists, OpenSSL and python3 with venv. Installs nothing outside a temporary folder.
# Exits with 0 while the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
apt-get -qq -o APT::Sandbox::User=root download {softhsm2,libsofthsm2}=2.6.1-2.1
for package in *.deb; do dpkg-deb --extract "$package" root; done
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check python-pkcs11==0.10.1 cryptography==51.0.1

softhsm=$(echo "$dir"/root/usr/lib/*-linux-gnu*)/softhsm/libsofthsm2.so
export SOFTHSM2_CONF=$dir/softhsm2.conf
mkdir tokens
echo "directories.tokendir = $dir/tokens" >softhsm2.conf
util=(root/usr/bin/softhsm2-util --module "$softhsm" --pin 1234)
openssl genpkey -algorithm ed25519 -out key.pem
"${util[@]}" --init-token --free --label trial --so-pin 12345678 >log
"${util[@]}" --import key.pem --token trial --label imported --id 01 >>log

venv/bin/python - "$softhsm" <<'PYTHON'
import pathlib, sys

import pkcs11
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from pkcs11 import Attribute, KeyType, ObjectClass
from pkcs11.util.ec import encode_named_curve_parameters

MESSAGE = b"text"
in_file = load_pem_private_key(pathlib.Path("key.pem").read_bytes(), None).public_key()

with pkcs11.lib(sys.argv[1]).get_token(token_label="trial").open(rw=True, user_pin="1234") as session:
    curve = {Attribute.EC_PARAMS: encode_named_curve_parameters("1.3.101.112")}
    session.create_domain_parameters(KeyType.EC_EDWARDS, curve, local=True).generate_keypair(label="made", store=True)
    seen = {}
    for label in ("made", "imported"):
        public = session.get_key(object_class=ObjectClass.PUBLIC_KEY, label=label)
        signature = session.get_key(object_class=ObjectClass.PRIVATE_KEY, label=label).sign(MESSAGE)
        seen[label] = (len(public[Attribute.EC_POINT]), public.verify(MESSAGE, signature))
        print(f"{label} in the token: CKA_EC_POINT has %d bytes, signature accepted: %s" % seen[label])
in_file.verify(signature, MESSAGE)
print("the signature of the imported key is valid by the public key in the file")
sys.exit(None if seen == {"made": (34, True), "imported": (32, False)} else "The behaviour has changed.")
PYTHON
