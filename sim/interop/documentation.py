"""The tables of results in node/docs/reference/interoperability.md."""

import pathlib

PAGE = pathlib.Path(__file__).resolve().parents[2] / "node/docs/reference/interoperability.md"
# The folder of the components, and the heading of their table.
KINDS = {
    "providers": "Identity providers",
    "proxies": "Egress proxies",
    "clients": "Clients",
    "services": "Services and gateways",
    "revocations": "After a key is revoked",
    "failovers": "Verifiers in a failover",
    "stores": "Stores for archives",
    "hsms": "HSMs",
    "aws": "AWS KMS and credentials",
    "platforms": "Platforms",
}
HEAD = "| software | version | what was tried | result |\n|---|---|---|---|\n"


class Table:
    """The table of one kind of software. A row has the four texts of `HEAD`."""

    def __init__(self, kind):
        text = PAGE.read_text(encoding="utf-8")
        before, after = text.split(f"\n## {KINDS[kind]}\n", 1)
        above, rest = after.split(HEAD, 1)
        table, below = rest.split("\n\n", 1) if not rest.startswith("\n") else ("", rest[1:])
        self.before = f"{before}\n## {KINDS[kind]}\n{above}{HEAD}"
        self.below = f"\n{below}"
        self.rows = [tuple(line.strip("| ").split(" | ")) for line in table.splitlines()]

    def of(self, titles):
        return [row for row in self.rows if row[0] in titles]

    def write(self, rows):
        lines = [f"| {' | '.join(row)} |\n" for row in rows]
        PAGE.write_text(self.before + "".join(lines) + self.below, encoding="utf-8")
