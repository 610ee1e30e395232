"""What a release must pass. The programs list their own worlds, trials and drills."""

import json
import re

from benchmarks import BENCHMARKS, figures_of
from runner import Failure, Step

# The tests of worlds use the first seeds.
FIRST_SEED = 1001
WORLD_SECONDS = 60
# Worlds of each kind: about 15 minutes on two cores. The kinds with the most ways to differ get more. `losses` needs
# a multiple of 7, because the seed selects one of seven losses.
WORLDS_USUAL = 8
WORLDS = {"faults": 60, "operators": 60, "losses": 56}


def last_object(output, work=None):
    """Returns the last line as JSON. Lines before it are from make and from builds."""
    line = output.rstrip().rpartition("\n")[2]
    if not line.startswith("{"):
        raise Failure("its last line is no JSON object")
    return json.loads(line)


def listed(pattern):
    """Returns a reader of the names, separated by commas or spaces, that the pattern's group finds."""

    def read(output, work):
        found = re.search(pattern, " ".join(output.split()))
        names = found[1].replace(",", " ").split() if found else []
        if not names:
            raise Failure("its output lists nothing")
        return {"members": names}

    return read


def group(name, command, read, member):
    """Returns a step that builds a program, and asks it for the names of further steps."""
    return Step(name, command, read, members=lambda figures: [member(each) for each in figures["members"]])


def world(kind):
    count = WORLDS.get(kind, WORLDS_USUAL)
    seeds = f"{FIRST_SEED}..{FIRST_SEED + count - 1}"

    def read(output, work):
        summary = last_object(output)
        return {
            "seeds": seeds,
            "worlds": summary["seeds"],
            "simulated_seconds": round(summary["simulated_seconds"]),
            "violations": [f"{found['invariant']} in seed {found['seed']}" for found in summary["violations"]],
            "failed_seeds": [failure["seed"] for failure in summary["failures"]],
        }

    def judge(figures):
        return None if figures["worlds"] == count else f"{figures['worlds']} of {count} worlds ran"

    # A journal keeps failed worlds too, so each attempt has its own.
    options = [f"WORLD={kind}", f"SEEDS={seeds}", f"DURATION={WORLD_SECONDS}", "JOURNAL={work}/worlds.jsonl"]
    return Step(f"worlds/{kind}", ["make", "sim-campaign", *options, "ARGS=--output json"], read, judge)


def read_mutants(output, work):
    return {key: value for key, value in last_object(output).items() if key != "mutants"}


def read_trial(output, work):
    rows = [line.split(" | ") for line in output.splitlines() if line.count(" | ") == 3]
    if not rows:
        raise Failure("its output has no result")
    return {
        "software": list(dict.fromkeys(f"{row[0]} {row[1]}".strip() for row in rows)),
        "checks": len(rows),
        "failed": [row[2] for row in rows if row[3].startswith("fails")],
    }


def trial(name):
    # `make interop` only compares with the page, which could state a failure too.
    def judge(figures):
        return f"{len(figures['failed'])} checks fail" if figures["failed"] else None

    return Step(f"interop/{name}", ["make", "interop", f"ARGS={name}"], read_trial, judge)


def read_drill(output, work):
    report = json.loads((work / "report.json").read_text())
    criteria = [
        {key: each.get(key) for key in ("name", "value", "limit", "ok", "tested")} for each in report["criteria"]
    ]
    return {key: report[key] for key in ("verdict", "operations", "recovery_s")} | {"criteria": criteria}


def drill(name):
    def judge(figures):
        return None if figures["verdict"] == "pass" else f"its verdict is `{figures['verdict']}`"

    return Step(f"drills/{name}", ["make", "drill", f"NAME={name}", "ARGS=--full --out {work}"], read_drill, judge)


def benchmark(name):
    def read(output, work):
        return figures_of(name, last_object(output))

    return Step(f"bench/{name}", ["make", *BENCHMARKS[name].make], read, BENCHMARKS[name].judge)


# The steps of one build follow each other, and those that find most faults for their time come first: a mend is a new
# commit, for which everything runs again.
STEPS = [
    Step("advisories", ["make", "advisories"], last_object),
    Step("check", ["make", "check"]),
    Step("test", [".ci/test.sh", "--no-fail-fast"], is_nextest=True),
    Step("test-long", [".ci/test.sh", "--long"], is_nextest=True),
    # `make interop` runs these tests, and then every trial.
    Step("test-interop", [".ci/test.sh", "--interop"], is_nextest=True),
    group("interop", ["make", "interop", "ARGS=--list"], listed(r"trials: (.*)"), trial),
    group("worlds", ["make", "sim-campaign", "ARGS=-h"], listed(r"--world <KIND>.*?\[possible values: (.*?)\]"), world),
    Step("sim-mutants", ["make", "sim-mutants", "ARGS=--output json"], read_mutants),
    # Drills and benchmarks share one release build.
    group("drills", ["make", "drill", "ARGS=-h"], listed(r"Arguments: <NAME>.*?\[possible values: (.*?)\]"), drill),
    *map(benchmark, BENCHMARKS),
    # The packages are built without this machine's paths, and twice, so they cannot share that build.
    Step("test-release", ["make", "test-release"]),
]
