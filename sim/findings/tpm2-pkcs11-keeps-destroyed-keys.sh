#!/usr/bin/env bash
# A process can create only 14 key pairs with tpm2-pkcs11, even if it destroys each one at once.
#
# Version:  tpm2-pkcs11 1.9.0, tpm2-abrmd 3.0.0, swtpm 0.7.1 (Debian 12).
# Expected: C_DestroyObject frees what a key uses, so a service can rotate its keys for as long as it runs.
# Seen:     the 15th C_GenerateKeyPair returns CKR_GENERAL_ERROR, although the token is empty. The log of the library
#           says "out of memory for object contexts" (0xb0902): the resource manager allows a client a limited number of
#           loaded objects, and both halves of each destroyed pair still count.
# Remedy:   C_Finalize and C_Initialize. Then 14 more pairs can be created.
#
# Needs Debian 12 with apt's package lists, and python3 with venv. Installs nothing outside a temporary folder.
# Exits with 0 while the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
servers=()
trap 'kill "${servers[@]}" 2>/dev/null || true; wait; rm -rf "$dir"' EXIT
cd "$dir"
mkdir partial tpm store
apt-get -qq -o APT::Sandbox::User=root -o Debug::NoLocking=1 -o "Dir::Cache::archives=$dir" \
    install --download-only --reinstall --no-install-recommends \
    libtpm2-pkcs11-1=1.9.0-0.1+deb12u1 {tpm2-abrmd,libtss2-tcti-tabrmd0}=3.0.0-1 {swtpm,swtpm-libs}=0.7.1-1.3 \
    dbus-daemon libdbus-1-3 opensc opensc-pkcs11 >log
for package in *.deb; do dpkg-deb --extract "$package" root; done
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check python-pkcs11==0.10.1

libraries=$(echo "$dir"/root/usr/lib/*-linux-gnu*)
module=$libraries/libtpm2_pkcs11.so.1
export LD_LIBRARY_PATH=$libraries:$libraries/swtpm:${libraries/usr\/lib/lib} DBUS_SESSION_BUS_ADDRESS=unix:path=$dir/bus
export TPM2_PKCS11_TCTI=tabrmd:bus_type=session TPM2_PKCS11_STORE=$dir/store

# Starts a server, and waits until a command succeeds.
serve() {
    local ready=$1
    "${@:2}" >>log 2>&1 &
    servers+=($!)
    until $ready >>log 2>&1; do
        kill -0 $!
        sleep 0.1
    done
}
tool="root/usr/bin/pkcs11-tool --module $module --so-pin 12345678"
echo "<busconfig><listen>$DBUS_SESSION_BUS_ADDRESS</listen><policy context='default'><allow own='*'/>
<allow send_destination='*'/><allow receive_sender='*'/></policy></busconfig>" >bus.conf
serve "test -S bus" root/usr/bin/dbus-daemon --nofork --config-file bus.conf
serve "test -S socket.ctrl" root/usr/bin/swtpm socket --tpm2 --flags not-need-init,startup-clear --tpmstate dir=tpm \
    --server "type=unixio,path=$dir/socket" --ctrl "type=unixio,path=$dir/socket.ctrl"
serve "$tool --slot-index 0 --init-token --label trial" \
    root/usr/sbin/tpm2-abrmd --session --allow-root "--tcti=swtpm:path=$dir/socket"
$tool --token-label trial --login --init-pin --pin 1234 >>log 2>&1

venv/bin/python - "$module" 2>>log <<'PYTHON'
import sys

import pkcs11
from pkcs11 import DEFAULT, Attribute, KeyType
from pkcs11.util.ec import encode_named_curve_parameters

CURVE = {Attribute.EC_PARAMS: encode_named_curve_parameters("secp256r1")}
# The token chooses these attributes.
PUBLIC = dict.fromkeys([Attribute.VERIFY, Attribute.ENCRYPT, Attribute.WRAP], DEFAULT)
PRIVATE = dict.fromkeys([Attribute.DECRYPT, Attribute.UNWRAP, Attribute.DERIVE], DEFAULT)
library = pkcs11.lib(sys.argv[1])


def pairs(when):
    with library.get_token(token_label="trial").open(rw=True, user_pin="1234") as session:
        parameters = session.create_domain_parameters(KeyType.EC, CURVE, local=True)
        for made in range(40):
            try:
                pair = parameters.generate_keypair(store=True, public_template=PUBLIC, private_template=PRIVATE)
            except pkcs11.GeneralError:
                print(f"{when}: CKR_GENERAL_ERROR after {made} pairs; {len(list(session.get_objects()))} objects exist")
                return made
            for half in pair:
                half.destroy()
    print(f"{when}: 40 pairs without an error")


first = pairs("in a new process")
library.reinitialize()
if (first, pairs("after C_Finalize and C_Initialize")) != (14, 14):
    print("The behaviour has changed.")
    sys.exit(1)
PYTHON
grep --max-count=1 'out of memory for object contexts' log
