"""Runs the steps of the gate, and keeps each result in a journal, so that a later run continues."""

import collections
import contextlib
import dataclasses
import datetime
import fcntl
import json
import os
import pathlib
import re
import shutil
import signal
import subprocess
import time
from collections.abc import Callable

# Every process of a step inherits this variable. It finds those that outlive their step or a killed run.
MARK = "EXEQUATUR_VERIFY_RUN"
# These would change what a step runs. make passes its command line on in the first three. With EXEQUATUR_PROGRAMS,
# for example, the long tests would run the programs of another commit.
FOREIGN = re.compile(
    "MAKEFLAGS|MFLAGS|MAKEOVERRIDES|MAKELEVEL|GNUMAKEFLAGS|ARGS|BASE|NAME|WORLD|SEEDS|DURATION|JOURNAL|HSMS"
    "|(EXEQUATUR|NEXTEST|PROPTEST)_.*|FAILPOINTS"
    "|(CARGO_ENCODED_)?RUSTFLAGS|CARGO_(TARGET_DIR|BUILD_(TARGET|TARGET_DIR|RUSTFLAGS)|PROFILE_(RELEASE|SIM)_.*)"
)
# Only a step that hangs takes this long.
STEP_SECONDS_MAX = 3 * 3600
# The time in which a process may remove its servers and files after SIGTERM.
GRACE_SECONDS = 20
POLL_SECONDS = 0.05
# A test's last line in nextest's output. The output of a failed test is indented too, but has no such counter.
TEST_LINE = re.compile(r" *(?P<status>[A-Z][A-Z +-]*?) \[ *(?P<seconds>[\d.]+)s\] \( *\d+/\d+\) (?P<test>\S+ \S+)")
# Linux limits one argument to 128 KiB.
FILTER_BYTES_MAX = 100_000


class Refusal(Exception):
    """The gate cannot run. The message says why."""


class Failure(Exception):
    """A step's output does not show that it has passed. The message goes into the report."""


@dataclasses.dataclass(frozen=True)
class Step:
    """One command, whose result is kept."""

    name: str
    # `{work}` stands for a folder that is empty when the command starts.
    command: list[str]
    # Gets the standard output and that folder, and returns the figures or raises `Failure`.
    read: Callable[[str, pathlib.Path], dict] = lambda output, work: {}
    # Gets the figures, and returns what is wrong with them, or nothing.
    judge: Callable[[dict], str | None] = lambda figures: None
    # Gets the figures, and returns the steps that this step has listed. Their names begin with its name and a slash.
    members: Callable[[dict], list["Step"]] = lambda figures: []
    # The command runs nextest and accepts its arguments, so the result of each test is kept.
    is_nextest: bool = False


def git(top, *arguments):
    # Bytes, because text mode would hide a change of line endings.
    done = subprocess.run(["git", "-C", top, *arguments], capture_output=True, check=False)
    if done.returncode != 0:
        raise Refusal(f"`git {' '.join(arguments)}` failed: {done.stderr.decode().strip()}")
    return done.stdout.decode()


def head(top):
    return git(top, "rev-parse", "HEAD").strip()


def require_clean(top):
    if changes := git(top, "status", "--porcelain", "--untracked-files=normal"):
        raise Refusal(f"results belong to a commit, but these files differ from it. Commit or restore them:\n{changes}")


def now():
    return datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


class Journal:
    """What has happened on one commit: a line of JSON for each event."""

    def __init__(self, top, commit):
        self.commit = commit
        self.folder = top / "target/verify" / commit
        self.path = self.folder / "journal.jsonl"
        self.events = []
        for line in self.path.read_text().splitlines() if self.path.exists() else []:
            # A line is incomplete if the machine has stopped during its write. What it recorded then runs again.
            with contextlib.suppress(json.JSONDecodeError):
                self.events.append(json.loads(line))

    def add(self, event, step, **fields):
        # The time also tells an event from a like one of another machine.
        entry = {"event": event, "step": step, "at": now(), **fields}
        self.folder.mkdir(parents=True, exist_ok=True)
        with self.path.open("a") as file:
            # The line break comes first, so that it ends an incomplete line.
            file.write("\n" + json.dumps(entry))
        self.events.append(entry)

    def export(self):
        """Returns what another machine needs to continue: all events but the passed tests of a finished step."""
        finished = {entry["step"] for entry in self.events if entry["event"] == "end" and entry["result"] == "pass"}
        return [entry for entry in self.events if not (entry.get("passed") and entry["step"] in finished)]

    def merge(self, events):
        """Adds the events of another machine that this journal lacks, so a second merge counts no attempt twice."""
        known = collections.Counter(map(json.dumps, self.events))
        for entry in events:
            if known[line := json.dumps(entry)]:
                known[line] -= 1
            else:
                self.add(**entry)

    def of(self, event, step):
        return [entry for entry in self.events if entry["event"] == event and entry["step"] == step]

    def tests(self, step):
        """Returns the last event of each test of a step."""
        last = {}
        for entry in self.events:
            if entry["step"] == step and entry["event"] == "test":
                last[entry["test"]] = entry
            elif entry["step"] == step and entry["event"] == "void":
                last.clear()
        return last

    def count_passed(self, step):
        return sum(entry["passed"] for entry in self.tests(step).values())

    def result(self, step):
        """Returns the step's entry in the report. An attempt is a run that has ended with a result."""
        # A pass counts also if the failure of another machine was merged after it.
        ends = sorted(self.of("end", step.name), key=lambda end: end["result"] == "pass")
        starts = len(self.of("start", step.name))
        result = {"name": step.name, "result": "not run", "attempts": len(ends), "interruptions": starts - len(ends)}
        if ends:
            result |= {key: ends[-1][key] for key in ("result", "at", "figures")}
            result["failures"] = [end["reason"] for end in ends if end["result"] == "fail"]
            # The parts of a suite add up. Any other step starts again from its beginning.
            parts = ends + self.of("interrupted", step.name) if step.is_nextest else ends[-1:]
            result["seconds"] = round(sum(part["seconds"] for part in parts))
        if step.is_nextest:
            failed = collections.Counter(entry["test"] for entry in self.of("test", step.name) if not entry["passed"])
            if result["result"] == "pass":
                # If it has passed on another machine, this journal has only the failures of its tests.
                tests = {"passed": ends[-1]["tests_passed"], "failed": []}
            else:
                still_failing = sorted(test for test, entry in self.tests(step.name).items() if not entry["passed"])
                tests = {"passed": self.count_passed(step.name), "failed": still_failing}
            result["tests"] = tests | {"failures": dict(sorted(failed.items()))}
        return result

    def expand(self, steps):
        """Yields each step, and then its members if it has passed by that time."""
        for step in steps:
            yield step
            result = self.result(step)
            if result["result"] == "pass":
                yield from step.members(result["figures"])


def without_passed(tests):
    """Returns nextest's arguments that leave out the tests that have passed.

    If their names are too many for one argument, the fastest tests run again.
    """
    binaries = collections.defaultdict(list)
    size = 0
    for entry in sorted(tests.values(), key=lambda entry: -entry["seconds"]):
        binary, name = entry["test"].split()
        size += len(entry["test"])
        if entry["passed"] and size <= FILTER_BYTES_MAX:
            binaries[binary].append(re.escape(name))
    if not binaries:
        return []
    passed = " | ".join(f"(binary_id(={binary}) & test(/^({'|'.join(names)})$/))" for binary, names in binaries.items())
    # No test is left if a run was interrupted after the last one.
    return ["--no-tests=pass", "-E", f"not ({passed})"]


def marked_processes(mark):
    entry = f"{MARK}={mark}".encode()
    found = []
    for path in pathlib.Path("/proc").glob("[0-9]*/environ"):
        with contextlib.suppress(OSError):
            if entry in path.read_bytes().split(b"\0"):
                found.append(int(path.parent.name))
    return found


def end_processes(mark):
    """Ends what steps of this checkout have left behind, which would hold ports and take cores from the next step."""
    for number in (signal.SIGTERM, signal.SIGKILL):
        for process in marked_processes(mark):
            with contextlib.suppress(ProcessLookupError):
                os.kill(process, number)
        deadline = time.monotonic() + GRACE_SECONDS
        while marked_processes(mark) and time.monotonic() < deadline:
            time.sleep(POLL_SECONDS)


class Runner:
    """Runs steps on the commit that is checked out."""

    def __init__(self, top, journal, machine):
        self.top = top
        self.journal = journal
        self.machine = machine
        self.mark = str(journal.folder.parent)

    def run(self, steps, is_selected, minutes):
        """Runs the selected steps that have not passed, and starts none after `minutes`."""
        deadline = time.monotonic() + minutes * 60
        self.journal.folder.mkdir(parents=True, exist_ok=True)
        with (self.journal.folder.parent / "lock").open("w") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise Refusal("`make verify` already runs in this checkout: see ARGS=--status") from None
            end_processes(self.mark)
            tried = set()
            # Failed steps come last. Otherwise one that always fails would use up the beginning of every run.
            for wanted in (["not run"], ["not run", "fail"]):
                for step in self.journal.expand(steps):
                    is_open = step.name not in tried and self.journal.result(step)["result"] in wanted
                    if is_open and is_selected(step.name) and time.monotonic() < deadline:
                        tried.add(step.name)
                        self.attempt(step)

    def require_commit(self):
        require_clean(self.top)
        if (commit := head(self.top)) != self.journal.commit:
            raise Refusal(f"HEAD has moved from {self.journal.commit} to {commit}: run `make verify` again")

    def attempt(self, step):
        self.require_commit()
        work = self.journal.folder / step.name / str(len(self.journal.of("start", step.name)) + 1)
        shutil.rmtree(work, ignore_errors=True)
        work.mkdir(parents=True)
        print(f"{now()} {step.name}: its output is in {work.relative_to(self.top)}", flush=True)
        self.journal.add("start", step.name, machine=self.machine)
        began = time.monotonic()
        try:
            reason = self.execute(step, work)
        except KeyboardInterrupt:
            self.journal.add("interrupted", step.name, seconds=time.monotonic() - began)
            # The next run would keep the tests that have passed, and cannot see a change that was undone by then.
            try:
                self.require_commit()
            except Refusal:
                self.journal.add("void", step.name)
            raise
        finally:
            seconds = time.monotonic() - began
            end_processes(self.mark)

        figures = {}
        try:
            # A failed command may have figures too, which help to understand its failure.
            figures = step.read((work / "stdout").read_text(errors="replace"), work)
            reason = reason or step.judge(figures)
        except Failure as failure:
            reason = reason or str(failure)
        except (OSError, ValueError, LookupError, TypeError) as error:
            print(f"{step.name}: {error!r}", flush=True)
            reason = reason or "its output has another form than expected"
        if step.is_nextest:
            reason = reason or self.judge_tests(step)
        try:
            self.require_commit()
        except Refusal:
            # The step may have seen other files than those of the commit, and so may each of its tests.
            self.journal.add("void", step.name)
            reason = "the checkout changed while it ran"
            raise
        finally:
            result = "fail" if reason else "pass"
            outcome = {"result": result, "reason": reason, "seconds": seconds, "figures": figures}
            self.journal.add("end", step.name, **outcome, tests_passed=self.journal.count_passed(step.name))
            print(
                f"{now()} {step.name}: {result} after {seconds:.0f} s" + (f": {reason}" if reason else ""), flush=True
            )

    def judge_tests(self, step):
        tests = self.journal.tests(step.name)
        if not tests:
            return "its output names no test"
        if failed := sum(not entry["passed"] for entry in tests.values()):
            return f"{failed} tests have not passed"
        return None

    def execute(self, step, work):
        """Runs the step's command. Returns the reason if it fails."""
        command = [word.replace("{work}", str(work)) for word in step.command]
        environment = {name: value for name, value in os.environ.items() if not FOREIGN.fullmatch(name)}
        environment |= {MARK: self.mark, "CARGO_TERM_COLOR": "never"}
        if step.is_nextest:
            command += without_passed(self.journal.tests(step.name))
            # The list at the end would name each failed test a second time.
            environment |= {"NEXTEST_STATUS_LEVEL": "pass", "NEXTEST_FINAL_STATUS_LEVEL": "none"}
        deadline = time.monotonic() + STEP_SECONDS_MAX
        # Files, because a server that outlives the command would keep a pipe open.
        with (work / "stdout").open("w") as stdout, (work / "stderr").open("w") as stderr:
            try:
                # In a session of its own, Ctrl-C reaches only this program. So no test counts as failed for it.
                process = subprocess.Popen(
                    command,
                    cwd=self.top,
                    env=environment,
                    stdin=subprocess.DEVNULL,
                    stdout=stdout,
                    stderr=stderr,
                    start_new_session=True,
                )
            except OSError as error:
                return f"its command did not start: {error.strerror}"
        with (work / "stderr").open("rb") as log:
            while time.monotonic() < deadline:
                status = process.poll()
                if step.is_nextest:
                    self.keep_tests(step, log)
                if status is not None:
                    return f"exit code {status}" if status else None
                time.sleep(POLL_SECONDS)
        return f"not done after {STEP_SECONDS_MAX} s"

    def keep_tests(self, step, log):
        """Records the tests that nextest has finished since the last call."""
        while (line := log.readline()).endswith(b"\n"):
            if found := TEST_LINE.fullmatch(line.decode(errors="replace").rstrip()):
                # A leaky test has passed, and left a process behind.
                passed = found["status"] in ("PASS", "LEAK")
                self.journal.add("test", step.name, test=found["test"], passed=passed, seconds=float(found["seconds"]))
        log.seek(-len(line), os.SEEK_CUR)
