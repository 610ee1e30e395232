#!/usr/bin/env bash
# Tests the first start in production: .ci/first-start.sh EXEQUATUR EXEQUATUR-DEV. Needs root.
#
# systemd-nspawn boots this machine's own system without a network, below an overlay that keeps all changes in memory.
# There, the package's files are installed, and the steps of node/docs/postgresql.md start a region under the real unit,
# with the audit stream of production.md and the folder archive of archive.md. .ci/test-release.sh tests the Debian
# package itself, but needs a release build and a mirror.
set -euo pipefail
shopt -s inherit_errexit

readonly SHARED=/run/first-start REGION=/etc/exequatur/region.toml

# Prints a fenced block of a page: block PAGE LANGUAGE TEXT prints the first one that contains the text.
# A block in a list loses its indentation.
block() {
    awk -v fence="\`\`\`$2" -v text="$3" '
        !open { match($0, /^ */); indent = RLENGTH }
        { $0 = substr($0, indent + 1) }
        $0 == fence { open = 1; lines = ""; next }
        open && $0 == "```" { if (index(lines, text)) { printf "%s", lines; found = 1; exit } open = 0 }
        open { lines = lines $0 "\n" }
        END { exit !found }
    ' "$SHARED/docs/$1"
}

step() {
    local commands
    commands=$(block "$@")
    bash -euo pipefail -c "$commands"
}

# The time limit of the test's service ends a wait that never succeeds.
wait_until() {
    echo "waiting until: $*"
    until "$@" >/dev/null 2>&1; do sleep 0.2; done
}

as_node() { sudo -u exequatur "$@"; }

status_has() { [[ $(as_node exequatur status 2>&1) == *"$1"* ]]; }

journal_has() { [[ $(journalctl --unit exequatur --no-pager) == *"$1"* ]]; }

# Runs a command with the mounts of the running service, and as its user.
in_service() {
    nsenter --mount --target "$(systemctl show --property MainPID --value exequatur)" \
        setpriv --reuid exequatur --regid exequatur --init-groups "$@"
}

# Requires that a command fails, and says this. No advice may give the configuration or a system folder away.
refused() {
    local words=$1 said
    shift
    if said=$("$@" 2>&1); then
        echo "did not fail: $*"
        return 1
    fi
    echo "$said"
    [[ $said == *"$words"* && ! $said =~ chown[^\`]*\ (/etc/exequatur|/var/lib)[\ \`] ]]
}

install_package() {
    ln -sf "$SHARED/exequatur" /usr/bin/exequatur
    install -m 0644 "$SHARED/systemd/exequatur.service" /usr/lib/systemd/system/
    install -m 0644 "$SHARED/systemd/sysusers.conf" /usr/lib/sysusers.d/exequatur.conf
    install -m 0644 "$SHARED/systemd/tmpfiles.conf" /usr/lib/tmpfiles.d/exequatur.conf
    sh "$SHARED/debian/postinst" configure
    systemd-analyze --man=no verify exequatur.service
    systemd-analyze --threshold=20 --no-pager security exequatur.service >/dev/null
}

start_provider_and_database() {
    local version
    "$SHARED/exequatur-dev" demo --story token --output json --dir demo >demo.json &
    version=$(find /usr/lib/postgresql -mindepth 1 -maxdepth 1 -printf '%f\n' | sort -V | tail -n 1)
    pg_createcluster --start --port 5432 "$version" main >/dev/null
    wait_until jq --exit-status --null-input input.exchange demo.json
    curl --silent --show-error --fail --data audience=shop \
        "$(jq --raw-output .exchange.global_claims.iss demo.json)/mint" >token.txt
}

configure() {
    step postgresql.md sh 'config new' >said
    step postgresql.md sh 'CREATE DATABASE'
    sed -i '/^\[store\]/,/^url/d' "$REGION"
    {
        block postgresql.md toml '[store]'
        block production.md toml '[[audit.stream]]'
        block archive.md toml 'file:'
        echo 'every = "10s"'
    } >>"$REGION"
}

# A folder that `init` cannot use is refused by its key, before there are keys.
check_refusals() {
    cp "$REGION" good.toml
    printf '[cluster]\nanchor = "/var/lib/elsewhere/node"\n' >>"$REGION"
    refused cluster.anchor as_node exequatur init
    cp good.toml "$REGION"
    printf '[cluster]\nanchor = "anchor"\n' >>"$REGION"
    chmod 0755 /etc/exequatur
    refused cluster.anchor as_node exequatur init
    cp good.toml "$REGION"
    [[ ! -e /var/lib/exequatur/keys.sealed ]]
}

check_service() {
    local request secret
    secret=$(sed -n '/has this secret/ { n; s/ //gp }' said)
    request=$(block install.md sh /token)
    bash -euo pipefail -c "${request/SECRET/$secret}" | jq --exit-status .access_token >/dev/null
    [[ -d /var/lib/exequatur/cluster && -s /var/lib/exequatur-anchor/node ]]
    [[ -z $(find /etc/exequatur -user exequatur) ]]
    refused 'Read-only file system' in_service touch /etc/exequatur/rules
}

# The commands of backup.md work for the service's user, also with the mounts of the service.
check_backup() {
    local folder=/var/backups/exequatur text commands said
    [[ $(stat --format '%U %a' "$folder") == 'exequatur 700' ]]
    for text in 'backup first.backup' 'backup verify first.backup' '--operator timer'; do
        commands=$(block backup.md sh "$text")
        in_service env --chdir "$folder" EXEQUATUR_OPERATOR=alice bash -euo pipefail -c "$commands"
    done
    said=$(as_node exequatur backup verify "$folder"/[0-9]*.backup --shares "$folder"/{first,second}.share)
    [[ $said == *'the whole file opens'* && $said != *'not compared'* ]]
}

check_audit() {
    as_node exequatur audit hold add case-1 --from 2020-01-01 --to 2020-01-02
    useradd --system --groups exequatur collector
    wait_until grep operator_acting /var/log/exequatur/events.jsonl
    sudo -u collector grep --quiet operator_acting /var/log/exequatur/events.jsonl
    wait_until sh -c 'find /var/lib/exequatur-archive -type f | grep .'
}

# The operator can write to these folders, but the service cannot.
check_folders_outside_the_unit() {
    install -d -o exequatur -m 0700 /srv/outside
    sed -i 's|file:/var/log/exequatur/|file:/srv/outside/|' "$REGION"
    as_node exequatur apply --yes || [[ $? == 4 ]]
    systemctl restart exequatur
    wait_until status_has ReadWritePaths=
    systemctl stop exequatur
    mv /var/lib/exequatur-anchor/node /srv/outside/
    sed -i 's|/var/lib/exequatur-anchor/|/srv/outside/|' "$REGION"
    systemctl start exequatur
    wait_until journal_has "for \`cluster.anchor\`"
    mkdir /etc/systemd/system/exequatur.service.d
    printf '[Service]\nReadWritePaths=/srv/outside\n' >/etc/systemd/system/exequatur.service.d/override.conf
    systemctl daemon-reload
    systemctl restart exequatur
    wait_until as_node exequatur status
    wait_until test -s /srv/outside/events.jsonl
}

# Runs in the booted system.
inside() {
    cd "$(mktemp -d)"
    chmod 0755 .
    trap 'journalctl --unit exequatur --no-pager | tail -n 30' EXIT
    trap 'echo "failed in line $LINENO: $BASH_COMMAND"' ERR
    set -E
    install_package
    start_provider_and_database
    configure
    check_refusals
    block postgresql.md toml '[cluster]' >>"$REGION"
    step postgresql.md sh 'exequatur init'
    check_service
    check_backup
    check_audit
    check_folders_outside_the_unit
    touch /first-start.passed
}

# Runs in a mount namespace of its own, so that no mount outlives it.
boot() {
    local work=$1 program=$2 dev=$3 repository system unit=()
    repository=$(realpath "$(dirname "${BASH_SOURCE[0]}")/..")
    system=$work/system
    mount -t tmpfs -o mode=0755 tmpfs "$work"
    # systemd-nspawn leaves a folder for each container there.
    mkdir -p /run/systemd/nspawn
    mount -t tmpfs -o mode=0755 tmpfs /run/systemd/nspawn
    mkdir "$work/changes" "$work/overlay" "$system"
    mount -t overlay -o "lowerdir=/,upperdir=$work/changes,workdir=$work/overlay" overlay "$system"
    # The new system has neither the services nor the data of this machine.
    rm -rf -- "$system"/etc/{fstab,exequatur,postgresql/*,systemd/system/*} \
        "$system"/var/{lib/exequatur*,lib/postgresql/*,log/exequatur,log/journal,backups/exequatur}
    printf '127.0.0.1 localhost first-start\n' >"$system/etc/hosts"
    echo first-start >"$system/etc/hostname"
    cat >"$system/etc/systemd/system/first-start.service" <<UNIT
[Unit]
SuccessAction=poweroff-force
FailureAction=poweroff-force
[Service]
Type=oneshot
TimeoutStartSec=15min
ExecStart=bash $SHARED/test --inside
StandardOutput=file:/first-start.log
StandardError=inherit
UNIT
    # Without systemd on this machine, there is no service manager to ask for a scope.
    [[ -d /run/systemd/system ]] || unit=(--keep-unit)
    systemd-nspawn --quiet --register=no "${unit[@]}" --private-network --console=pipe --link-journal=no \
        --machine "first-start-$$" --directory "$system" \
        --bind-ro "$program:$SHARED/exequatur" --bind-ro "$dev:$SHARED/exequatur-dev" \
        --bind-ro "$repository/.ci/first-start.sh:$SHARED/test" --bind-ro "$repository/node/docs:$SHARED/docs" \
        --bind-ro "$repository/node/packaging/systemd:$SHARED/systemd" \
        --bind-ro "$repository/node/packaging/debian:$SHARED/debian" \
        --boot -- --unit=first-start.service </dev/null >"$work/boot" 2>&1 || true
    [[ ! -e $system/first-start.passed ]] || return 0
    tail -n 20 "$work/boot" >&2
    cat "$system/first-start.log" >&2
    return 1
}

case ${1:?name the programs exequatur and exequatur-dev} in
    --inside) inside ;;
    --boot) boot "${@:2}" ;;
    *)
        work=$(mktemp -d)
        trap 'rmdir -- "$work"' EXIT
        unshare --mount --propagation private "${BASH_SOURCE[0]}" --boot "$work" "$(realpath "$1")" "$(realpath "$2")"
        ;;
esac
