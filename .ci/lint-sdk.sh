#!/usr/bin/env bash
# Checks format and lints of the libraries and examples in Java and Go: .ci/lint-sdk.sh [--fix]. With --fix, it formats
# them instead. Missing tools are installed first.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# `go run` keeps the linter out of go.mod, and so out of the module graphs of users.
readonly STATICCHECK=honnef.co/go/tools/cmd/staticcheck@v0.8.2

.ci/install.sh java go
export PATH=$PWD/target/go/bin:$PATH GOTOOLCHAIN=local GOWORK=off
unset GOROOT
# These runs are too short for the optimising compiler to pay off.
export MAVEN_OPTS="-XX:TieredStopAtLevel=1 -XX:+UseSerialGC ${MAVEN_OPTS:-}"

# Runs a goal of Spotless on the examples and the benchmark. Their modules are not loaded, so none of their
# dependencies is fetched.
spotless_programs() {
    for folder in node/sdk/examples sim/bench/verifiers; do
        mvn --batch-mode --quiet --non-recursive --file "$folder/pom.xml" "spotless:$1"
    done
}

if [[ ${1:-} == --fix ]]; then
    gofmt -w node/sdk sim/interop sim/bench/verifiers
    (cd node/sdk/java && mvn --batch-mode --quiet spotless:apply)
    spotless_programs apply
    exit
fi

unformatted=$(gofmt -l node/sdk sim/interop sim/bench/verifiers)
if [[ -n $unformatted ]]; then
    printf '%s\n' "lint-sdk: these files are not formatted; run \`make fix\`:" "$unformatted" >&2
    exit 1
fi
# The examples use other people's libraries, and are built by `make interop`.
for module in node/sdk/go node/sdk/go/grpcverify; do
    go -C "$module" mod tidy -diff
    go -C "$module" vet ./...
    go -C "$module" run "$STATICCHECK" ./...
done

spotless_programs check
cd node/sdk/java
mvn --batch-mode --quiet --activate-profiles lint spotless:check test-compile
