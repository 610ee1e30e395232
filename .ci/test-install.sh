#!/usr/bin/env bash
# Installs the program by each `cargo install` of the pages, and follows the tutorial with it:
# .ci/test-install.sh [--program FILE]. Needs root.
#
# It builds the last commit, from a clone that is deleted before a program runs. `--program` builds nothing, and follows the
# tutorial with a program that exists.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

readonly PAGE=node/docs/operate/install.md CLONE=exequatur-test-install
readonly BUILD=(--profile demo --target-dir "$PWD/target/install")

say() { printf '%s\n' "test-install: $*" >&2; }

fail() {
    say "$@"
    exit 1
}

# Prints the one line of a page that installs with this option: command_in PAGE OPTION
command_in() {
    local pattern="^cargo install .*$2 "
    [[ $(grep --count "$pattern" "$1") == 1 ]] ||
        fail "$1 must have exactly one line with \`cargo install\` and \`$2\`: restore it, or change this script"
    grep "$pattern" "$1"
}

# Installs into a new root: install_in FOLDER ROOT COMMAND
install_in() (
    local words
    read -ra words <<<"$3"
    say "$3"
    # Cargo takes the files of a Git source for unchanged, so it would install the program of the build before.
    (cd "$work/$CLONE" && cargo clean --quiet --locked --workspace "${BUILD[@]}")
    cd "$1"
    # `--git` ignores .cargo/config.toml, and libraries with other flags are compiled again. So both builds go without that
    # file's flags, and share the libraries. Every other build of the repository has them.
    CARGO_ENCODED_RUSTFLAGS='' "${words[@]/#URL/file://$work/$CLONE}" "${BUILD[@]}" --root "$2" --color never 2>&1 |
        tee "$2.log"
    grep --quiet '^ *Compiling exequatur v' "$2.log" || fail "Cargo has not compiled the program: delete ${BUILD[-1]}"
    [[ $(ls "$2/bin") == exequatur ]] || fail "found these programs, expected only \`exequatur\`: $(ls -m "$2/bin")"
)

# `--git` builds from a copy in Cargo's own folder.
delete_sources() { rm -rf -- "${work:?}/$CLONE" "${CARGO_HOME:-$HOME/.cargo}"/git/{db,checkouts}/"$CLONE"-*; }

follow_tutorial() {
    say "the tutorial with $1"
    .venv/bin/python sim/interop --program "$1" tutorial
}

from_path=$(command_in "$PAGE" --path)
from_git=$(command_in "$PAGE" --git)
[[ $(command_in README.md --path) == "$from_path" ]] || fail "README.md must have \`$from_path\`, as $PAGE does"
[[ $(command_in node/docs/start/tutorial.md --path) == "$from_path --profile demo" ]] ||
    fail "the tutorial must have \`$from_path --profile demo\`, which this script runs"
((EUID == 0)) || fail 'only root can make the sandbox of the tutorial: run this as root'
.ci/install.sh compiler python

if [[ $# -eq 2 && $1 == --program ]]; then
    follow_tutorial "$(realpath "$2")"
elif [[ $# -eq 0 ]]; then
    work=$(mktemp -d)
    trap 'delete_sources; rm -rf -- "$work"' EXIT
    git clone --quiet . "$work/$CLONE"
    install_in "$work/$CLONE" "$work/path" "$from_path"
    install_in "$work" "$work/git" "$from_git"
    delete_sources
    follow_tutorial "$work/path/bin/exequatur"
    if cmp --silent "$work"/{path,git}/bin/exequatur; then
        say 'the second program has the same bytes'
    else
        follow_tutorial "$work/git/bin/exequatur"
    fi
else
    fail 'usage: .ci/test-install.sh [--program FILE]'
fi
say 'passed'
