#!/usr/bin/env bash
# Packs the SDK as a wheel, an npm archive, jars and an archive of Go modules: .ci/sdk.sh [DIRECTORY], by default in
# target/packages. It writes SHA256SUMS again, so after .ci/release.sh that file covers the packages and the SDK.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

.ci/install.sh interpreters java
mkdir -p "${1:-target/packages}"
directory=$(realpath "${1:-target/packages}")
work=$(mktemp -d)
trap 'rm -rf -- "$work"' EXIT
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}
export LC_ALL=C TZ=UTC
umask 022

# A copy has nothing of earlier builds, and can get the licences.
tar --create --directory node/sdk --exclude={node_modules,dist,__pycache__,target} python typescript java go |
    tar --extract --no-same-permissions --directory "$work"
cp LICENSE-* "$work/python"
cp LICENSE-* "$work/typescript"
cp LICENSE-* "$work/go"
for module in core spring-boot-starter; do
    install -D --mode 644 --target-directory "$work/java/$module/src/main/resources/META-INF" LICENSE-*
done
version=$(sed -n 's|^  <version>\(.*\)</version>$|\1|p' node/sdk/java/pom.xml)

# The shared cases are outside the modules, so their tests run only in a clone.
tar --create --directory "$work" --exclude={vectors_test.go,cmd} --transform "s|^go|exequatur-sdk-go-$version|" \
    --sort=name --mtime "@${SOURCE_DATE_EPOCH:-0}" --owner 0 --group 0 --numeric-owner go |
    gzip --no-name >"$directory/exequatur-sdk-go-$version.tar.gz"

(cd "$work/java" && mvn --batch-mode --quiet --activate-profiles release -Dmaven.test.skip=true package)
cp "$work"/java/*/target/exequatur-*.jar "$directory"
cp "$work/java/pom.xml" "$directory/exequatur-parent-$version.pom"

python3 -m venv "$work/venv"
"$work/venv/bin/pip" wheel --quiet --disable-pip-version-check --no-deps --wheel-dir "$directory" "$work/python"
cd "$work/typescript"
npm ci --ignore-scripts --silent
npm pack --silent --pack-destination "$directory" >/dev/null
cd "$directory"
sha256sum exequatur[-_]* >SHA256SUMS
