#!/usr/bin/env bash
# Builds the services of node/sdk/examples into target/examples, with the libraries of this checkout. Missing tools are
# installed first.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

readonly EXAMPLES=node/sdk/examples OUT=$PWD/target/examples

.ci/install.sh java go
# After a failure, no program of an earlier build may remain.
rm -rf "$OUT"
mkdir -p "$OUT"

for name in go-introspection go-library; do
    GOTOOLCHAIN=local GOWORK=off target/go/bin/go build -C "$EXAMPLES/$name" -buildvcs=false -o "$OUT/$name" .
done
GOTOOLCHAIN=local GOWORK=off target/go/bin/go build -C "$EXAMPLES/go-offline" -buildvcs=false -o "$OUT/go-oidc" ./go-oidc

# Maven takes the library from its sources only if the versions match, and otherwise from ~/.m2.
version=$(sed -n 's|^  <version>\(.*\)</version>$|\1|p' node/sdk/java/pom.xml)
if ! grep -qF "<exequatur.version>$version<" "$EXAMPLES/spring-library/pom.xml"; then
    echo "examples: the library has the version $version: set exequatur.version in $EXAMPLES/spring-library/pom.xml" >&2
    exit 1
fi
# A jar that is left from an earlier build would keep the library of that build.
rm -rf "$EXAMPLES"/spring-*/target
MAVEN_OPTS="-XX:TieredStopAtLevel=1 -XX:+UseSerialGC ${MAVEN_OPTS:-}" \
    mvn --batch-mode --quiet --file "$EXAMPLES/pom.xml" -Dmaven.test.skip=true package
for name in spring-introspection spring-library spring-offline; do
    cp "$EXAMPLES/$name/target/$name.jar" "$OUT/"
done
