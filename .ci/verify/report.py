"""Writes the report, and the blocks of the pages that quote it.

A block is what lies between the lines `<!-- report: NAME -->` and `<!-- /report -->` of any page. `BLOCKS` has the
names.
"""

import math
import os
import pathlib
import re

from benchmarks import BENCHMARKS
from results import BLOCK, REPORTED, Refusal, git, read

PAGE = "node/docs/internals/verification.md"
BLOCK_START = re.compile(r"^ *<!-- report:", re.MULTILINE)
NOT_MEASURED = "not measured"
# A node keeps a token for its lifetime, here five minutes, and for ten minutes after that.
LIVE_SECONDS = 900
DAY_SECONDS = 86_400
# The targets for the steps of a release's commit on two cores: for all of them, and for each.
COMMIT_SECONDS_MAX = 4 * 3600
STEP_SECONDS_MAX = 90 * 60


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


def duration(seconds, most=math.inf):
    if seconds is None:
        return NOT_MEASURED
    text = f"{seconds:.0f} s" if seconds < 120 else f"{seconds / 60:.0f} min"
    return f"**{text}, missed** (≤ {duration(most)})" if seconds > most else text


class Quoter:
    """Returns the text of one block. Its arguments map the names of steps to their results."""

    def __init__(self, of_commit, of_series, page):
        self.of_commit = of_commit
        self.of_series = of_series
        self.steps = of_commit | of_series
        self.page = page
        # The steps that the block has used, whose commits it names.
        self.quoted = set()

    def figure(self, step, key):
        """Returns a figure of a step that has passed. Other pages than the report quote no failed step."""
        self.quoted.add(step)
        found = self.steps.get(step, {})
        is_quoted = found.get("result") == "pass" or self.page == PAGE
        return found.get("figures", {}).get(key) if is_quoted else None

    def quantity(self, step, key, unit="", factor=1):
        value = self.figure(step, key)
        return NOT_MEASURED if value is None else f"{number(value * factor)} {unit}".strip()

    def members(self, group):
        return [name for name in self.steps if name.split("/")[0] == group]

    def source(self):
        link = os.path.relpath(PAGE, os.path.dirname(self.page) or ".")
        quoted = [step for name, step in self.steps.items() if name in self.quoted]
        commits = dict.fromkeys(f"{step['commit'][:8]} ({step['version']})" for step in quoted if "commit" in step)
        if not commits:
            return f"The [verification]({link}) has no figures for this yet."
        outcome = "" if all(step["result"] == "pass" for step in quoted) else " **Not all of these steps have passed.**"
        *others, last = commits
        names = f"commits {', '.join(others)} and {last}" if others else f"commit {last}"
        return f"From the [verification]({link}) of {names}.{outcome}"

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
        criteria = self.figure("drills/region-loss", "criteria") or []
        outages = {each["name"]: each["value"] for each in criteria if each["tested"]}

        def longest(*names):
            is_measured = all(outages.get(name) is not None for name in names)
            return f"{max(outages[name] for name in names):.1f} s" if is_measured else NOT_MEASURED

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
                "services with Spring Security or go-oidc work again after the loss of their region, with no command",
                longest("spring_s", "go_oidc_s"),
                'the same, with HAProxy and `failover = { after = "15s" }`; the longest of all runs',
            ],
            ["with PyJWT or jose, which pause between fetches of keys", longest("pyjwt_s", "jose_s"), "the same"],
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

    def total(self, names, most=math.inf):
        self.quoted.update(names)
        steps = [self.steps[name] for name in names]
        is_complete = steps and all(step["result"] in ("pass", "not checked") for step in steps)
        return duration(sum(step.get("seconds", 0) for step in steps) if is_complete else None, most)

    def durations(self):
        rows = [[f"`make {name}`", self.total(self.members(name))] for name in ("check", "test", "test-long")]
        rows.append(["`make verify`, which includes these", self.total(self.of_commit, COMMIT_SECONDS_MAX)])
        rows.append(["`make verify-series`", self.total(self.of_series)])
        return self.quote(["", "time:"], rows)

    def worlds(self):
        self.quoted.update(self.members("worlds"))
        kinds = [figures for name in self.members("worlds") if (figures := self.steps[name].get("figures"))]
        if not kinds:
            return self.source()
        return (
            f"The campaign ran {sum(kind['worlds'] for kind in kinds):,} worlds of {len(kinds)} kinds, "
            f"{sum(kind['simulated_seconds'] for kind in kinds) / 3600:.1f} simulated hours, with "
            f"{sum(len(kind['violations']) for kind in kinds)} violations and "
            f"{sum(len(kind['failed_seeds']) for kind in kinds)} failed worlds.\n{self.source()}"
        )

    def findings(self, name):
        """Returns what the report's table says about the figures of a step."""
        group, _, member = name.partition("/")
        figures = self.steps[name].get("figures")
        if not figures:
            return ""
        if group in ("test", "test-long", "test-interop"):
            return f"{figures['passed']:,} tests passed, {len(figures['failed'])} failed"
        if group == "advisories":
            return f"database {figures['commit'][:8]} of {figures['date']}, {figures['age_days']} days old"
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

    def section(self, steps, total_most=math.inf, each_most=math.inf):
        rows = [
            [
                f"`{name}`",
                "pass" if step["result"] == "pass" else f"**{step['result']}**",
                f"{step['commit'][:8]} ({step['version']})" if "commit" in step else "",
                step.get("at", "")[:10],
                duration(step["seconds"], each_most) if "seconds" in step else "",
                "; ".join(filter(None, [step.get("reason"), self.findings(name)])),
            ]
            for name, step in steps.items()
        ]
        passed = sum(step["result"] == "pass" for step in steps.values())
        summary = f"{passed} of {len(steps)} steps have passed. Their time: {self.total(steps, total_most)}."
        return f"{summary}\n\n{table(['step', 'result', 'commit', 'date', 'time:', 'findings'], rows)}"

    def results(self):
        machines = dict.fromkeys(f"- On {step['machine']}" for step in self.steps.values() if "machine" in step)
        failures = [f"- `{name}`: {reason}" for name, step in self.steps.items() for reason in step.get("failures", [])]
        parts = ["\n".join(machines)]
        parts += ["### For each release", self.section(self.of_commit, COMMIT_SECONDS_MAX, STEP_SECONDS_MAX)]
        parts += ["### Once in a series", self.section(self.of_series)]
        parts += ["### Attempts that failed", "\n".join(failures) or "None."]
        for name, benchmark in BENCHMARKS.items():
            parts += [f"### {benchmark.title}", self.benchmark(name)]
        return "\n\n".join(parts)

    def benchmark_with_source(self, name):
        return f"{self.benchmark(name)}\n\n{self.source()}"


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
    "keycloak": Quoter.keycloak,
    "speed": Quoter.speed,
    "sizing": Quoter.sizing,
    "durations": Quoter.durations,
    "worlds": Quoter.worlds,
} | {f"bench/{name}": lambda quoter, name=name: quoter.benchmark_with_source(name) for name in BENCHMARKS}


def fill(text, page, of_commit, of_series):
    """Returns a page with the report's figures in its blocks."""

    def block(found):
        if found["name"] not in BLOCKS:
            raise Refusal(f"{page} has the block `{found['name']}`, expected one of {', '.join(BLOCKS)}")
        quoter = Quoter(of_commit, of_series, page)
        return f"<!-- report: {found['name']} -->\n\n{BLOCKS[found['name']](quoter)}\n\n<!-- /report -->"

    filled, count = BLOCK.subn(block, text)
    # Otherwise a block without its end would swallow the text up to the end of the next one.
    if count != len(BLOCK_START.findall(text)):
        raise Refusal(f"a block of {page} is indented, or lacks the line `<!-- /report -->`")
    return filled


def changed_pages(commit_steps, series_steps):
    """Returns the new text of each page whose blocks differ from the reported results."""
    of_commit = {step: read(REPORTED, step) for step in commit_steps}
    of_series = {step: read(REPORTED, step) for step in series_steps}
    pages = map(pathlib.Path, git("ls-files", "-z", "*.md").split("\0"))
    texts = {page: page.read_text(encoding="utf-8") for page in pages if page.is_file()}
    filled = {page: fill(text, str(page), of_commit, of_series) for page, text in texts.items()}
    return {page: text for page, text in filled.items() if text != texts[page]}


def require_quoted(commit_steps, series_steps):
    if pages := changed_pages(commit_steps, series_steps):
        raise Refusal(f"blocks of {', '.join(map(str, pages))} differ from {REPORTED}: run `make report`")
