#!/usr/bin/env bash
# Keeps the built dependencies of the profile `dev` for the next clone on this machine: .ci/dependencies.sh save|restore
# They are one archive in ~/.cache/exequatur, which can be deleted at any time. Cargo builds again what no longer fits.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

readonly FOLDER=${XDG_CACHE_HOME:-$HOME/.cache}/exequatur BUILD=${CARGO_TARGET_DIR:-target}/debug
archive=$FOLDER/dependencies-$(rustc --version --verbose | sha256sum | cut -c1-16).tar

case ${1:-} in
    restore)
        [[ -f $archive && ! -e $BUILD ]] || exit 0
        echo "dependencies: reusing $archive" >&2
        mkdir -p "$BUILD"
        tar --extract --file "$archive" --directory "$BUILD"
        ;;
    save)
        mkdir -p "$FOLDER"
        new=$(mktemp "$FOLDER/new.XXXXXXXX")
        trap 'rm -f -- "$new"' EXIT
        # Our packages stay out: Cargo judges them by the times of their files, which say nothing in another clone.
        # It compares the times of built files too, and only this format keeps their fractions of a second.
        tar --create --file "$new" --format posix --directory "$BUILD" --exclude 'build/exequatur*' build
        # Another compiler can use nothing of an earlier one.
        find "$FOLDER" -name 'dependencies-*.tar' ! -path "$archive" -delete
        mv "$new" "$archive"
        ;;
    *)
        echo "usage: $0 save|restore" >&2
        exit 2
        ;;
esac
