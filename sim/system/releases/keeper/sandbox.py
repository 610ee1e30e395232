"""A machine with its own network, files, clock, name and user.

A ledger stores the addresses of its nodes, and tokens and certificates expire. So a kept federation needs the same
ports and the same date in every run, whatever else the real machine does.
"""

import contextlib
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

PATIENCE_SECONDS = 120
# The sandbox's own file system. Its path is the same everywhere, so exported files can name it.
PLACE = Path("/dev/shm")
# The variable that shows that this process is in the sandbox.
INSIDE = "KEEPER_SANDBOX"
# The end of the first process ends all others, so none outlives a failure.
NAMESPACES = ["--map-root-user", "--net", "--mount", "--uts", "--ipc", "--pid", "--fork", "--kill-child"]
# Even root becomes a plain user, because PostgreSQL and `exequatur backup` refuse root.
SET_UP = f"""ip link set lo up && hostname machine && mount -t tmpfs -o mode=700 tmpfs {PLACE} &&
exec unshare --map-user=nobody --map-group=nogroup "$@"
"""

type Word = str | Path


class Machine:
    """Runs programs at the time of its clock, and keeps their logs."""

    def __init__(self, place: Path) -> None:
        self.place = place
        self.logs = place / "logs"
        self.logs.mkdir()
        self.offset = 0
        self.running: dict[str, subprocess.Popen[bytes]] = {}

    def now(self) -> int:
        return int(time.time()) + self.offset

    def set_clock(self, seconds: int) -> None:
        assert not self.running, "programs that run would keep the old time"
        self.offset = seconds - int(time.time())

    def environment(self, more: Mapping[str, str]) -> dict[str, str]:
        (library,) = Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1")
        return {
            "PATH": os.environ["PATH"],
            "LD_PRELOAD": str(library),
            "FAKETIME": f"{self.offset:+d}",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "NO_FAKE_STAT": "1",
            **more,
        }

    def attempt(self, *words: Word, cwd: Path, told: str = "", **more: str) -> subprocess.CompletedProcess[str]:
        """Runs a program to its end, with `told` as its input and `more` in its environment."""
        environment = self.environment(more)
        return subprocess.run(words, cwd=cwd, env=environment, input=told, capture_output=True, text=True, check=False)

    def run(self, *words: Word, cwd: Path, **more: str) -> str:
        ended = self.attempt(*words, cwd=cwd, **more)
        assert ended.returncode == 0, ended
        return ended.stdout

    def start(self, name: str, *words: Word, cwd: Path, **more: str) -> None:
        with (self.logs / name).open("a", encoding="utf-8") as log:
            self.running[name] = subprocess.Popen(
                words, cwd=cwd, env=self.environment(more), stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def stop(self, *names: str) -> list[int]:
        """Asks programs to end, and returns their exit codes."""
        processes = [self.running.pop(name) for name in names]
        for process in processes:
            process.terminate()
        return [process.wait(PATIENCE_SECONDS) for process in processes]

    def wait_for[T](self, what: str, attempt: Callable[[], T | None], seconds: int = PATIENCE_SECONDS) -> T:
        """Returns the first true result. It fails at once if a program has ended by itself."""
        deadline = time.monotonic() + seconds
        while not (result := attempt()):
            for name, process in self.running.items():
                assert process.poll() is None, f"{name} has ended with {process.returncode} before {what}"
            assert time.monotonic() < deadline, f"waited {seconds} s for {what}"
            time.sleep(0.2)
        return result


@contextlib.contextmanager
def enter() -> Iterator[Machine]:
    """Starts this program again in a sandbox, unless it is in one."""
    if INSIDE not in os.environ:
        # Nothing else of the caller's environment may count, such as a proxy.
        environment = {"PATH": f"{os.environ['PATH']}:/usr/sbin", INSIDE: "1"}
        command = ["unshare", *NAMESPACES, "sh", "-c", SET_UP, "sh", sys.executable, *sys.orig_argv[1:]]
        os.execvpe(command[0], command, environment)
    # The program refuses secrets that others can read.
    os.umask(0o077)
    machine = Machine(PLACE)
    try:
        yield machine
    except Exception:
        for log in sorted(machine.logs.iterdir()):
            lines = log.read_text(encoding="utf-8", errors="replace").splitlines()
            print(f"--- the end of the log of {log.name}", *lines[-30:], sep="\n", file=sys.stderr)
        raise
