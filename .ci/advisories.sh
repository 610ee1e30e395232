#!/usr/bin/env bash
# Checks the locked dependencies against RustSec's advisories, and for yanked versions. The last line is one JSON object
# with the commit and the date of the database.
# - ADVISORY_DB: a git clone of the database, for a machine that cannot reach GitHub. Its HEAD counts.
# - ADVISORY_DB_DAYS: the greatest age of that commit. An old database lacks advisories, so its result says little.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

readonly UPSTREAM=https://github.com/RustSec/advisory-db
readonly SOURCE=${ADVISORY_DB:-$UPSTREAM} DAYS_MAX=${ADVISORY_DB_DAYS:-30}
# cargo-deny derives this name from the database's URL.
readonly FOLDER=advisory-db-3157b0e258782691

say() { printf '%s\n' "advisories: $*" >&2; }

if [[ ! $DAYS_MAX =~ ^[1-9][0-9]*$ ]]; then
    say "ADVISORY_DB_DAYS is '$DAYS_MAX', expected a number of days"
    exit 2
fi
work=$(mktemp -d)
trap 'rm -rf -- "$work"' EXIT
database=$work/$FOLDER

if ! GIT_TERMINAL_PROMPT=0 git clone --quiet --no-local --depth 1 -- "$SOURCE" "$database" ||
    [[ ! -d $database/crates ]]; then
    say "found no advisory database at $SOURCE, so nothing was checked. Set ADVISORY_DB to a clone of $UPSTREAM"
    exit 1
fi
read -r commit date seconds < <(git -C "$database" log -1 --format='%H %cs %ct')
days=$((($(date +%s) - seconds) / 86400))

.ci/install.sh deny
sed "/^\[advisories\]$/a db-path = \"$work\"" .deny.toml >"$work/deny.toml"
# Without `--offline`, cargo-deny would update the database from GitHub. With it, it downloads no crates either.
cargo fetch --quiet --locked
# install.sh may give either version: since 0.20, `--config` comes before the subcommand.
if [[ $(cargo deny check --help) == *'--config <'* ]]; then
    check=(check --config "$work/deny.toml")
else
    check=(--config "$work/deny.toml" check)
fi
status=0
cargo deny --locked --offline "${check[@]}" advisories || status=$?

if ((days > DAYS_MAX)); then
    say "the database is of $date, $days days old; expected at most $DAYS_MAX days. Update the clone, or accept its" \
        "age with ADVISORY_DB_DAYS"
    status=1
fi
printf '{"commit":"%s","date":"%s","age_days":%d,"age_days_max":%d}\n' "$commit" "$date" "$days" "$DAYS_MAX"
exit "$status"
