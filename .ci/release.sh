#!/usr/bin/env bash
# Builds the release of this machine's architecture: .ci/release.sh [--program FILE] [DIRECTORY]
#
# DIRECTORY (target/packages) then contains a tarball, a Debian package, a Helm chart, a bill of materials (CycloneDX),
# the release notes, a tarball with `exequatur-dev`, one with the symbols of `exequatur`, and SHA256SUMS.
# These replace all files of an earlier release, also those of .ci/sdk.sh.
# The same sources give the same bytes, in any folder: each file has the time of the last commit, or SOURCE_DATE_EPOCH.
# `--program` packages a program that is already built, and the `exequatur-dev` beside it, for tests.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

readonly FILES=node/packaging BUILD=target/packages-build

say() { printf '%s\n' "release: $*" >&2; }

# Builds the programs without any path of this machine in them.
build() {
    local cargo_home=${CARGO_HOME:-$HOME/.cargo} sysroot rust=() c=() map package
    sysroot=$(rustc --print sysroot)
    for map in "$sysroot=rust" "$cargo_home=cargo" "$PWD=exequatur"; do
        rust+=("'--remap-path-prefix=$map'")
        c+=("-ffile-prefix-map=$map")
    done
    # These variables would replace the flags of .cargo/config.toml. Those of `--config` are added to them.
    unset RUSTFLAGS CARGO_ENCODED_RUSTFLAGS
    # The C compiler takes its clock from this variable, and cargo builds the C libraries again when it changes. With a
    # constant, a commit that changes no code gives the same programs, and needs no new build.
    local -x SOURCE_DATE_EPOCH=0
    # One package at a time, so that the node gets no feature that only `exequatur-dev` needs, such as `blocking` of reqwest.
    # The price is that every crate above such a library is compiled twice.
    for package in exequatur exequatur-dev; do
        CFLAGS="${c[*]}" CXXFLAGS="${c[*]}" cargo --config "build.rustflags=[$(IFS=,; printf %s "${rust[*]}")]" \
            build --locked --release --package "$package" --target-dir "$BUILD"
    done
}

# Writes the symbols of the program to a folder. They are a large part of its size, and only a backtrace or a profile needs them.
write_symbols() {
    mkdir -p "$1/usr/bin"
    objcopy --only-keep-debug "$program" "$1/usr/bin/exequatur.debug"
    chmod 0644 "$1/usr/bin/exequatur.debug"
}

# Writes the files to $stage as the Debian package installs them.
write_files() {
    local usr=$stage/usr shell documents=$stage/usr/share/doc/exequatur
    install -D -m 0755 "$program" "$usr/bin/exequatur"
    objcopy --strip-all --add-gnu-debuglink="$work/symbols/usr/bin/exequatur.debug" "$usr/bin/exequatur"
    install -D -m 0644 "$FILES/systemd/exequatur.service" "$usr/lib/systemd/system/exequatur.service"
    install -D -m 0644 "$FILES/systemd/sysusers.conf" "$usr/lib/sysusers.d/exequatur.conf"
    install -D -m 0644 "$FILES/systemd/tmpfiles.conf" "$usr/lib/tmpfiles.d/exequatur.conf"

    mkdir -p "$usr/share/man/man1" "$usr/share/bash-completion/completions" \
        "$usr/share/fish/vendor_completions.d" "$usr/share/zsh/vendor-completions" "$documents"
    "$program" help --man "$usr/share/man/man1"
    for shell in bash fish zsh; do "$program" help --completions "$shell" >"$stage/$shell"; done
    mv "$stage/bash" "$usr/share/bash-completion/completions/exequatur"
    mv "$stage/fish" "$usr/share/fish/vendor_completions.d/exequatur.fish"
    mv "$stage/zsh" "$usr/share/zsh/vendor-completions/_exequatur"

    cp "$FILES/debian/copyright" CHANGELOG.md LICENSE-* "$documents/"
    # The pages link to other files, so all of them keep their folders.
    cp -r --dereference --parents README.md node/docs "$FILES"/{aws,helm,Containerfile,vault-policy.hcl} \
        region-configs "$documents/"
    "$FILES/components.sh" licenses exequatur >"$documents/third-party-licenses"
    gzip -9n "$usr/share/man/man1"/* "$documents/third-party-licenses"

    find "$stage" -type d -exec chmod 0755 {} +
    find "$stage" -type f ! -perm 0755 -exec chmod 0644 {} +
}

# Writes the files of `exequatur-dev` to a folder. It has a mock issuer, so no package of the node contains it.
write_dev_files() {
    local documents=$1/usr/share/doc/exequatur-dev
    install -D -m 0755 --strip "$(dirname "$program")/exequatur-dev" "$1/usr/bin/exequatur-dev"
    install -D -m 0644 --target-directory "$documents" LICENSE-*
    "$FILES/components.sh" licenses exequatur-dev | gzip -9n >"$documents/third-party-licenses.gz"
}

# tarball FOLDER NAME. The folders of the tarball are those below a prefix such as /usr/local.
tarball() {
    local name=$2
    tar --create --directory "$1" --sort=name --format=gnu --mtime="@$SOURCE_DATE_EPOCH" \
        --owner=0 --group=0 --numeric-owner \
        --transform="s,^usr,$name,;s,zsh/vendor-completions,zsh/site-functions," usr |
        gzip -9n >"$directory/$name.tar.gz"
}

# Writes the chart in the format of `helm package`.
chart() {
    tar --create --directory "$stage/usr/share/doc/exequatur/$FILES" --sort=name --format=gnu \
        --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner --transform='s,^helm,exequatur,' helm |
        gzip -9n >"$directory/exequatur-$version.tgz"
}

# Prints the libraries of Debian that the program needs, as `Depends` lists them.
libraries() (
    mkdir "$work/debian"
    touch "$work/debian/control"
    cd "$work"
    # A compiler from outside of Debian puts its own libgcc_s first, which belongs to no package. A server has Debian's.
    dpkg-shlibdeps -O -l"/usr/lib/$(dpkg-architecture --query DEB_HOST_MULTIARCH)" "$stage/usr/bin/exequatur" |
        sed -n 's/^shlibs:Depends=//p'
)

debian_package() {
    local control=$stage/DEBIAN size depends
    depends=$(libraries)
    size=$(find "$stage/usr" -type f -printf '%s\n' | awk '{ bytes += $1 } END { print int(bytes / 1024) + 1 }')
    mkdir "$control"
    sed -e "s/@VERSION@/$version/" -e "s/@ARCHITECTURE@/$architecture/" -e "s/@SIZE@/$size/" \
        -e "s/@LIBRARIES@/$depends/" "$FILES/debian/control" >"$control/control"
    install -m 0755 "$FILES/debian/postinst" "$FILES/debian/prerm" "$FILES/debian/postrm" "$control/"
    (cd "$stage" && find usr -type f -print0 | sort -z | xargs -0 md5sum) >"$control/md5sums"
    chmod 0755 "$stage" "$control"
    chmod 0644 "$control/control" "$control/md5sums"
    dpkg-deb --root-owner-group -Zxz --threads-max=1 --build "$stage" "$directory" >/dev/null
}

# Prints the section of this version in CHANGELOG.md, or what is not released yet.
notes() {
    local section=$version
    if ! grep -qF "## [$version]" CHANGELOG.md; then
        say "CHANGELOG.md has no section [$version]: the notes are those of [Unreleased]"
        section=Unreleased
    fi
    printf '# Exequatur %s\n' "$version"
    awk -v heading="## [$section]" '/^## / { wanted = index($0, heading) == 1; next } wanted' CHANGELOG.md
}

.ci/install.sh release
program=
if [[ ${1:-} == --program ]]; then
    program=$(realpath "$2")
    shift 2
fi
mkdir -p "${1:-target/packages}"
directory=$(realpath "${1:-target/packages}")
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}
export LC_ALL=C TZ=UTC
umask 022

if [[ -z $program ]]; then
    build
    program=$PWD/$BUILD/release/exequatur
fi
version=$("$program" --version)
version=${version#exequatur }
architecture=$(dpkg --print-architecture)
suffix=$version-linux-$(uname -m)

work=$(mktemp -d)
trap 'rm -rf -- "$work"' EXIT
stage=$work/stage
mkdir "$stage"
rm -f -- "$directory"/exequatur[-_]* "$directory/SHA256SUMS"

write_symbols "$work/symbols"
tarball "$work/symbols" "exequatur-symbols-$suffix"
write_files
tarball "$stage" "exequatur-$suffix"
write_dev_files "$work/dev"
tarball "$work/dev" "exequatur-dev-$suffix"
chart
debian_package
"$FILES/components.sh" bom exequatur >"$directory/exequatur-$version.cdx.json"
notes >"$directory/exequatur-$version.md"
(cd "$directory" && sha256sum exequatur[-_]* >SHA256SUMS)
say "these files are in $directory:"
(cd "$directory" && ls -l)
