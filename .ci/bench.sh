#!/usr/bin/env bash
# Runs a benchmark: .ci/bench.sh NAME BASE [ARGUMENT]... BASE is a commit to compare with, or empty. Only `exequatur` of
# that commit is built, in a worktree of its own, target/base. The benchmark of this tree runs both programs.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

readonly BASE_TREE=target/base
# Both programs are built with the same packages selected, so that their libraries get the same features.
readonly BUILD=(cargo build --release --target-dir target -p exequatur -p exequatur-sim)

name=$1 base=$2
shift 2
command=(target/release/exequatur-sim bench "$name" "$@")

if [[ -n $base ]]; then
    base=$(git rev-parse --verify "$base^{commit}")
    if [[ -e $BASE_TREE/.git ]]; then
        git -C "$BASE_TREE" checkout --quiet --detach "$base"
    else
        git worktree add --quiet --force --detach "$BASE_TREE" "$base"
    fi
    (cd "$BASE_TREE" && "${BUILD[@]}" --bin exequatur)
    command+=(--base "$BASE_TREE/target/release/exequatur")
fi
"${BUILD[@]}"
if [[ $name =~ ^(apply|audit|keycloak|store)$ ]]; then
    .ci/install.sh postgresql
fi
if [[ $name == federation ]]; then
    .ci/install.sh networks
fi
if [[ $name == keys ]]; then
    cargo build --release --target-dir target -p exequatur-faulty-hsm
    .ci/install.sh vault
    command=(.ci/hsms.sh "${command[@]}" --vault target/conda/bin/vault)
fi
if [[ $name == keycloak ]]; then
    .ci/keycloak.sh target/keycloak
    JAVA_HOME=$PWD/target/keycloak/java target/keycloak/keycloak/bin/kc.sh build --db=postgres >&2
fi
exec "${command[@]}"
