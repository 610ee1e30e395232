#!/usr/bin/env bash
# Mutation testing of the code that verifies tokens and decides an exchange: .ci/mutants.sh [CARGO-MUTANTS ARGUMENT]...
#
# cargo-mutants changes one expression or function at a time, and runs the tests. A mutant that no test notices is
# "missed", and shows a rule that could break unseen. The script fails for each missed mutant, and for each timeout,
# which decides nothing. The lists and the logs are in target/mutants.out. .cargo/mutants.toml names the files.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

readonly SAMPLE=${SAMPLE:-200}

.ci/install.sh compiler mutants
# The sample is spread evenly over the files, and is the same for the same sources. It is drawn without the exclusions,
# because each new one would change it. cargo-mutants 27.1 adds the mutants that delete a field of a struct, to which it
# does not apply `--re`.
sample=$(cargo mutants --list --config <(sed '/^exclude_re/,$d' .cargo/mutants.toml) | awk -v wanted="$SAMPLE" '
    { names[NR] = $0 }
    END { for (at = 1; at <= NR; at++) if (int(at * wanted / NR) > int((at - 1) * wanted / NR)) print names[at] }')
# shellcheck disable=SC2016 # the dollar sign is part of the expression
mapfile -t options < <(sed -e 's/[][\\.^$*+?(){}|]/\\&/g' -e 's/.*/--re=^&$/' <<<"$sample")
mkdir -p target
# A mutant changes one crate a little, so incremental builds save most of the time.
CARGO_INCREMENTAL=1 CARGO_PROFILE_DEV_DEBUG=0 cargo mutants --output target "${options[@]}" "$@"
