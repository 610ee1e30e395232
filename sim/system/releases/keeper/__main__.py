"""Keeps a federation of each release, and opens it with later programs.

keeper keep PROGRAM DIRECTORY          makes a federation and uses it, and writes DIRECTORY/VERSION.tar.xz
keeper open PROGRAM ARCHIVE            starts PROGRAM on a copy, and checks that nothing was lost
keeper fail-over PROGRAM ARCHIVE       lets the stand-in serve, without ever starting the home region
keeper recover PROGRAM ARCHIVE         recovers two regions from their backups
keeper envoy PROGRAM ARCHIVE ENVOY     sends requests through the kept file of Envoy
"""

import sys
from collections.abc import Callable
from pathlib import Path

import checks
import history
import sandbox

ACTIONS: dict[tuple[str, int], Callable[..., None]] = {
    ("keep", 2): history.keep,
    ("open", 2): checks.open_whole,
    ("fail-over", 2): checks.fail_over,
    ("recover", 2): checks.recover,
    ("envoy", 3): checks.pass_envoy,
}

if __name__ == "__main__":
    paths = [Path(path).absolute() for path in sys.argv[2:]]
    action = ACTIONS.get(("".join(sys.argv[1:2]), len(paths)))
    if not action:
        sys.exit(__doc__)
    if hidden := [str(path) for path in paths if path.is_relative_to(sandbox.PLACE)]:
        sys.exit(f"the sandbox has its own {sandbox.PLACE}, and cannot see {', '.join(hidden)}: use another folder")
    with sandbox.enter() as machine:
        action(machine, *paths)
