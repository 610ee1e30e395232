#!/usr/bin/env bash
# Tests a release: .ci/test-release.sh [--program FILE]. Needs root and micromamba.
#
# The Debian package is built, and installed in a new Debian system, which systemd-nspawn boots without a network.
# There, the commands of node/docs/operate/install.md get a token from a region whose provider is that of `exequatur-dev demo`,
# update the package, return to the old one and remove it. `--program` packages a program that is already built.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

readonly PACKAGES=$PWD/target/packages PAGE=node/docs/operate/install.md
# What the new system needs besides apt: the commands of the page, and jq to read answers.
readonly INCLUDED=ca-certificates,curl,dbus,jq,sudo,systemd
# The page updates to the next patch release.
NEXT=$(awk -F '[".]' '/^version = / { print $2 "." $3 "." $4 + 1 }' Cargo.toml)
readonly NEXT

say() { printf '%s\n' "test-release: $*" >&2; }

work=$(mktemp -d)
trap 'rm -rf -- "$work"' EXIT

# Builds the packages where each program of the SDK's languages fails, because they must need none.
build_packages() {
    local name
    mkdir "$work/languages"
    for name in python python3 node npm java javac mvn go; do
        printf '#!/bin/sh\necho "test-release: the packages must build without %s" >&2\nexit 127\n' "$name" \
            >"$work/languages/$name"
    done
    chmod +x "$work/languages"/*
    PATH=$work/languages:$PATH .ci/release.sh "$@" "$PACKAGES"
}

# A signature of SHA256SUMS covers only the files that it lists.
check_checksums() (
    cd "$PACKAGES"
    sha256sum --check --quiet SHA256SUMS
    diff <(printf '%s\n' exequatur* | sort) <(awk '{ print $2 }' SHA256SUMS | sort)
)

validate() {
    python3 -m venv "$work/venv"
    "$work/venv/bin/pip" install --quiet --disable-pip-version-check --no-deps \
        --requirement node/packaging/requirements.txt
    "$work/venv/bin/python" - "$PACKAGES"/*.cdx.json <<'PYTHON'
import pathlib, sys
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator

document = pathlib.Path(sys.argv[1]).read_text(encoding="utf-8")
if error := JsonStrictValidator(SchemaVersion.V1_6).validate_str(document):
    sys.exit(f"{sys.argv[1]}: {error}")
PYTHON
    # `make interop` runs the chart. This shows that its package is complete, and that Helm 3 reads it.
    target/helm/bin/helm template exequatur "$PACKAGES"/exequatur-[0-9]*.tgz --values - >"$work/chart.yaml" <<'YAML'
rules: region.issuer = "https://eu-central.id.example"
image: { repository: registry.example/exequatur }
database: { url: postgres://exequatur@db.example/region }
pkcs11: { module: /opt/vendor/libpkcs11.so, slot: exequatur }
monitoring: { alerts: true, serviceMonitor: true }
YAML
    grep --quiet 'alert: ExequaturDown' "$work/chart.yaml"
}

# Installs each package of the SDK in an empty project, by the first command of its page, and imports it.
install_sdk() (
    first_block() { awk '/^```sh$/ { found = 1; next } found && /^```$/ { exit } found' "$1"; }
    local python typescript java go
    python=$(first_block node/sdk/python/README.md)
    typescript=$(first_block node/sdk/typescript/README.md)
    java=$(first_block node/sdk/java/README.md)
    go=$(first_block node/sdk/go/README.md)
    .ci/install.sh java go
    PATH=$PWD/target/go/bin:$PATH
    say 'the SDK'
    python3 -m venv "$work/project"
    cd "$work/project"
    cp "$PACKAGES"/exequatur{[-_]sdk,-parent,-spring-boot-starter}-* .
    echo '{}' >package.json
    PATH=$PWD/bin:$PATH bash -ec "$python; $typescript" >/dev/null
    bin/python -c 'import exequatur_sdk.audit, exequatur_sdk.client, exequatur_sdk.verify'
    node --input-type=module --eval "import 'exequatur-sdk/client'; import 'exequatur-sdk/verify/testing'"
    MAVEN_OPTS=-Dmaven.repo.local=$PWD/maven bash -ec "$java" >/dev/null
    compgen -G 'maven/exequatur/exequatur-spring-boot-starter/*/*.jar' >/dev/null
    go mod init project.example
    bash -ec "$go"
    echo 'package project; import (_ "exequatur.example/sdk/client"; _ "exequatur.example/sdk/verify")' >project.go
    go mod tidy
    go build .
)

# The shipped program has no symbols, and names the file that has them.
check_symbols() {
    local folder=$work/symbols tarball
    mkdir "$folder"
    for tarball in "$PACKAGES"/exequatur-{[0-9],symbols}*.tar.gz; do
        tar --extract --file "$tarball" --strip-components=1 --directory "$folder"
    done
    [[ $(readelf --section-headers "$folder/bin/exequatur") != *.symtab* ]]
    [[ $(readelf --string-dump=.gnu_debuglink "$folder/bin/exequatur") == *exequatur.debug* ]]
    nm "$folder/bin/exequatur.debug" | grep exequatur_server >/dev/null
}

# Writes the Debian package again under the next version, for the update.
make_next() {
    local package next
    package=$(echo "$PACKAGES"/exequatur_*.deb)
    next=${package##*/}
    next=${next/_*_/_${NEXT}_}
    dpkg-deb --raw-extract "$package" "$work/next"
    sed -i "s/^Version: .*/Version: $NEXT/" "$work/next/DEBIAN/control"
    dpkg-deb --root-owner-group -Zgzip -z1 --build "$work/next" "$test/$next" >/dev/null
    rm -rf -- "$work/next"
}

# Writes each block of commands on the page to a file of its own: 1, 2, and so on.
write_commands() {
    awk -v directory="$test" '
        /^## Without apt$/ { exit }
        /^```sh$/ { file = directory "/" ++blocks; next }
        /^```$/ { file = "" }
        file { print >file }
    ' "$PAGE"
}

make_system() {
    say 'a new Debian system'
    # shellcheck source=/dev/null
    mmdebstrap --quiet --variant=apt --include="$INCLUDED" "$(. /etc/os-release && echo "$VERSION_CODENAME")" "$system"
    printf '127.0.0.1 localhost %s\n' "$(hostname)" >"$system/etc/hosts"
    echo 'APT::Get::Assume-Yes "true";' >"$system/etc/apt/apt.conf.d/answer"
    mkdir "$test"
    cp "$PACKAGES"/exequatur[-_]* "$test/"
    make_next
    write_commands
    cat >"$test/run" <<'BASH'
#!/usr/bin/env bash
set -euo pipefail
cd "$(dirname "$0")"
trap '[[ -e passed ]] || journalctl --unit exequatur --no-pager | tail -n 50' EXIT

process() { systemctl show --property MainPID --value exequatur; }

run() {
    printf '\n--- %s\n' "$1"
    bash -euo pipefail "$1"
}

exchange() {
    run 2 | tee answer
    tail -n 1 answer | jq --exit-status --null-input input.access_token >/dev/null
}

# The service has a new process, and it works.
require_restart() {
    [[ $(process) != "$1" ]]
    exchange
}

mkdir provider
for tarball in exequatur-*.tar.gz; do tar --extract --file "$tarball" --strip-components=1 --directory provider; done
provider/bin/exequatur-dev demo --story token --output json --dir demo >demo.json &
demo=$!
# Without `input`, jq 1.6 succeeds on an empty file.
until jq --exit-status --null-input input.exchange demo.json >/dev/null 2>&1; do
    kill -0 "$demo"
    sleep 0.2
done
issuer=$(jq --raw-output .exchange.global_claims.iss demo.json)
curl --silent --show-error --fail --data audience=shop "$issuer/mint" >token.txt

# The service cannot read the files of other users, also if root creates them like this.
umask 077
cp /etc/ssl/certs/ISRG_Root_X1.pem ca.pem
provider/bin/exequatur config new --system --token token.txt --ca-file ca.pem
grep --fixed-strings 'ca_file = "provider-ca.pem"' /etc/exequatur/region.toml
[[ -z $(find /etc/exequatur -type f ! -perm 0644) && -s /etc/exequatur/provider-ca.pem ]]
rm -r /etc/exequatur

began=$SECONDS
run 1 | tee said
secret=$(sed -n '/has this secret/ { n; s/ //gp }' said)
sed -i "s/SECRET/$secret/" 2
exchange
echo "$((SECONDS - began))" >seconds
sudo -u exequatur exequatur status
[[ $(stat --format=%U "/proc/$(process)") == exequatur ]]
[[ -s /usr/share/doc/exequatur/node/docs/alerts.yml ]]
[[ -s /usr/share/doc/exequatur/region-configs/gateways/nginx/exequatur.conf ]]
systemd-analyze --man=no verify exequatur.service
# The unit has 1.4 of 10 points; without its settings, it would have 9.6.
systemd-analyze --threshold=20 --no-pager security exequatur.service

before=$(process)
run 3
require_restart "$before"
before=$(process)
run 4
require_restart "$before"
run 5
[[ -z $(find /usr /etc/systemd -name 'exequatur*') ]]
[[ -s /var/lib/exequatur/region.db && -s /etc/exequatur/region.toml ]]
touch passed
BASH
    chmod +x "$test/run"
    cat >"$system/etc/systemd/system/release-test.service" <<'UNIT'
[Service]
Type=oneshot
Environment=HOME=/root DEBIAN_FRONTEND=noninteractive
ExecStart=/root/test/run
StandardOutput=file:/root/test/log
StandardError=inherit
ExecStopPost=systemctl --no-block poweroff
UNIT
    mkdir -p "$system/etc/systemd/system/multi-user.target.wants"
    ln -s ../release-test.service "$system/etc/systemd/system/multi-user.target.wants/"
}

run_system() {
    local unit=()
    # Without systemd on this machine, there is no service manager to ask for a scope.
    [[ -d /run/systemd/system ]] || unit=(--keep-unit)
    say 'the commands of the page, in the new system'
    systemd-nspawn --quiet --register=no "${unit[@]}" --private-network --console=pipe --directory "$system" --boot \
        </dev/null >"$work/boot" 2>&1 || true
    cat "$test/log"
    if [[ ! -e $test/passed ]]; then
        say 'failed; the last messages of the system:'
        tail -n 20 "$work/boot"
        return 1
    fi
    say "$(<"$test/seconds") s from the package to the first token; the limit is 60 s"
}

.ci/install.sh release release-tests interpreters java
system=$work/system test=$work/system/root/test
build_packages "$@"
.ci/sdk.sh "$PACKAGES"
check_checksums
validate
check_symbols
install_sdk
make_system
run_system
say 'passed'
