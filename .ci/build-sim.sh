#!/usr/bin/env bash
# Builds programs into target/sim, with optimisation, assertions and failpoints: .ci/build-sim.sh PROGRAM...
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# The selected packages decide the features of the libraries. They are always the same, so that worlds, drills and
# long tests share one build, and `exequatur` gets the simulator's feature `failpoints`.
exec cargo build --profile sim -p exequatur -p exequatur-sim -p exequatur-drills "${@/#/--bin=}"
