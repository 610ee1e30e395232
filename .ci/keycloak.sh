#!/usr/bin/env bash
# Installs Keycloak as FOLDER/keycloak, and a Java that can run it as FOLDER/java, unless they are there. Needs Maven,
# and micromamba if the machine has no Java 21 or later.
#
#     .ci/keycloak.sh FOLDER
#     JAVA_HOME=FOLDER/java FOLDER/keycloak/bin/kc.sh start-dev
set -euo pipefail

readonly VERSION=26.7.3 SHA256=77657f30b7e90d70f727712ce1c967f430fd6a5e9f458d32d8c6df0635345f47
readonly JAVA_MIN=21

fail() {
    echo "keycloak: $*" >&2
    exit 1
}

runs_keycloak() {
    [[ $("$1/bin/java" -version 2>&1) =~ version\ \"([0-9]+) ]] && ((BASH_REMATCH[1] >= JAVA_MIN))
}

install_java() {
    local home
    rm -rf "$folder/java" "$folder/conda"
    for home in ${JAVA_HOME:+"$JAVA_HOME"} /usr/lib/jvm/*; do
        if runs_keycloak "$home"; then
            ln -s "$(realpath "$home")" "$folder/java"
            return
        fi
    done
    command -v micromamba >/dev/null ||
        fail "found no Java $JAVA_MIN or later: set JAVA_HOME, or put micromamba on PATH to get conda-forge's"
    micromamba create --yes --quiet --override-channels --channel conda-forge --prefix "$folder/conda" \
        "openjdk=$JAVA_MIN" >/dev/null
    ln -s conda/lib/jvm "$folder/java"
}

install_keycloak() {
    local download=$folder/download
    local archive=$download/keycloak-quarkus-dist-$VERSION.tar.gz
    command -v mvn >/dev/null || fail "Keycloak comes from Maven Central, and mvn is missing: install Maven"
    echo "keycloak: installing $VERSION in $folder" >&2
    rm -rf "$download" "$folder/keycloak"
    mkdir "$download"
    (cd "$download" && JAVA_HOME=$folder/java mvn --batch-mode --quiet \
        org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy \
        "-Dartifact=org.keycloak:keycloak-quarkus-dist:$VERSION:tar.gz" "-DoutputDirectory=$download" >&2)
    sha256sum --check --status <<<"$SHA256  $archive" || fail "$archive does not have the SHA-256 $SHA256"
    # The folder gets its name last, so that an interrupted run does not look complete.
    tar --extract --no-same-owner --file "$archive" --directory "$download"
    mv "$download/keycloak-$VERSION" "$folder/keycloak"
    rm -rf "$download"
}

(($# == 1)) || fail "usage: .ci/keycloak.sh FOLDER"
mkdir -p "$1"
folder=$(realpath "$1")
runs_keycloak "$folder/java" || install_java
grep -qsFw "$VERSION" "$folder/keycloak/version.txt" || install_keycloak
