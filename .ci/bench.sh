#!/usr/bin/env bash
# Runs a benchmark: .ci/bench.sh NAME BASE [ARGUMENT]... BASE is a commit to compare with, or empty. Then the programs of
# both commits run alternately, three times each; the last lines are the medians of BASE, those of this tree, and their
# ratios. BASE is built in a worktree of its own, target/base.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

readonly BASE_TREE=target/base ROUNDS=3

name=$1 base=$2
shift 2

build() {
    local parts=(-p exequatur -p exequatur-sim)
    case $name in federation | keys) parts+=(--bins --examples) ;; esac
    # Each tree has a target directory of its own, where the programs find each other.
    (cd "$1" && cargo build --release --target-dir target "${parts[@]}")
    case $name in
        keys) (cd "$1" && cargo build --release --target-dir target -p exequatur-faulty-hsm) ;;
    esac
}

run() {
    local modules=()
    [[ $name != keys ]] || modules=(.ci/hsms.sh)
    "${modules[@]}" "$1/target/release/exequatur-sim" bench "$name" "${@:2}"
}

if [[ -z $base ]]; then
    build .
    run . "$@"
    exit
fi

base=$(git rev-parse --verify "$base^{commit}")
if [[ -e $BASE_TREE/.git ]]; then
    git -C "$BASE_TREE" checkout --quiet --detach "$base"
else
    git worktree add --quiet --force --detach "$BASE_TREE" "$base"
fi
build "$BASE_TREE"
build .
results=$(mktemp -d)
trap 'rm -rf -- "$results"' EXIT
for ((round = 1; round <= ROUNDS; round++)); do
    run "$BASE_TREE" "$@" | tail -n 1 >>"$results/base"
    run . "$@" | tail -n 1 >>"$results/new"
done
python3 - "$results/base" "$results/new" <<'PYTHON'
import json, statistics, sys

def medians(path):
    with open(path, encoding="utf-8") as lines:
        runs = [json.loads(line) for line in lines]
    is_measured = lambda name: all(isinstance(run.get(name), (int, float)) for run in runs)
    return {name: statistics.median(run[name] for run in runs) for name in runs[0] if is_measured(name)}

base, new = map(medians, sys.argv[1:])
ratios = {name: round(new[name] / base[name], 3) for name in new if base.get(name)}
for result in base, new, ratios:
    print(json.dumps(result))
PYTHON
