#!/usr/bin/env bash
# A PKCS#11 token loses half of its mechanisms when `p11-kit server` of Debian 12 forwards it.
#
# Version:  p11-kit 0.24.1-2 and softhsm2 2.6.1-2.1 (Debian 12).
# Expected: C_GetMechanismList returns the mechanisms that the token supports (PKCS#11 2.40, section 5.5).
# Seen:     the same token offers 70 mechanisms to a local program and 36 through the server. CKM_AES_GCM,
#           CKM_AES_CBC_PAD, CKM_SHA256_RSA_PKCS_PSS and CKM_EDDSA are missing. A key that was made locally is found
#           through the server, but its use fails with CKR_MECHANISM_INVALID.
# Remedy:   load the module of the token in the process that uses it, or use only mechanisms that remain, such as
#           CKM_ECDSA and CKM_SHA256_RSA_PKCS.
#
# Needs Debian 12 with apt's package lists and python3 with venv. Installs nothing outside a temporary folder. Exits
# with 0 while the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
server=
trap '[[ -z $server ]] || kill "$server"; rm -rf "$dir"' EXIT
cd "$dir"
apt-get -qq -o APT::Sandbox::User=root download \
    {p11-kit,p11-kit-modules,libp11-kit0}=0.24.1-2 {softhsm2,libsofthsm2}=2.6.1-2.1
for package in *.deb; do dpkg-deb --extract "$package" root; done
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check python-pkcs11==0.10.1

libraries=$(echo "$dir"/root/usr/lib/*-linux-gnu*)
softhsm=$libraries/softhsm/libsofthsm2.so
export LD_LIBRARY_PATH=$libraries SOFTHSM2_CONF=$dir/softhsm2.conf P11_KIT_PRIVATEDIR=$dir/root/usr/libexec/p11-kit
mkdir tokens
echo "directories.tokendir = $dir/tokens" >softhsm2.conf
root/usr/bin/softhsm2-util --module "$softhsm" --init-token --free --label trial --so-pin 12345678 --pin 1234 >log

"$P11_KIT_PRIVATEDIR/p11-kit-server" --foreground --name "$dir/socket" --provider "$softhsm" pkcs11:token=trial >>log &
server=$!
until [[ -S socket ]]; do
    kill -0 "$server"
    sleep 0.1
done

export P11_KIT_SERVER_ADDRESS=unix:path=$dir/socket
venv/bin/python - "$softhsm" "$libraries/pkcs11/p11-kit-client.so" <<'PYTHON'
import sys

import pkcs11
from pkcs11 import KeyType, Mechanism

REMAINING = {"CKM_ECDSA": Mechanism.ECDSA, "CKM_SHA256_RSA_PKCS": Mechanism.SHA256_RSA_PKCS}
MISSING = {
    "CKM_AES_GCM": Mechanism.AES_GCM,
    "CKM_AES_CBC_PAD": Mechanism.AES_CBC_PAD,
    "CKM_SHA256_RSA_PKCS_PSS": Mechanism.SHA256_RSA_PKCS_PSS,
    "CKM_EDDSA": Mechanism.EDDSA,
}


def encrypt(token):
    """Encrypts with a key of the token, which the first caller makes."""
    with token.open(rw=True, user_pin="1234") as session:
        keys = list(session.get_objects({pkcs11.Attribute.LABEL: "store"}))
        key = keys[0] if keys else session.generate_key(KeyType.AES, 256, label="store", store=True)
        try:
            key.encrypt(b"text", mechanism=Mechanism.AES_GCM, mechanism_param=pkcs11.GCMParams(bytes(12)))
            return "works"
        except pkcs11.exceptions.MechanismInvalid:
            return "CKR_MECHANISM_INVALID"


seen = []
for way, module in zip(("locally", "through the server"), sys.argv[1:]):
    token = next(iter(pkcs11.lib(module).get_tokens(token_label="trial")))
    mechanisms = token.slot.get_mechanisms()
    offered = [name for name, mechanism in (REMAINING | MISSING).items() if mechanism in mechanisms]
    seen.append((offered, encrypt(token)))
    print(f"{way}: {len(mechanisms)} mechanisms, among them {', '.join(offered)}")
    print(f"{way}: encryption with CKM_AES_GCM: {seen[-1][1]}")
sys.exit(seen != [([*REMAINING, *MISSING], "works"), ([*REMAINING], "CKR_MECHANISM_INVALID")])
PYTHON
