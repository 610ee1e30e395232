#!/usr/bin/env bash
# Compares the verifiers for Java and Go of this checkout with Spring's decoder and go-oidc:
# .ci/bench-verifiers.sh BASE [ARGUMENT]... BASE must be empty. Missing tools are installed first.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

readonly SOURCES=sim/bench/verifiers PROGRAM=$PWD/target/bench-verifiers

if [[ -n ${1:-} ]]; then
    echo "bench-verifiers: this benchmark compares with Spring's decoder and go-oidc, and not with the commit $1:" \
        "leave out BASE. To compare two commits, run it in each, and compare the ratios" >&2
    exit 2
fi

.ci/install.sh java go
GOTOOLCHAIN=local GOWORK=off target/go/bin/go build -C "$SOURCES/go" -buildvcs=false -o "$PROGRAM" .

# Maven takes the library from its sources only if the versions match, and otherwise from ~/.m2.
version=$(sed -n 's|^  <version>\(.*\)</version>$|\1|p' node/sdk/java/pom.xml)
# A jar that is left from an earlier build would keep the library of that build.
rm -rf "$SOURCES/java/target"
MAVEN_OPTS="-XX:TieredStopAtLevel=1 -XX:+UseSerialGC ${MAVEN_OPTS:-}" \
    mvn --batch-mode --quiet --file "$SOURCES/pom.xml" -Dexequatur.version="$version" -Dmaven.test.skip=true package >&2

commit=$(git describe --always --dirty)
exec "$PROGRAM" --jar "$SOURCES/java/target/decoders.jar" --commit "$commit" "${@:2}"
