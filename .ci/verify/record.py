"""Runs the command of one step, and writes its result file."""

import contextlib
import datetime
import fcntl
import os
import pathlib
import platform
import re
import shutil
import signal
import subprocess
import time

import outputs
import results
from results import RECORDED, Refusal

# Every process of a step inherits this variable. It finds those that outlive their step or a killed run.
MARK = "EXEQUATUR_VERIFY_RUN"
# These would change what a step runs. make passes its command line on in the first three. With EXEQUATUR_PROGRAMS,
# for example, the long tests would run the programs of another commit.
FOREIGN = re.compile(
    "MAKEFLAGS|MFLAGS|MAKEOVERRIDES|MAKELEVEL|GNUMAKEFLAGS|ARGS|BASE|NAME|WORLD|SEEDS|DURATION|JOURNAL|HSMS|AGAIN"
    "|(EXEQUATUR|NEXTEST|PROPTEST)_.*|FAILPOINTS"
    "|(CARGO_.*_)?RUST(DOC)?FLAGS|CARGO_(TARGET_(DIR|.*_RUNNER)|BUILD_TARGET(_DIR)?|(ALIAS|PROFILE)_.*)"
    "|MAKEFILES|CLIPPY_CONF_DIR|SHELLCHECK_OPTS|PYTHONOPTIMIZE|GOFLAGS|RUSTFMT|RUSTC_WORKSPACE_WRAPPER|MAVEN_ARGS"
)
# Only a step that hangs takes this long.
STEP_SECONDS_MAX = 3 * 3600
# The time in which a process may remove its servers and files after SIGTERM.
GRACE_SECONDS = 20
POLL_SECONDS = 0.05
# The exit code of .ci/advisories.sh without a current database.
NOT_CHECKED = 3


def describe_machine():
    """Returns the class of this machine and its compiler, without anything that names the machine."""
    with open("/proc/cpuinfo", encoding="utf-8") as file:
        model = re.search(r"^model name\s*: (.*)", file.read(), re.MULTILINE)
    memory = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 2**30
    processor = f"{model[1]}, {platform.machine()}" if model else platform.machine()
    system = platform.freedesktop_os_release().get("PRETTY_NAME", "Linux")
    kernel = ".".join(platform.release().split(".")[:2])
    try:
        rust = subprocess.run(["rustc", "--version"], capture_output=True, text=True, check=True).stdout
    except (OSError, subprocess.CalledProcessError) as error:
        raise Refusal(f"`rustc --version` failed ({error}): install Rust") from None
    cores = len(os.sched_getaffinity(0))
    return f"{cores} cores ({processor}), {memory:.0f} GiB, {system}, Linux {kernel}, {rust.strip()}"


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


def execute(command, work):
    """Returns the exit code of a command, whose output goes to the folder `work`. It is 124 if the command hangs."""
    mark = str(RECORDED.resolve())
    environment = {name: value for name, value in os.environ.items() if not FOREIGN.fullmatch(name)}
    environment |= {MARK: mark, "CARGO_TERM_COLOR": "never", "NEXTEST_STATUS_LEVEL": "pass"}
    end_processes(mark)
    shutil.rmtree(work, ignore_errors=True)
    work.mkdir(parents=True)
    limited = ["timeout", f"--kill-after={GRACE_SECONDS}", str(STEP_SECONDS_MAX), *command]
    # Files, because a server that outlives the command would keep a pipe open.
    with (work / "stdout").open("w") as out, (work / "stderr").open("w") as err:
        try:
            return subprocess.call(
                limited, env=environment, stdin=subprocess.DEVNULL, stdout=out, stderr=err, start_new_session=True
            )
        finally:
            end_processes(mark)


@contextlib.contextmanager
def lock():
    RECORDED.mkdir(parents=True, exist_ok=True)
    with (RECORDED / "lock").open("w") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Refusal("another step runs in this checkout: wait for its end") from None
        yield


@lock()
def record(step, command):
    """Returns the result that it has written."""
    commit = results.git("rev-parse", "HEAD").strip()
    if changed := results.first_change(commit):
        raise Refusal(f"a result belongs to a commit, but {changed} differs from HEAD: commit or restore it")
    earlier = results.latest(step)
    is_repeated = "commit" in earlier and not results.difference(earlier["commit"])
    result = {
        "result": "interrupted",
        "reason": "it has not ended",
        "commit": commit,
        "clean": True,
        "version": results.version(),
        "at": datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%M:%SZ"),
        # This result is later than the reported one, whatever the clock of that one's machine said.
        "follows": results.read(results.REPORTED, step).get("at", ""),
        "machine": describe_machine(),
        # A pass after a failure on the same commit shows a fault that depends on timing or on the machine.
        "failures": earlier.get("failures", []) if is_repeated else [],
        "figures": {},
    }
    # Written first, so that no kill or loss of power leaves an earlier pass in its place.
    results.write(RECORDED, step, result)
    work = RECORDED / step
    print(f"{step}: started at {result['at']}, with its output in {work}", flush=True)
    began = time.monotonic()
    code = execute(command, work)
    result["seconds"] = round(time.monotonic() - began)

    # A failed command may have figures too, which help to understand its failure.
    result["figures"], fault = outputs.read(step, command, work)
    if changed := results.first_change(commit):
        result |= {"result": "fail", "reason": f"{changed} changed while it ran", "clean": False}
    elif step == "advisories" and code == NOT_CHECKED and result["failures"]:
        result |= {"result": "fail", "reason": "an earlier run has failed, and only a current database can clear that"}
    elif step == "advisories" and code == NOT_CHECKED:
        result |= {"result": "not checked", "reason": "the advisory database is missing or outdated"}
    elif code or fault:
        result |= {"result": "fail", "reason": f"exit code {code}" + (f"; {fault}" if fault else "")}
    else:
        result |= {"result": "pass", "reason": None}
    if result["result"] == "fail":
        result["failures"].append(result["reason"])
    results.write(RECORDED, step, result)
    return result
