#!/usr/bin/env bash
# Installs Debian packages, and neither enables nor starts their services: .ci/apt/install.sh PACKAGE...
#
# This is all that .ci/install.sh runs as root. Tests start the servers that they need. The packages' scripts find
# no-services.sh in place of Debian's tools, so no setting of the machine changes, and nothing must be undone afterwards.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)

# Ends the wait for an apt that hangs.
readonly APT_WAIT_SECONDS=1800

export LC_ALL=C DEBIAN_FRONTEND=noninteractive
# Neither systemctl nor needrestart may restart a service that runs already.
export SYSTEMD_OFFLINE=1 NEEDRESTART_SUSPEND=1

say() { printf '%s\n' "install: $*" >&2; }

# A file, because a pipe would end apt together with this script.
errors=$(mktemp)
trap 'rm -f -- "$errors"' EXIT

# Runs a command of apt, and repeats it while another process holds one of its three locks. `DPkg::Lock::Timeout` covers
# only that of dpkg, not those of the lists and the archives.
when_unlocked() {
    local lock last='' deadline=$((SECONDS + APT_WAIT_SECONDS))
    until "$@" </dev/null >/dev/null 2>"$errors"; do
        if [[ ! $(<"$errors") =~ 'Could not get lock '([^$'\n']*) ]] || ((SECONDS >= deadline)); then
            cat "$errors" >&2
            return 1
        fi
        lock=${BASH_REMATCH[1]}
        [[ $lock == "$last" ]] || say "waiting for $lock"
        last=$lock
        sleep 1
    done
    cat "$errors" >&2
}

# Succeeds if a package with a service was removed but not purged. The links that enabled its service are then still there.
is_removed_server() {
    [[ $(dpkg-query --show --showformat "\${db:Status-Status}" "$1" 2>/dev/null) == config-files &&
        $(dpkg-query --control-show "$1" postrm 2>/dev/null) =~ deb-systemd-helper|update-rc\.d ]]
}

if [[ $here == *:* || ! -x $here/tools/invoke-rc.d ]]; then
    say "dpkg could not run $here/tools: use a checkout with symbolic links, and without a colon in its path"
    exit 1
fi
install=(apt-get -qq install --yes --no-install-recommends --no-upgrade --no-remove
    -o "DPkg::Path=$here/tools:/usr/sbin:/usr/bin:/sbin:/bin" "$@")

when_unlocked apt-get -qq update
when_unlocked "${install[@]}" --download-only

plan=$("${install[@]}" --simulate)
removed=()
while read -r action package _; do
    if [[ $action == Inst ]] && is_removed_server "$package"; then removed+=("$package"); fi
done <<<"$plan"
# A purge is no advice, because it can delete a server's data.
if ((${#removed[@]} > 0)); then
    say "nothing was installed: these packages were removed but not purged, and would get their services back: ${removed[*]}"
    say "run \`apt-get install ${removed[*]}\` as root, stop and disable the services that you do not want, and try again"
    exit 1
fi

# Half-installed packages would enable their services when somebody runs `dpkg --configure -a`. In a session of its own,
# apt gets no signal from the terminal.
say "the packages are downloaded. After an interruption, apt finishes in the background"
when_unlocked setsid --fork --wait "${install[@]}"
