"""Checks that the book's table of programs names each trial, with the versions that it runs."""

import re

from component import TOP
from process import require

PAGE = "node/docs/reference/interoperability.md"


def versions_in(text: str) -> list[str]:
    """Returns the words that are versions or commits: `1.9.1` of `egctl 1.9.1`."""
    return [word for word in re.split("[ ,]+", text) if re.fullmatch(r"\d[\d.]*|[\da-f]{12}", word)]


def documented() -> dict[str, list[str]]:
    """Returns the versions of each trial's rows. A row has the program, its version, its trials and a note."""
    trials: dict[str, list[str]] = {}
    for row in (TOP / PAGE).read_text(encoding="utf-8").splitlines():
        if row.startswith("| "):
            _, _, version, names, *_ = row.split("|")
            for name in re.findall(r"`(\w+)`", names):
                trials.setdefault(name, []).extend(versions_in(version))
    return trials


def require_names(names: set[str]) -> None:
    listed = set(documented())
    require(names <= listed, f"{PAGE} has a row for each trial", f"none for {sorted(names - listed)}")
    require(listed <= names, f"each trial in {PAGE} has a file", f"none for {sorted(listed - names)}")


def require_versions(name: str, versions: dict[str, str]) -> str:
    """`versions` has the version of each program that has run. The page may leave out its end: 1.27 covers 1.27.5."""
    listed = documented()[name]
    require(versions, f"`{name}` tries a program")
    for title, text in versions.items():
        found = versions_in(text)
        is_listed = all(any(f"{version}.".startswith(f"{known}.") for known in listed) for version in found)
        require(found and is_listed, f"the rows of `{name}` in {PAGE} have {title} {text}", listed)
    return ", ".join(f"{title} {text}" for title, text in versions.items())
