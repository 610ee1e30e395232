#!/usr/bin/env bash
# Packs the SDK as a wheel and as an npm archive: .ci/sdk.sh [DIRECTORY], by default in target/packages.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

.ci/install.sh interpreters
mkdir -p "${1:-target/packages}"
directory=$(realpath "${1:-target/packages}")
work=$(mktemp -d)
trap 'rm -rf -- "$work"' EXIT
umask 022

# A copy has nothing of earlier builds, and can get the licences.
tar --create --directory node/sdk --exclude={node_modules,dist,__pycache__} python typescript |
    tar --extract --no-same-permissions --directory "$work"
cp LICENSE-* "$work/python"
cp LICENSE-* "$work/typescript"

python3 -m venv "$work/venv"
"$work/venv/bin/pip" wheel --quiet --disable-pip-version-check --no-deps --wheel-dir "$directory" "$work/python"
cd "$work/typescript"
npm ci --ignore-scripts --silent
npm pack --silent --pack-destination "$directory" >/dev/null
