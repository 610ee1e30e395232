#!/usr/bin/env python3
"""Keeps the copies of the version equal to the one in Cargo.toml.

    .ci/version.py            fails if a copy differs
    .ci/version.py VERSION    writes VERSION into Cargo.toml and into every copy

Maven, npm, Go and Helm each read a version from their own manifest, and the pages show commands that can be copied as
they are. So the copies cannot be avoided, but none is edited by hand. The check also covers the minimum version of Rust.
"""

import re
import sys
from pathlib import Path

TOP = Path(__file__).resolve().parent.parent
NUMBER = r"\d+\.\d+\.\d+"

SOURCE = ("Cargo.toml", r'^version = "{}"$')
# Files, and the text around each copy.
MANIFESTS = [
    SOURCE,
    ("Cargo.lock", r'^name = "exequatur[\w-]*"\nversion = "{}"$'),
    ("sim/fuzz/Cargo.lock", r'^name = "exequatur[\w-]*"\nversion = "{}"$'),
    ("sim/fuzz/Cargo.toml", r'^version = "{}"$'),
    ("node/docs/openapi.yaml", r"^  version: {}$"),
    ("node/docs/reference/kubernetes.md", r"name: exequatur\n +version: {}$"),
    ("sim/interop/platforms/helm.py", r"name: exequatur, version: {},"),
    ("node/packaging/Containerfile", r"exequatur:{}"),
    ("node/packaging/helm/Chart.yaml", r"^(?:version|appVersion): {}$"),
    ("node/sdk/**/go.mod", r"exequatur\.example/sdk\S* v{}$"),
    ("node/sdk/**/pom.xml", r"<artifactId>exequatur-parent</artifactId>\s*<version>{}<"),
    ("node/sdk/examples/*/pom.xml", r"<exequatur\.version>{}<"),
    ("node/sdk/java/README.md", r"<artifactId>exequatur[\w-]*</artifactId>\s*<version>{}<"),
    ("node/sdk/python/pyproject.toml", r'^version += "{}"$'),
    ("node/sdk/typescript/package*.json", r'"name": "exequatur-sdk",\s*"version": "{}"'),
]
# In the pages, a version is a copy only as part of the name of a file, an image or a module. Elsewhere it says which
# release behaves in some way, and must stay.
PAGES = [(pages, r"\bexequatur(?:[a-z_-]*[_:-]|\.example/\S*@v){}") for pages in ["node/docs/*/*.md", "node/sdk/*/*.md"]]

RUST_SOURCE = ("Cargo.toml", r'^rust-version = "{}"$')
RUST = [
    ("sim/fuzz/Cargo.toml", r'^rust-version = "{}"$'),
    ("README.md", r"Rust {} or later"),
    (".github/workflows/*.yml", r"image: rust:{}-"),
]


def find(files, around, number=NUMBER):
    """Returns each file that has the pattern, with the matches. Their first group is the version."""
    pattern = re.compile(around.replace("{}", f"({number})"), re.MULTILINE)
    paths = [path for path in sorted(TOP.glob(files)) if "node_modules" not in path.parts]
    found = {path: matches for path in paths if (matches := list(pattern.finditer(path.read_text())))}
    if not found:
        sys.exit(f"version: `{files}` has no text like `{around}`: restore it, or change the list in .ci/version.py")
    return found


def read(source, number=NUMBER):
    (matches,) = find(*source, number).values()
    return matches[0][1]


def next_patch(version):
    """Returns the version to which the pages update in their examples."""
    series, patch = version.rsplit(".", 1)
    return f"{series}.{int(patch) + 1}"


def differences(places, expected, remedy, number=NUMBER):
    for place in places:
        for path, matches in find(*place, number).items():
            for match in matches:
                if match[1] not in expected:
                    line = match.string.count("\n", 0, match.start(1)) + 1
                    yield f"{path.relative_to(TOP)}:{line}: found {match[1]}, but Cargo.toml has {expected[0]}: {remedy}"


def check():
    version = read(SOURCE)
    remedy = f"run `make version VERSION={version}`"
    rust_number = r"\d+\.\d+"
    faults = [
        *differences(MANIFESTS, [version], remedy),
        *differences(PAGES, [version, next_patch(version)], remedy),
        *differences(RUST, [read(RUST_SOURCE, rust_number)], "name the same version of Rust", rust_number),
    ]
    if faults:
        sys.exit("\n".join(faults))


def write(version):
    if not re.fullmatch(NUMBER, version):
        sys.exit(f"version: found `{version}`, expected three numbers: run, for example, `make version VERSION=1.2.3`")
    update = next_patch(read(SOURCE))
    for place in MANIFESTS + PAGES:
        for path, matches in find(*place).items():
            text = path.read_text()
            for match in reversed(matches):
                new = next_patch(version) if place in PAGES and match[1] == update else version
                text = text[: match.start(1)] + new + text[match.end(1) :]
            path.write_text(text)


if __name__ == "__main__":
    if len(sys.argv) > 1:
        write(sys.argv[1])
    check()
