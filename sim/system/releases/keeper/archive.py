"""Packs a stopped federation, and unpacks it for another program."""

import json
import tarfile
from pathlib import Path

from federation import Federation
from region import Json
from sandbox import Machine

# The later program starts a little after the time at which the federation was stopped.
LATER_SECONDS = 30


def pack(federation: Federation, facts: Json, archive: Path) -> None:
    """`facts` are what the clients and operators know, and what later programs must confirm."""
    federation.postgres.dump(federation.home.directory / "region.sql")
    facts |= {"time": federation.machine.now()}
    (federation.root / "facts.json").write_text(json.dumps(facts, indent=2), encoding="utf-8")
    # The mode `x` replaces no archive.
    with tarfile.open(archive, "x:xz") as packed:
        for path in sorted(federation.root.iterdir()):
            packed.add(path, path.name)


def unpack(machine: Machine, program: Path, archive: Path) -> tuple[Federation, Json]:
    """Returns the federation with its facts. Only PostgreSQL runs."""
    root = machine.place / "opened"
    with tarfile.open(archive) as packed:
        packed.extractall(root, filter="tar")
    facts = json.loads((root / "facts.json").read_text(encoding="utf-8"))
    machine.set_clock(facts["time"] + LATER_SECONDS)
    federation = Federation(machine, program, root)
    federation.postgres.start()
    federation.postgres.restore(federation.home.directory / "region.sql")
    return federation, facts
