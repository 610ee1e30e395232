#!/usr/bin/env bash
# A setup script of nextest, which runs it only if worlds, drills, or long tests of commands or clusters are selected.
# It builds the programs with optimisation, assertions and failpoints, and names their directory to these tests in
# EXEQUATUR_PROGRAMS. Together they save more time than the build costs. If the variable is set already, nothing is built.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

[[ -z ${EXEQUATUR_PROGRAMS:-} ]] || exit 0
.ci/build-sim.sh exequatur exequatur-sim exequatur-drills
echo "EXEQUATUR_PROGRAMS=$(realpath "${CARGO_TARGET_DIR:-target}/sim")" >> "$NEXTEST_ENV"
