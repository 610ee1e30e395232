#!/usr/bin/env python3
"""A preprocessor of mdBook that makes the links of the pages work in the book as they do in the repository.

- mdBook writes a README.md as index.html, but does not change the links to it.
- A link that leaves node/docs, such as one to a test or an example, gets the prefix $BOOK_REPOSITORY.

The protocol is in mdBook's guide, under "Preprocessors": JSON on standard input and output.
"""

import json
import os
import posixpath
import re
import sys

DOCS = "node/docs"
# Code comes first, so that the text of a link within it stays as it is.
CODE_OR_LINK = re.compile(
    r"^ *```.*?^ *```|`[^`\n]*`|(?P<start>\]\(|^\[[^\]\n]+\]: )(?P<path>[^\s)#:]+)(?=[\s)#])", re.MULTILINE | re.DOTALL
)


def address(page, path):
    """Returns the address in the book of a relative link on a page."""
    target = posixpath.normpath(posixpath.join(DOCS, posixpath.dirname(page), path))
    # The book has no page for a folder, and a browser would download most other files instead of showing them.
    if not (target.startswith(f"{DOCS}/") and target.endswith((".md", ".png"))):
        return f"{os.environ['BOOK_REPOSITORY']}/{target}"
    return re.sub(r"README\.md$", "index.md", path)


def rewrite(items):
    for chapter in (item["Chapter"] for item in items if "Chapter" in item):
        page = chapter["source_path"]
        chapter["content"] = CODE_OR_LINK.sub(
            lambda found, page=page: found["start"] + address(page, found["path"]) if found["path"] else found[0],
            chapter["content"],
        )
        rewrite(chapter["sub_items"])


# With arguments, mdBook asks whether this program supports a renderer. It supports all.
if len(sys.argv) == 1:
    _, book = json.load(sys.stdin)
    rewrite(book["items"])
    json.dump(book, sys.stdout)
