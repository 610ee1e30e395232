#!/usr/bin/env bash
# One Ed25519 key in a PKCS#11 token hides all keys of that token from OpenSSL's engine `pkcs11`.
#
# Version:  libengine-pkcs11-openssl and libp11-3 0.4.12-0.1 with softhsm2 2.6.1-2.1 (Debian 12).
# Expected: the URI `pkcs11:token=trial;id=%01` selects the key with this token and id (RFC 7512, section 2.5). Other
#           keys do not matter.
# Seen:     the engine loads the P-256 key. After an Ed25519 key is made in the same token, it answers "object not
#           found" for the P-256 key, which the module still lists.
# Remedy:   keep Ed25519 keys in a token of their own. libp11 supports them since version 0.4.17.
#
# Needs Debian 12 with apt's package lists, OpenSSL and python3 with venv. Installs nothing outside a temporary folder.
# Exits with 0 while the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
apt-get -qq -o APT::Sandbox::User=root download \
    {libengine-pkcs11-openssl,libp11-3}=0.4.12-0.1 {softhsm2,libsofthsm2}=2.6.1-2.1
for package in *.deb; do dpkg-deb --extract "$package" root; done
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check python-pkcs11==0.10.1

libraries=$(echo "$dir"/root/usr/lib/*-linux-gnu*)
softhsm=$libraries/softhsm/libsofthsm2.so
export LD_LIBRARY_PATH=$libraries SOFTHSM2_CONF=$dir/softhsm2.conf
mkdir tokens
echo "directories.tokendir = $dir/tokens" >softhsm2.conf
root/usr/bin/softhsm2-util --module "$softhsm" --init-token --free --label trial --so-pin 12345678 --pin 1234 >log
cat >openssl.cnf <<CONF
openssl_conf = settings
[settings]
engines = engines
[engines]
pkcs11 = pkcs11
[pkcs11]
dynamic_path = $libraries/engines-3/pkcs11.so
MODULE_PATH = $softhsm
init = 0
CONF

make_key() { # TYPE CURVE ID
    venv/bin/python - "$softhsm" "$@" <<'PYTHON'
import sys

import pkcs11
from pkcs11 import Attribute, KeyType, ObjectClass
from pkcs11.util.ec import encode_named_curve_parameters

module, key_type, curve, key_id = sys.argv[1:]
with pkcs11.lib(module).get_token(token_label="trial").open(rw=True, user_pin="1234") as session:
    parameters = {Attribute.EC_PARAMS: encode_named_curve_parameters(curve)}
    domain = session.create_domain_parameters(KeyType[key_type], parameters, local=True)
    domain.generate_keypair(id=bytes.fromhex(key_id), store=True)
    keys = session.get_objects({Attribute.CLASS: ObjectClass.PRIVATE_KEY})
    print("keys in the token:", ", ".join(sorted(key.key_type.name for key in keys)))
PYTHON
}

load_key() {
    if OPENSSL_CONF=openssl.cnf openssl pkey -engine pkcs11 -inform engine -noout \
        -in 'pkcs11:token=trial;id=%01?pin-value=1234' 2>log; then
        echo loaded
    else
        grep -o 'object not found' log
    fi
}

make_key EC secp256r1 01
alone=$(load_key)
echo "P-256 key through the engine: $alone"
make_key EC_EDWARDS 1.3.101.112 02
together=$(load_key)
echo "P-256 key through the engine: $together"
[[ $alone == loaded && $together == 'object not found' ]] || {
    echo 'The behaviour has changed.' >&2
    exit 1
}
