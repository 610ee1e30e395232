#!/usr/bin/env bash
# Runs a command in a private copy of this machine, as root: .ci/sandbox.sh install|run LAYER COMMAND [ARGUMENT]...
#
# The command may change /etc, /usr and /var, and no other process sees it: `apt-get install` leaves the machine as it
# is. Every process that the command starts ends with it.
# - install: the directory LAYER keeps the changes
# - run: the command sees the changes in LAYER, and its own ones are lost. It has no network but a loopback interface of
#   its own, so every port is free
set -euo pipefail

if [[ $1 != inside ]]; then
    # Linux refuses an overlay with a layer inside another one, and says only "Too many levels of symbolic links".
    if [[ $(realpath --canonicalize-missing "$2") =~ ^/(etc|usr|var)/ ]]; then
        echo "sandbox: $2 is in /${BASH_REMATCH[1]}, which the sandbox covers: use a checkout outside /etc, /usr and /var" >&2
        exit 1
    fi
    network=()
    [[ $1 != run ]] || network=(--net)
    exec unshare --mount --pid --ipc "${network[@]}" --fork --kill-child --mount-proc \
        bash "${BASH_SOURCE[0]}" inside "$@"
fi

mode=$2 layer=$3
shift 3
mount -t tmpfs -o mode=755 tmpfs /run
changes=$layer
[[ $mode == install ]] || changes=/run/changes
for folder in etc usr var; do
    lower=/$folder
    [[ $mode == install ]] || lower=$layer/$folder/upper:$lower
    mkdir -p "$changes/$folder/upper" "$changes/$folder/work"
    mount -t overlay -o "lowerdir=$lower,upperdir=$changes/$folder/upper,workdir=$changes/$folder/work" \
        overlay "/$folder"
done
[[ $mode == install ]] || ip link set lo up
exec "$@"
