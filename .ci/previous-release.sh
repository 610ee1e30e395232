#!/usr/bin/env bash
# Builds the program of the previous release as target/previous/exequatur, unless it is there. The long tests run it
# beside this tree's program. It is built from the repository's history without optimisation, which takes five minutes.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

readonly VERSION=0.2.0 COMMIT=dd5732b2
readonly FOLDER=target/previous

if [[ -x $FOLDER/exequatur && $("$FOLDER/exequatur" --version) == "exequatur $VERSION"* ]]; then
    exit 0
fi
if ! git cat-file -e "$COMMIT^{commit}" 2>/dev/null; then
    echo "previous-release: the history lacks $COMMIT, the commit of $VERSION: run \`git fetch --unshallow\`" >&2
    exit 1
fi
echo "previous-release: building $VERSION in $FOLDER" >&2
rm -rf "$FOLDER"
mkdir -p "$FOLDER/source"
git archive "$COMMIT" | tar -x -C "$FOLDER/source"
(cd "$FOLDER/source" && cargo build --quiet --locked --profile demo --target-dir target -p exequatur)
mv "$FOLDER/source/target/demo/exequatur" "$FOLDER/exequatur"
rm -rf "$FOLDER/source"
