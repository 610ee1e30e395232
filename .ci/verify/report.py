"""Writes the report, and the blocks of the pages that quote it.

A block is what lies between the lines `<!-- report: NAME -->` and `<!-- /report -->` of any page. `BLOCKS` has the
names.
"""

import copy
import json
import math
import os
import platform
import re
import subprocess

from benchmarks import BENCHMARKS
from runner import Refusal, git

PAGE = "sim/docs/verification.md"
DATA = "sim/docs/verification.json"
BLOCK = re.compile(r"^<!-- report: (?P<name>\S+) -->\n.*?^<!-- /report -->$", re.MULTILINE | re.DOTALL)
BLOCK_START = re.compile(r"^ *<!-- report:", re.MULTILINE)
NOT_MEASURED = "not measured"
# A node keeps a token for its lifetime, here five minutes, and for ten minutes after that.
LIVE_SECONDS = 900
DAY_SECONDS = 86_400


def describe_machine(top):
    """Returns the class of this machine and its compiler, without anything that names the machine."""
    with open("/proc/cpuinfo", encoding="utf-8") as file:
        model = re.search(r"^model name\s*: (.*)", file.read(), re.MULTILINE)
    memory = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 2**30
    processor = f"{model[1]}, {platform.machine()}" if model else platform.machine()
    system = platform.freedesktop_os_release().get("PRETTY_NAME", "Linux")
    kernel = ".".join(platform.release().split(".")[:2])
    try:
        rust = subprocess.run(["rustc", "--version"], cwd=top, capture_output=True, text=True, check=True).stdout
    except (OSError, subprocess.CalledProcessError) as error:
        raise Refusal(f"`rustc --version` failed ({error}): install Rust") from None
    cores = len(os.sched_getaffinity(0))
    return f"{cores} cores ({processor}), {memory:.0f} GiB, {system}, Linux {kernel}, {rust.strip()}"


def build(journal, steps):
    """Returns the report of a journal."""
    results = [journal.result(step) for step in journal.expand(steps)]
    starts = [entry for entry in journal.events if entry["event"] == "start"]
    has_passed = all(result["result"] == "pass" for result in results)
    return {
        "commit": journal.commit,
        "passed": has_passed,
        "began": min((start["at"] for start in starts), default=None),
        "ended": max((result["at"] for result in results if "at" in result), default=None),
        "machines": list(dict.fromkeys(start["machine"] for start in starts)),
        "steps": results,
        # For `merge`. Nothing is left to continue once every step has passed.
        "journal": [] if has_passed else journal.export(),
    }


def merge(journal, steps, path):
    """Adds what another machine has run on the same commit, from the report that `--write` has written there."""
    try:
        other = json.loads(path.read_text(encoding="utf-8"))
        commit = other["commit"]
        events = other["journal"] if commit else []
        # An event that cannot be read would stay in the journal, and stop every later run.
        trial = copy.copy(journal)
        trial.events = events
        build(trial, steps)
    except (OSError, ValueError, LookupError, TypeError) as error:
        raise Refusal(f"cannot read {path} ({error!r}), expected a copy of {DATA} after `--write`") from None
    if not events:
        raise Refusal(f"{path} has nothing to continue: no step has run, or every step has passed")
    if commit != journal.commit:
        raise Refusal(f"{path} is of {commit}, but HEAD is {journal.commit}: run `git switch --detach {commit}`")
    journal.merge(events)


def number(value):
    """Returns a whole number from 100 on, and three significant digits below."""
    if not isinstance(value, int | float):
        return NOT_MEASURED
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"


def table(head, rows):
    """Returns a table. A heading that ends with a colon aligns its column to the right."""
    rule = "|".join("--:" if cell.endswith(":") else "---" for cell in head)
    lines = [f"| {' | '.join(cells)} |" for cells in [[cell.rstrip(":") for cell in head], *rows]]
    return "\n".join([lines[0], f"|{rule}|", *lines[1:]])


def duration(seconds):
    return f"{seconds:.0f} s" if seconds < 120 else f"{seconds / 60:.0f} min"


class Quoter:
    """Returns the texts of blocks for one page."""

    def __init__(self, report, page):
        self.report = report
        self.page = page
        self.steps = {step["name"]: step for step in report["steps"]}

    def figure(self, step, key):
        """Returns a figure of a step that has passed. Other pages than the report quote no failed step."""
        found = self.steps.get(step, {})
        is_quoted = found.get("result") == "pass" or self.page == PAGE
        return found.get("figures", {}).get(key) if is_quoted else None

    def quantity(self, step, key, unit="", factor=1):
        value = self.figure(step, key)
        return NOT_MEASURED if value is None else f"{number(value * factor)} {unit}".strip()

    def members(self, group):
        return {name.split("/")[1]: step for name, step in self.steps.items() if name.startswith(f"{group}/")}

    def source(self):
        link = os.path.relpath(PAGE, os.path.dirname(self.page) or ".")
        if not self.report["commit"]:
            return f"This commit has not been [verified]({link}) yet, so there are no figures."
        outcome = "" if self.report["passed"] else ", which **has not passed**"
        return f"From the [verification]({link}) of commit {self.report['commit'][:8]}{outcome}."

    def quote(self, head, rows):
        return f"{table(head, rows)}\n\n{self.source()}"

    def benchmark(self, name):
        rows = []
        for row in BENCHMARKS[name].rows:
            value = self.figure(f"bench/{name}", row.key)
            target = ""
            if row.least is not None:
                target = f"≥ {number(row.least)}"
            elif row.most is not None:
                target = f"≤ {number(row.most)}" if row.most else "0"
            is_missed = value is not None and row.misses(value)
            measured = f"**{number(value)}, missed**" if is_missed else number(value)
            rows.append([row.measure, f"`{row.key}`", target + (", binding" if row.is_binding else ""), measured])
        return table(["measure", "row", "target", "measured:"], rows)

    def keycloak(self):
        rows = [
            ["exchanges a second on one core", "exchanges_per_s", "keycloak_per_s", ""],
            ["memory after these exchanges, without PostgreSQL", "rss_mib", "keycloak_rss_mib", "MiB"],
        ]
        cells = [[what, *(self.quantity("bench/keycloak", key, unit) for key in keys)] for what, *keys, unit in rows]
        return self.quote(["", "Exequatur:", "Keycloak:"], cells)

    def speed(self):
        wide = "bench/federation-wan"
        outages = self.figure("drills/region-loss", "recovery_s")
        rows = [
            [
                "exchanges a second, each recorded durably",
                self.quantity("bench/store", "distant_per_s"),
                "a node on one core, 64 connections, PostgreSQL 2 ms away",
            ],
            ["a single exchange", self.quantity("bench/store", "distant_single_us", "ms", 0.001), "the same database"],
            [
                "a revocation is acknowledged, median",
                self.quantity(wide, "acknowledged_p50_ms", "ms"),
                "three regions, with simulated round trips of 70 to 220 ms",
            ],
            [
                "from then until every region refuses, 99th percentile",
                self.quantity(wide, "visible_p99_ms", "ms"),
                "the same",
            ],
            ["revocations resume after the loss of the leader", self.quantity(wide, "failover_s", "s"), "the same"],
            [
                "an API answers again after the loss of its region, with no command",
                f"{min(outages):.1f} to {max(outages):.1f} s" if outages else NOT_MEASURED,
                'the same, with `failover = { after = "15s" }`',
            ],
        ]
        return self.quote(["", "measured:", "setup"], rows)

    def sizing(self):
        keys = ("postgres_per_s", "million_live_mib", "postgres_cpu_us", "postgres_rest_bytes", "wal_total_bytes")
        costs = [self.figure("bench/store", key) for key in keys] + [self.figure("bench/exchange", "idle_rss_mib")]

        def tenths(value):
            return f"{math.ceil(value * 10) / 10:.1f}"

        def needs(rate):
            if None in costs:
                return [NOT_MEASURED] * 5
            per_core, million_mib, cpu_us, disk_bytes, wal_bytes, idle_mib = costs
            return [
                tenths(rate / per_core),
                f"{tenths((idle_mib + million_mib * rate * LIVE_SECONDS / 1e6) / 1024)} GiB",
                tenths(rate * cpu_us / 1e6),
                *(f"{math.ceil(rate * DAY_SECONDS * each / 1e9):,} GB" for each in (disk_bytes, wal_bytes)),
            ]

        head = ["tokens a second:", "cores of the nodes:", "memory of each node:", "cores of PostgreSQL:"]
        rows = [[f"{rate:,}", *needs(rate)] for rate in (100, 1_000, 10_000)]
        return self.quote([*head, "disk, a day:", "WAL, a day:"], rows)

    def durations(self):
        def total(name):
            steps = [step for each, step in self.steps.items() if name in ("", each, each.split("/")[0])]
            is_complete = steps and all(step["result"] == "pass" for step in steps)
            return duration(sum(step["seconds"] for step in steps)) if is_complete else NOT_MEASURED

        demo = self.figure("bench/demo", "demo_s")
        rows = [
            ["`make demo` from a clean clone, until its story ends", duration(demo) if demo else NOT_MEASURED],
            ["`make check`", total("check")],
            ["`make test`", total("test")],
            ["`make test-long`", total("test-long")],
            ["the trials of `make interop`", total("interop")],
            ["the campaign of worlds", total("worlds")],
            ["`make sim-mutants`", total("sim-mutants")],
            ["`make drills ARGS=--full`", total("drills")],
            ["the benchmarks", total("bench")],
            ["`make test-release`", total("test-release")],
            ["all of `make verify`", total("")],
        ]
        return self.quote(["", "time:"], rows)

    def worlds(self):
        kinds = [step["figures"] for step in self.members("worlds").values() if step.get("figures")]
        if not kinds:
            return self.source()
        return (
            f"The campaign ran {sum(kind['worlds'] for kind in kinds):,} worlds of {len(kinds)} kinds, "
            f"{sum(kind['simulated_seconds'] for kind in kinds) / 3600:.1f} simulated hours, with "
            f"{sum(len(kind['violations']) for kind in kinds)} violations and "
            f"{sum(len(kind['failed_seeds']) for kind in kinds)} failed worlds.\n{self.source()}"
        )

    def findings(self, step):
        """Returns what the report's table says about a step besides its result."""
        group, _, member = step["name"].partition("/")
        figures = step.get("figures")
        if tests := step.get("tests"):
            return f"{tests['passed']:,} tests passed, {len(tests['failed'])} failed"
        if not figures:
            return ""
        if "members" in figures:
            return f"builds the program, which lists {len(figures['members'])}"
        if group == "advisories":
            return (
                f"database {figures['commit'][:8]} of {figures['date']}, {figures['age_days']} days old "
                f"(accepted: {figures['age_days_max']}). Later advisories were not checked"
            )
        if group == "interop":
            checks = "1 check" if figures["checks"] == 1 else f"{figures['checks']} checks"
            return f"{checks} with {'; '.join(figures['software'])}"
        if group == "worlds":
            found = figures["violations"] + [f"seed {seed} failed" for seed in figures["failed_seeds"]]
            return "; ".join([f"seeds {figures['seeds']}, {figures['simulated_seconds']:,} simulated seconds", *found])
        if group == "sim-mutants":
            lists = [(key, names) for key, names in figures.items() if isinstance(names, list) and names]
            rest = [f"{key.replace('_', ' ')}: {', '.join(map(str, names))}" for key, names in lists]
            return "; ".join([f"{figures['caught']} of {figures['planted']} detected", *rest])
        if group == "drills":
            return describe_drill(figures)
        if group == "bench" and member in BENCHMARKS:
            measured = [row for row in BENCHMARKS[member].rows if figures.get(row.key) is not None]
            missed = [f"`{row.key}`" for row in measured if row.misses(figures[row.key])]
            return f"**misses** {', '.join(missed)}" if missed else ""
        return ""

    def results(self):
        report = self.report
        if not report["commit"]:
            return "**This commit has not been verified yet.** `make verify` writes its results here."
        steps = report["steps"]
        passed = sum(step["result"] == "pass" for step in steps)
        verdict = "has passed" if report["passed"] else "has not passed"
        facts = [f"**Commit {report['commit']} {verdict}:** {passed} of {len(steps)} steps.", ""]
        facts += [f"- From {report['began']} to {report['ended']}"] if report["ended"] else []
        facts += [f"- On {machine}" for machine in report["machines"]]
        rows = [
            [
                f"`{step['name']}`",
                "pass" if step["result"] == "pass" else f"**{step['result']}**",
                str(step["attempts"]),
                duration(step["seconds"]) if "seconds" in step else "",
                self.findings(step),
            ]
            for step in steps
        ]
        failures = [f"- `{step['name']}`: {reason}" for step in steps for reason in step.get("failures", [])]
        for step in steps:
            counts = step.get("tests", {}).get("failures", {})
            for test, count in counts.items():
                # Apart, because a test of the pages would take `exequatur config::a` for a command.
                binary, name = test.split()
                failures.append(f"- `{name}` of `{binary}` in `{step['name']}`: failures: {count}")
        parts = ["\n".join(facts), table(["step", "result", "attempts:", "time:", "findings"], rows)]
        parts += ["### Attempts that failed", "\n".join(failures) or "None."]
        for name, benchmark in BENCHMARKS.items():
            parts += [f"### {benchmark.title}", self.benchmark(name)]
        return "\n\n".join(parts)


def describe_drill(figures):
    criteria = figures["criteria"]
    parts = [f"{figures['operations']:,} requests"]
    parts += [f"**`{each['name']}` does not hold**" for each in criteria if each["tested"] and not each["ok"]]
    parts += [f"`{each['name']}` was not tested" for each in criteria if not each["tested"]]
    # The other criteria are counts of errors, or only true or false. The JSON file has them.
    timed = [each for each in criteria if each["tested"] and each["name"].endswith(("_s", "_ms")) and each["limit"]]
    parts += [f"`{each['name']}` {number(each['value'])} (limit {number(each['limit'])})" for each in timed]
    return "; ".join(parts)


BLOCKS = {
    "results": Quoter.results,
    "source": Quoter.source,
    "keycloak": Quoter.keycloak,
    "speed": Quoter.speed,
    "sizing": Quoter.sizing,
    "durations": Quoter.durations,
    "worlds": Quoter.worlds,
} | {f"bench/{name}": lambda quoter, name=name: quoter.benchmark(name) for name in BENCHMARKS}


def fill(text, page, report):
    """Returns a page with the report's figures in its blocks."""
    quoter = Quoter(report, page)

    def block(found):
        if found["name"] not in BLOCKS:
            raise Refusal(f"{page} has the block `{found['name']}`, expected one of {', '.join(BLOCKS)}")
        return f"<!-- report: {found['name']} -->\n\n{BLOCKS[found['name']](quoter)}\n\n<!-- /report -->"

    filled, count = BLOCK.subn(block, text)
    # Otherwise a block without its end would swallow the text up to the end of the next one.
    if count != len(BLOCK_START.findall(text)):
        raise Refusal(f"a block of {page} is indented, or lacks the line `<!-- /report -->`")
    return filled


def pages(top):
    """Returns the text of each page that has a block."""
    names = git(top, "ls-files", "-z", "*.md").split("\0")
    texts = {name: (top / name).read_text(encoding="utf-8") for name in names if (top / name).is_file()}
    return {name: text for name, text in texts.items() if BLOCK_START.search(text)}


def load(top):
    return json.loads((top / DATA).read_text(encoding="utf-8"))


def write(top, report):
    filled = {page: fill(text, page, report) for page, text in pages(top).items()}
    filled[DATA] = json.dumps(report, indent=1, ensure_ascii=False) + "\n"
    for name, text in filled.items():
        (top / name).write_text(text, encoding="utf-8")


def require_quoted(top):
    """Refuses pages whose blocks are not what the report in the checkout gives."""
    report = load(top)
    if stale := [page for page, text in pages(top).items() if fill(text, page, report) != text]:
        raise Refusal(f"blocks of {', '.join(stale)} differ from {DATA}: run `make verify ARGS=--pages`")


def require_release(top, steps):
    """Refuses HEAD unless an ancestor has passed every step, and each later commit changes only the report.

    There is more than one such commit if an unfinished report has carried the run to another machine.
    """
    report = load(top)
    if not report["commit"]:
        raise Refusal(f"{DATA} is of no commit: run `make verify`, and commit what it writes")
    history = git(top, "rev-list", "--first-parent", "HEAD").split()
    if report["commit"] not in history:
        raise Refusal(
            f"the report is of {report['commit']}, which HEAD does not follow: run `make verify`, "
            "or `git fetch --unshallow` if the history is incomplete"
        )

    passed = {step["name"]: step for step in report["steps"] if step["result"] == "pass"}
    members = [member for step in steps if step.name in passed for member in step.members(passed[step.name]["figures"])]
    if missing := [step.name for step in [*steps, *members] if step.name not in passed]:
        raise Refusal(f"the report has no pass of {', '.join(missing)}: run `make verify` on {report['commit']}")

    for commit in history[: history.index(report["commit"])]:
        require_only_report(top, commit)
    require_quoted(top)


def require_only_report(top, commit):
    """Refuses a commit that changes more than the report's data and the text within blocks."""

    def outside_blocks(revision, name):
        return BLOCK.sub(r"<!-- report: \g<name> -->", git(top, "show", f"{revision}:{name}"))

    for line in git(top, "diff", "--raw", "--no-renames", f"{commit}^", commit).splitlines():
        change, name = line.split("\t")
        is_edit = change.startswith(":100644 100644 ")
        is_page = is_edit and name.endswith(".md")
        is_within_blocks = is_page and outside_blocks(f"{commit}^", name) == outside_blocks(commit, name)
        if not (is_edit and name == DATA) and not is_within_blocks:
            raise Refusal(f"{commit} changes {name} outside the report's blocks: run `make verify` on that change")
