#!/usr/bin/env bash
# Checks the locked dependencies against RustSec's advisories, and for yanked versions. The last line is one JSON object
# with the commit and the date of the database.
# ADVISORY_DB names a git clone of the database, for a machine that cannot reach GitHub. Its HEAD counts.
# Exit code 3 means "not checked": the database is missing, or too old to have the recent advisories.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

readonly UPSTREAM=https://github.com/RustSec/advisory-db
readonly SOURCE=${ADVISORY_DB:-$UPSTREAM} DAYS_MAX=30 NOT_CHECKED=3
# A new commit can have old files, such as an imported archive. From September 2020 to August 2026, the dates of two
# advisories were at most 21 days apart.
readonly ADVISORY_DAYS_MAX=60
# cargo-deny derives this name from the database's URL.
readonly FOLDER=advisory-db-3157b0e258782691

say() { printf '%s\n' "advisories: $*" >&2; }

work=$(mktemp -d)
trap 'rm -rf -- "$work"' EXIT
database=$work/$FOLDER

if ! GIT_TERMINAL_PROMPT=0 git clone --quiet --no-local --depth 1 -- "$SOURCE" "$database" ||
    ! newest=$(grep -rhoP '^date = "\K[0-9-]{10}' "$database/crates" | sort | tail -n 1); then
    say "not checked: found no advisory database at $SOURCE. Set ADVISORY_DB to a clone of $UPSTREAM"
    exit "$NOT_CHECKED"
fi
read -r commit date seconds < <(git -C "$database" log -1 --format='%H %cs %ct')
days=$((($(date +%s) - seconds) / 86400))
advisory_days=$((($(date +%s) - $(date --utc --date "$newest" +%s)) / 86400))

.ci/install.sh deny || exit 1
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
cargo deny --locked --offline "${check[@]}" advisories || status=1

if ((days < 0 || days > DAYS_MAX || advisory_days > ADVISORY_DAYS_MAX)); then
    say "not checked: the database's last commit is $days days old, and its newest advisory $advisory_days;" \
        "expected 0 to $DAYS_MAX days, and at most $ADVISORY_DAYS_MAX. Update the clone, and check this machine's clock"
    # What an old database finds is still a failure.
    ((status != 0)) || status=$NOT_CHECKED
fi
printf '{"commit":"%s","date":"%s","age_days":%d}\n' "$commit" "$date" "$days"
exit "$status"
