#!/usr/bin/env bash
# Requires that two builds of a release and its SDK in two folders give the same files:
# .ci/test-reproducible.sh [--program FILE].
# The first build is that of `make release`, so it takes little time after `make test-release`.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

work=$(mktemp -d)
trap 'rm -rf -- "$work"' EXIT

export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}
# A copy outside of this folder does not see its .cargo/config.toml.
mkdir "$work/sources"
git ls-files -z | tar --create --null --files-from=- | tar --extract --directory "$work/sources"
.ci/release.sh "$@" "$PWD/target/packages"
.ci/sdk.sh "$PWD/target/packages"
"$work/sources/.ci/release.sh" "$@" "$work/packages"
"$work/sources/.ci/sdk.sh" "$work/packages"
diff target/packages/SHA256SUMS "$work/packages/SHA256SUMS"
echo 'test-reproducible: both builds have the same checksums' >&2
