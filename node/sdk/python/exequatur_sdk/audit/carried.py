"""The paragraph "Keys" of the section "Archives": the keys that an archive carries.

A writer of the archive can change them too, so they prove nothing until a witness confirms them.
"""

import base64
import json
import re
from collections.abc import Sequence
from hashlib import sha256

from .files import FILE_BYTES_MAX, Bundle
from .keys import failover_windows
from .records import is_number

_LIST = re.compile(r"([^/]*)/keys/(0|[1-9][0-9]{0,19})-.*\.json")


def _names(content: bytes) -> tuple[set[str], set[str]]:
    """Returns the usable and the revoked keys of a list, as `REGION log LOG KEY` or `REGION witness KEY`."""
    members = {"former_witnesses": [], "revoked": []} | json.loads(content.decode())

    def names(member: str) -> set[str]:
        roles = ((row, "witness" if row.get("log") is None else "log " + row["log"]) for row in members[member])
        return {" ".join((row["region"], role, row["key"])) for row, role in roles}

    return names("keys") | names("former_witnesses"), names("revoked")


class KeyNames:
    """Lists of keys, each a name and its content, by the text of their rows."""

    def __init__(self, lists: Sequence[tuple[str, bytes]]):
        self.lists: list[tuple[str, bytes]] = []
        self.malformed: list[str] = []
        self.usable: set[str] = set()
        self.revoked: set[str] = set()
        for name, content in lists:
            try:
                usable, revoked = _names(content)
                failover_windows([(name, content)])
            except (AttributeError, KeyError, RecursionError, TypeError, ValueError):
                self.malformed.append(name)
                continue
            self.lists.append((name, content))
            self.usable |= usable
            self.revoked |= revoked
        self.usable -= self.revoked

    @staticmethod
    def carried_by(bundle: Bundle) -> "KeyNames":
        """Reads the lists of each region's latest day."""
        matches = [match for match in map(_LIST.fullmatch, sorted(bundle.files)) if match and is_number(int(match[2]))]
        latest = dict(sorted((match[1], int(match[2])) for match in matches))
        paths = [match[0] for match in matches if int(match[2]) == latest[match[1]]]
        # These files decide nothing, so one that is too long is malformed and does not refuse the bundle.
        return KeyNames([(path, bundle.read(path) if bundle.size(path) <= FILE_BYTES_MAX else b"") for path in paths])

    def with_fingerprints(self) -> list[str]:
        def fingerprint(name: str) -> str:
            return base64.urlsafe_b64encode(sha256(name.rpartition(" ")[2].encode()).digest()).decode().rstrip("=")

        return [f"{name} (SHA-256 {fingerprint(name)})" for name in sorted(self.usable)]

    def differences(self, trusted: "KeyNames") -> list[str]:
        """Returns a sentence for each difference from the auditor's lists. There is none without a carried list."""
        found = [f"`{path}` is no list of keys" for path in self.malformed]
        if not self.lists:
            return found
        for name in sorted(self.usable - trusted.usable):
            reason = "your keys name it as revoked" if name in trusted.revoked else "only the archive has it"
            found.append(f"{reason}, so it verifies nothing: {name}")
        for name in sorted(trusted.usable - self.usable):
            is_revoked = name in self.revoked
            reason = (
                "only the archive names it as revoked, so get newer keys" if is_revoked else "only your keys have it"
            )
            found.append(f"{reason}: {name}")
        return found
