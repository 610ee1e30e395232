#!/usr/bin/env bash
# Checks the Python and TypeScript files that .config/unlinted.txt does not list: .ci/lint-scripts.sh [--fix]. With
# --fix, it formats them and repairs what the linters can. Missing tools are installed first.
# - Python: ruff's lints and format. Except in tests, also mypy, which requires annotations
# - TypeScript: oxlint, with the rules that need types
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

readonly UNLINTED=.config/unlinted.txt
# The files in the folders of sim/interop are trials, and so tests.
readonly TEST='(^|/)(tests/|(tests|conftest|test_[^/]*|[^/]*_test)\.py$)|^sim/interop/[^/]+/[^/]+\.py$'
readonly RUFF=(target/linters/bin/ruff --config .config/ruff.toml --quiet)
readonly MYPY=(target/linters/bin/mypy --config-file .config/mypy.ini --no-error-summary)
readonly OXLINT=(npm exec --prefix .ci/linters --no -- oxlint --config .config/oxlint.json --type-aware)

if [[ $* != '' && $* != --fix ]]; then
    echo "usage: .ci/lint-scripts.sh [--fix]" >&2
    exit 2
fi
status=0

declare -A is_unlinted=()
while read -r file; do
    [[ $file != '#'* ]] || continue
    is_unlinted[$file]=true
    if [[ ! -f $file ]]; then
        echo "lint-scripts: $UNLINTED lists $file, which does not exist: delete that line" >&2
        status=1
    fi
done <"$UNLINTED"

is_python_program() {
    local line=
    read -r -n 200 line <"$1" || true
    [[ $line == '#!'*python* ]]
}

python=() typescript=()
# The folders that have Python other than tests.
declare -A is_typed=()
mapfile -d '' files < <(git ls-files -z --cached --others --exclude-standard --deduplicate)
# A failure of Git must not look like a repository without new files.
wait $!
for file in "${files[@]}"; do
    [[ -f $file && -z ${is_unlinted[$file]:-} ]] || continue
    if [[ $file =~ \.([cm]?ts|tsx)$ ]]; then
        typescript+=("$file")
    elif [[ $file =~ \.pyi?$ ]] || is_python_program "$file"; then
        python+=("$file")
        [[ $file =~ $TEST ]] || is_typed[$(dirname "$file")]=true
    fi
done

# Programs import their neighbours, and names such as `service` exist in several folders. So each has its own run.
check_types() {
    local file sources=()
    for file in "${python[@]}"; do
        [[ $file =~ $TEST || $(dirname "$file") != "$1" ]] || sources+=("$file")
    done
    "${MYPY[@]}" "${sources[@]}"
}

.ci/install.sh script-linters

# Without files, the linters would read the whole repository.
if ((${#python[@]} > 0)); then
    if [[ $* == --fix ]]; then
        "${RUFF[@]}" check --fix-only "${python[@]}" || status=1
        "${RUFF[@]}" format "${python[@]}" || status=1
    else
        "${RUFF[@]}" check "${python[@]}" || status=1
        "${RUFF[@]}" format --check "${python[@]}" || status=1
        # mypy reads the types of the packages in .venv.
        ((${#is_typed[@]} == 0)) || .ci/install.sh python
        for folder in "${!is_typed[@]}"; do check_types "$folder" || status=1; done
    fi
fi
if ((${#typescript[@]} > 0)); then
    # oxlint reads the types of the packages in node_modules.
    .ci/install.sh javascript
    "${OXLINT[@]}" "$@" "${typescript[@]}" || status=1
fi
exit "$status"
