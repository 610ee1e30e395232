#!/usr/bin/env python3
"""Times `make demo` from a clean clone of HEAD, in turn with that of another commit.

The time lasts until the story ends, and includes the build but no download. The last line is one JSON object. The exit
code is 1 if HEAD takes more than 1.25 times as long.
"""

import argparse
import json
import os
import pathlib
import re
import statistics
import subprocess
import sys
import tempfile
import time

TOP = pathlib.Path(__file__).resolve().parents[1]
RATIO_MAX = 1.25
# The commit of the previous release, 0.3.0.
PREVIOUS = "1061e5cc"
# A newcomer has no cache of a compiler, no other settings for the build, and no make around this one.
FOREIGN = re.compile(
    "MAKE(FLAGS|LEVEL|OVERRIDES)|MFLAGS|ARGS|RUSTFLAGS|RUSTC_.*WRAPPER|CARGO_(TARGET_DIR|INCREMENTAL|(BUILD|PROFILE)_.*)"
)


def resolve(commit):
    command = ["git", "-C", TOP, "rev-parse", "--quiet", "--verify", f"{commit}^{{commit}}"]
    found = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False).stdout.strip()
    return found or sys.exit(f"bench-demo: the history lacks {commit}: check BASE, or run `git fetch --unshallow`")


def time_demo(commit):
    environment = {name: value for name, value in os.environ.items() if not FOREIGN.fullmatch(name)}
    # Outside the checkout, because cargo also reads the settings of the folders above.
    with tempfile.TemporaryDirectory(prefix="exequatur-bench-demo-") as folder:

        def run(*command):
            if subprocess.run(command, cwd=folder, env=environment, stdout=sys.stderr, check=False).returncode != 0:
                sys.exit(f"bench-demo: `{' '.join(command)}` failed for {commit}")

        run("git", "clone", "--quiet", "--shared", "--no-checkout", str(TOP), ".")
        run("git", "checkout", "--quiet", "--detach", commit)
        run("cargo", "fetch", "--quiet", "--locked")
        began = time.monotonic()
        run("make", "demo", "ARGS=--once")
        seconds = time.monotonic() - began
    print(f"bench-demo: {commit[:8]} took {seconds:.0f} s", file=sys.stderr)
    return seconds


def main():
    parser = argparse.ArgumentParser(prog="bench-demo", description=__doc__)
    parser.add_argument("--base", default="", help="the other commit; the default is the previous release")
    parser.add_argument("--rounds", type=int, default=1, choices=range(1, 10), help="the order changes in each round")
    arguments = parser.parse_args()
    commits = {"base": resolve(arguments.base or PREVIOUS), "demo": resolve("HEAD")}
    times = {name: [] for name in commits}
    for number in range(arguments.rounds):
        for name in sorted(commits, reverse=number % 2 == 1):
            times[name].append(time_demo(commits[name]))
    ratio = round(statistics.median(demo / base for demo, base in zip(times["demo"], times["base"])), 3)
    medians = {f"{name}_s": round(statistics.median(seconds), 1) for name, seconds in times.items()}
    print(json.dumps({"base": commits["base"], "rounds": arguments.rounds, **medians, "ratio": ratio}))
    return f"bench-demo: the ratio is {ratio}, expected at most {RATIO_MAX}" if ratio > RATIO_MAX else 0


if __name__ == "__main__":
    sys.exit(main())
