#!/usr/bin/env python3
"""Times builds in a clean clone of HEAD, in turn with those of another commit.

The crates are downloaded before the time begins. The last line is one JSON object.
"""

import argparse
import json
import os
import pathlib
import re
import shutil
import statistics
import subprocess
import sys
import tempfile
import time

TOP = pathlib.Path(__file__).resolve().parents[1]
# Where .ci/bench.sh looks for the program of a commit.
BASELINES = TOP / os.environ.get("BASELINES", "target/baselines")
RELEASE = "cargo build --locked --release -p exequatur"
DEMO = "make demo ARGS=--once"
# The command of each commit. `test` shows what `cargo test` saves over all tests of a change.
CASES = {
    "release": {"base": RELEASE, "head": RELEASE},
    "test": {"base": "make test", "head": "cargo test"},
    "demo": {"base": DEMO, "head": DEMO},
}
# A newcomer has no cache of a compiler, no other settings for the build, and no make around this one.
FOREIGN = re.compile(
    "MAKE(FLAGS|LEVEL|OVERRIDES)|MFLAGS|ARGS|RUSTFLAGS|RUSTC_.*WRAPPER|CARGO_(TARGET_DIR|INCREMENTAL|(BUILD|PROFILE)_.*)"
)


def resolve(commit):
    command = ["git", "-C", TOP, "rev-parse", "--quiet", "--verify", f"{commit}^{{commit}}"]
    found = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False).stdout.strip()
    return found or sys.exit(f"bench-build: the history lacks {commit}: check BASE, or run `git fetch --unshallow`")


def processor_seconds():
    times = os.times()
    return times.children_user + times.children_system


def megabytes(path):
    return int(subprocess.check_output(["du", "--summarize", "--bytes", path]).split()[0]) / 1e6


def keep(program, commit):
    """Saves a release build for the other benchmarks. An interrupted copy must not count as the program."""
    folder = BASELINES / commit
    folder.mkdir(parents=True, exist_ok=True)
    os.replace(shutil.copy(program, folder / "exequatur.new"), folder / "exequatur")


def measure(commit, command):
    environment = {name: value for name, value in os.environ.items() if not FOREIGN.fullmatch(name)}
    # Outside the checkout, because cargo also reads the settings of the folders above.
    with tempfile.TemporaryDirectory(prefix="exequatur-bench-build-") as folder:
        # Some tests run programs of the clone as another user.
        os.chmod(folder, 0o755)

        def run(*words):
            if subprocess.run(words, cwd=folder, env=environment, stdout=sys.stderr, check=False).returncode != 0:
                sys.exit(f"bench-build: `{' '.join(words)}` failed for {commit}")

        run("git", "clone", "--quiet", "--shared", "--no-checkout", str(TOP), ".")
        run("git", "checkout", "--quiet", "--detach", commit)
        run("cargo", "fetch", "--quiet", "--locked")
        began, used = time.monotonic(), processor_seconds()
        run(*command.split())
        figures = {"seconds": time.monotonic() - began, "processor_seconds": processor_seconds() - used}
        figures["target_mb"] = megabytes(f"{folder}/target")
        if command == RELEASE:
            program = f"{folder}/target/release/exequatur"
            keep(program, commit)
            figures["program_mb"] = megabytes(program)
            run("objcopy", "--strip-all", program)
            figures["stripped_mb"] = megabytes(program)
    print(f"bench-build: `{command}` of {commit[:8]}: {json.dumps(medians([figures]))}", file=sys.stderr)
    return figures


def medians(rounds):
    return {name: round(statistics.median(figures[name] for figures in rounds), 3) for name in rounds[0]}


def compare(case, commits, count):
    rounds = {side: [] for side in commits}
    for number in range(count):
        for side in sorted(commits, reverse=number % 2 == 1):
            rounds[side].append(measure(commits[side], CASES[case][side]))
    if "base" in rounds:
        pairs = zip(rounds["head"], rounds["base"])
        rounds["ratio"] = [{name: head[name] / base[name] for name in head} for head, base in pairs]
    return {side: medians(figures) for side, figures in rounds.items()}


def main():
    parser = argparse.ArgumentParser(prog="bench-build", description=__doc__)
    parser.add_argument("--base", default="", help="the other commit; without it, only HEAD is measured")
    parser.add_argument("--case", action="append", choices=CASES, help="may be repeated; the default is all")
    parser.add_argument("--rounds", type=int, default=1, choices=range(1, 10), help="the order changes in each round")
    arguments = parser.parse_args()
    commits = {"head": resolve("HEAD")}
    if arguments.base:
        commits["base"] = resolve(arguments.base)
    cases = {case: compare(case, commits, arguments.rounds) for case in arguments.case or CASES}
    print(json.dumps({**commits, "rounds": arguments.rounds, **cases}))


if __name__ == "__main__":
    main()
