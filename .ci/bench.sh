#!/usr/bin/env bash
# Runs a benchmark on the release build of `exequatur`: .ci/bench.sh NAME BASE [ARGUMENT]... BASE is a commit to compare
# with, or empty. Its program is built once, and kept as BASELINES/COMMIT/exequatur. The default of BASELINES is
# target/baselines. The benchmark of this tree runs both programs.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

readonly BASELINES=${BASELINES:-target/baselines}
readonly BUILD=(cargo build --locked --release --target-dir target -p exequatur)

# build_baseline COMMIT PROGRAM. The sources are outside of this folder, whose .cargo/config.toml would apply to them.
build_baseline() (
    sources=$(mktemp -d)
    trap 'rm -rf -- "$sources"' EXIT
    git archive "$1" | tar --extract --directory "$sources"
    (cd "$sources" && "${BUILD[@]}")
    # An interrupted copy must not count as the program.
    install -D "$sources/target/release/exequatur" "$2.new"
    mv "$2.new" "$2"
)

name=$1 base=$2
shift 2
command=(target/release/exequatur-bench "$name" "$@")

if [[ -n $base ]]; then
    if ! commit=$(git rev-parse --quiet --verify "$base^{commit}"); then
        echo "bench: BASE is '$base', expected a commit: check it, or run 'git fetch --unshallow'" >&2
        exit 2
    fi
    baseline=$BASELINES/$commit/exequatur
    [[ -x $baseline ]] || build_baseline "$commit" "$baseline"
    command+=(--base "$baseline")
fi
# In one command, so that the libraries of both programs are built once.
"${BUILD[@]}" -p exequatur-bench
if [[ $name =~ ^(apply|audit|keycloak|store)$ ]]; then
    .ci/install.sh postgresql
fi
if [[ $name == federation ]]; then
    .ci/install.sh networks
fi
if [[ $name == gateway ]]; then
    .ci/install.sh postgresql proxies oauth2-proxy
    command+=(--peer target/oauth2-proxy/bin/oauth2-proxy)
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
