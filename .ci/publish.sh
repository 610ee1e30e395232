#!/usr/bin/env bash
# Signs and publishes the files that `make release sdk` has written: .ci/publish.sh sign|push|announce
# - sign: signs SHA256SUMS, and so every file that it lists
# - push: pushes the image and the chart to REGISTRY, such as `registry.example/team`, and signs both. REGISTRY_USER and
#   REGISTRY_PASSWORD log in. Standard output has the name and the digest of each, as lines of `KEY=VALUE`
# - announce: creates the release of the tag on GitHub, with all files
#
# cosign signs without a key, under the identity of the workflow. COSIGN_OPTIONS can name a key instead.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

readonly PACKAGES=${PACKAGES:-target/packages}

fail() {
    printf '%s\n' "publish: $*" >&2
    exit 1
}

sign() {
    cosign sign-blob --yes "${cosign_options[@]}" --bundle "$PACKAGES/SHA256SUMS.sigstore.json" "$PACKAGES/SHA256SUMS"
}

push() {
    [[ -n ${REGISTRY:-} && -n ${REGISTRY_USER:-} && -n ${REGISTRY_PASSWORD:-} ]] ||
        fail 'REGISTRY, REGISTRY_USER or REGISTRY_PASSWORD is empty: set all three, as "Hosted CI" in CONTRIBUTING.md says'
    local image=$REGISTRY/exequatur chart=$REGISTRY/charts/exequatur image_digest chart_digest
    # All three programs read this file of credentials. It ends with the script.
    export DOCKER_CONFIG=$work REGISTRY_AUTH_FILE=$work/config.json HELM_REGISTRY_CONFIG=$work/config.json
    buildah login --username "$REGISTRY_USER" --password-stdin "${REGISTRY%%/*}" <<<"$REGISTRY_PASSWORD" >&2

    # The OCI format has no health check.
    buildah build --format docker --file node/packaging/Containerfile --tag "$image:$version" \
        ${BASE:+--build-arg "BASE=$BASE"} "$PACKAGES" >&2
    buildah push --digestfile "$work/digest" "$image:$version" >&2
    image_digest=$(<"$work/digest")

    helm push "$PACKAGES/exequatur-$version.tgz" "oci://${chart%/*}" 2>&1 | tee "$work/pushed" >&2
    chart_digest=$(sed -n 's/^Digest: //p' "$work/pushed")
    [[ $chart_digest == sha256:* ]] || fail 'Helm has printed no digest of the chart: see its output above'

    # A tag can be moved between the push and the signature, and a digest cannot.
    cosign sign --yes "${cosign_options[@]}" "$image@$image_digest" "$chart@$chart_digest" >&2
    printf '%s\n' "image=$image" "image-digest=$image_digest" "chart=$chart" "chart-digest=$chart_digest"
}

announce() {
    [[ -s $PACKAGES/SHA256SUMS.sigstore.json ]] || fail "$PACKAGES/SHA256SUMS has no signature: run \`make sign\` first"
    gh release create "v$version" --verify-tag --title "Exequatur $version" \
        --notes-file "$PACKAGES/exequatur-$version.md" "$PACKAGES"/*
}

[[ ${1:-} =~ ^(sign|push|announce)$ ]] || fail "found \`${1:-}\`, expected \`sign\`, \`push\` or \`announce\`"
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
git tag --points-at HEAD | grep --quiet --line-regexp --fixed-strings "v$version" ||
    fail "this commit lacks the tag v$version, which is the version in Cargo.toml: check out that tag"
[[ -e $PACKAGES/exequatur-$version.md ]] || fail "$PACKAGES has no release $version: run \`make release sdk\` first"
grep --quiet --fixed-strings " exequatur-sdk-$version.tgz" "$PACKAGES/SHA256SUMS" ||
    fail "$PACKAGES/SHA256SUMS does not list the SDK $version: run \`make sdk\` after \`make release\`"
(cd "$PACKAGES" && sha256sum --check --quiet SHA256SUMS) ||
    fail "the files in $PACKAGES differ from their checksums: run \`make release sdk\` again"

.ci/install.sh publish
PATH=$PWD/target/publish/bin:$PATH
read -ra cosign_options <<<"${COSIGN_OPTIONS:-}"
work=$(mktemp -d)
trap 'rm -rf -- "$work"' EXIT
"$1"
