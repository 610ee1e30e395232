"""Reads the figures of a step from its output. Exit code 0 alone is no pass: the output must show the work."""

import json
import re

from benchmarks import BENCHMARKS, figures_of

# A test's last line in nextest's output. The output of a failed test is indented too, but has no such counter.
TEST_LINE = re.compile(r" *(?P<status>[A-Z][A-Z +-]*?) \[ *[\d.]+s\] \( *\d+/\d+\) (?P<test>\S+ \S+)")


def lines(file):
    return file.read_text(errors="replace").rstrip().splitlines()


def last_object(work):
    """Returns the last line as JSON. Lines before it are from make and from builds."""
    return dict(json.loads(lines(work / "stdout")[-1]))


def read_tests(work):
    found = (TEST_LINE.fullmatch(line.rstrip()) for line in lines(work / "stderr"))
    tests = {line["test"]: line["status"] for line in found if line}
    # A leaky test has passed, and left a process behind.
    failed = sorted(test for test, status in tests.items() if status not in ("PASS", "LEAK"))
    figures = {"passed": len(tests) - len(failed), "failed": failed}
    if failed:
        # Apart, because a test of the pages would take `exequatur config::a` for a command.
        return figures, "failed: " + ", ".join(f"`{name}` of `{binary}`" for binary, name in map(str.split, failed))
    return figures, None if tests else "its output names no test"


def read_worlds(work, command):
    first, last = map(int, re.findall(r"SEEDS=(\d+)\.\.(\d+)", " ".join(command))[0])
    summary = last_object(work)
    figures = {
        "seeds": f"{first}..{last}",
        "worlds": summary["seeds"],
        "simulated_seconds": round(summary["simulated_seconds"]),
        "violations": [f"{found['invariant']} in seed {found['seed']}" for found in summary["violations"]],
        "failed_seeds": [failure["seed"] for failure in summary["failures"]],
    }
    count = last - first + 1
    return figures, None if figures["worlds"] == count else f"{figures['worlds']} of {count} worlds ran"


def read_trial(work):
    rows = [line.split(" | ") for line in lines(work / "stdout") if line.count(" | ") == 3]
    if not rows:
        return {}, "its output has no result"
    # `make interop` only compares with the page, which could state a failure too.
    failed = [row[2] for row in rows if row[3].startswith("fails")]
    software = list(dict.fromkeys(f"{row[0]} {row[1]}".strip() for row in rows))
    figures = {"software": software, "checks": len(rows), "failed": failed}
    return figures, f"{len(failed)} checks fail" if failed else None


def read_drill(work):
    report = json.loads((work / "report.json").read_text())
    criteria = [
        {key: each.get(key) for key in ("name", "value", "limit", "ok", "tested")} for each in report["criteria"]
    ]
    figures = {key: report[key] for key in ("verdict", "operations", "recovery_s")} | {"criteria": criteria}
    return figures, None if figures["verdict"] == "pass" else f"its verdict is `{figures['verdict']}`"


def read(step, command, work):
    """Returns the figures in a step's folder, and what is wrong with them or nothing."""
    try:
        match step.split("/"):
            case ["advisories"] if not lines(work / "stdout"):
                return {}, "its output names no database"
            case ["advisories"]:
                return last_object(work), None
            case ["test" | "test-long" | "test-interop"]:
                return read_tests(work)
            case ["worlds", _]:
                return read_worlds(work, command)
            case ["sim-mutants"]:
                return {key: value for key, value in last_object(work).items() if key != "mutants"}, None
            case ["interop", _]:
                return read_trial(work)
            case ["drills", _]:
                return read_drill(work)
            case ["bench", name]:
                figures = figures_of(name, last_object(work))
                return figures, BENCHMARKS[name].judge(figures)
    except (OSError, ValueError, LookupError, TypeError, ZeroDivisionError) as error:
        print(f"{step}: cannot read its figures: {error!r}")
        return {}, "its output lacks the expected figures"
    return {}, None
