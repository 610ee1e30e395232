#!/usr/bin/env bash
# Builds node/docs as a book in target/book, and checks each link in it.
#
# Links to the other files of the repository begin with BOOK_REPOSITORY, such as https://host.example/team/exequatur/blob/main.
# By default they lead to this checkout. BOOK_PATH is the book's path on its web server, which its page for errors needs.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

readonly SOURCE=$PWD/target/book-source BOOK=$PWD/target/book

.ci/install.sh book
PATH=$PWD/target/book-tools/bin:$PWD/.ci:$PATH
export BOOK_REPOSITORY=${BOOK_REPOSITORY:-$(python3 -c 'import pathlib; print(pathlib.Path.cwd().as_uri())')}
export MDBOOK_OUTPUT__HTML__SITE_URL=${BOOK_PATH:-/}

# mdBook takes scripts only from the folder of the pages, and Mermaid's does not belong in the repository.
rm -rf -- "$SOURCE" "$BOOK"
cp -r --dereference node/docs "$SOURCE"
RUST_LOG=warn mdbook-mermaid install "$SOURCE"
# That command also adds its own start script, which throws an error with the theme menu of mdBook 0.5.
cp node/docs/book.toml "$SOURCE"
# mdBook only warns of a fault such as a placeholder that it takes for an HTML tag, and drops that text.
MDBOOK_LOG=warn mdbook build --dest-dir "$BOOK" "$SOURCE" 2>&1 | tee "$SOURCE/warnings" >&2
if grep --quiet --invert-match 'search index is very large\|was built against version' "$SOURCE/warnings"; then
    echo "book: expected no warning of mdBook: correct the pages that it names above" >&2
    exit 1
fi

# `make check` has the same test for the links as GitHub shows them. Addresses on other hosts are not fetched.
lychee --offline --no-progress --include-fragments --root-dir "$BOOK" --exclude-path '404\.html$' "$BOOK/**/*.html"
echo "book: open $BOOK/index.html"
