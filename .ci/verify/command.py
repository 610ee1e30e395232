"""Runs all that a release needs on the commit that is checked out, and continues where an earlier run has ended.

When every step has passed, it writes sim/docs/verification.md and the blocks of other pages that quote it. Exit codes:
0 if all selected steps have passed, 1 if not, 2 if the gate cannot run or a check refuses, 130 after an interruption.
"""

import argparse
import math
import pathlib
import signal
import sys

import report
from runner import Journal, Refusal, Runner, head, require_clean


def parse(words):
    parser = argparse.ArgumentParser(prog="verify", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="STEP", help="only these, such as `drills` or `drills/clock`")
    parser.add_argument("--minutes", type=float, default=math.inf, help="start no step after this time")
    parser.add_argument("--merge", type=pathlib.Path, metavar="FILE", help="first add another machine's report")
    instead = parser.add_argument_group("instead of a run").add_mutually_exclusive_group()
    for option, text in {
        "--status": "list the steps and their results",
        "--write": "write the report as it is, also if it has not passed",
        "--pages": "fill the pages' blocks from the report that is in the checkout",
        "--check-pages": "require that the pages' blocks equal that report",
        "--check-release": "require that an ancestor has passed, and that HEAD adds only its report",
    }.items():
        instead.add_argument(option, action="store_true", help=text)
    return parser.parse_args(words)


def selector(names):
    """Returns whether a step is selected: by its name, by its group, or because it lists a selected step."""
    return lambda step: (
        not names or any(f"{step}/".startswith(f"{name}/") or name.startswith(f"{step}/") for name in names)
    )


def require_known(names, results):
    steps = [result["name"] for result in results]
    # The members of a group are unknown until the group has listed them.
    unlisted = [result["name"] for result in results if result["result"] != "pass"]
    for name in names:
        if not any(f"{step}/".startswith(f"{name}/") for step in steps) and name.split("/")[0] not in unlisted:
            raise Refusal(f"there is no step `{name}`: `make verify ARGS=--status` lists them")


def show(results):
    for result in results:
        notes = [f"attempts: {result['attempts']}"] if result["attempts"] > 1 else []
        if result["interruptions"] and result["result"] != "pass":
            notes.append("interrupted or running")
        if tests := result.get("tests"):
            notes += [f"{tests['passed']} tests passed", *(f"failed: {test}" for test in tests["failed"])]
        if result["result"] == "fail":
            notes.append(result["failures"][-1])
        print(f"{result['result']:8} {result['name']:36} {'; '.join(notes)}".rstrip())


def act(top, steps, arguments, prepare):
    if arguments.pages:
        report.write(top, report.load(top))
        return 0
    if arguments.check_pages:
        report.require_quoted(top)
        return 0
    if arguments.check_release:
        require_clean(top)
        report.require_release(top, steps)
        print(f"{report.load(top)['commit']} has passed, and HEAD adds only its report")
        return 0

    journal = Journal(top, head(top))
    if arguments.merge:
        report.merge(journal, steps, arguments.merge)
    is_selected = selector(arguments.names)
    require_known(arguments.names, report.build(journal, steps)["steps"])
    if not arguments.status:
        require_clean(top)
    if not arguments.status and not arguments.write:
        # A page that cannot be filled should not be found after hours.
        report.require_quoted(top)
        Runner(top, journal, prepare()).run(steps, is_selected, arguments.minutes)

    outcome = report.build(journal, steps)
    require_known(arguments.names, outcome["steps"])
    selected = [result for result in outcome["steps"] if is_selected(result["name"])]
    show(selected)
    passed = sum(result["result"] == "pass" for result in outcome["steps"])
    print(f"{passed} of {len(outcome['steps'])} steps that are known so far have passed on {journal.commit}")
    # An incomplete report would make the checkout differ from the commit, and the next run would refuse it.
    if arguments.write or (outcome["passed"] and not arguments.status):
        report.write(top, outcome)
        print(f"wrote {report.PAGE} and the pages that quote it")
    return 0 if all(result["result"] == "pass" for result in selected) else 1


def main(top, steps, prepare):
    """Returns the exit code. `prepare` is called before a run, and returns the description of the machine."""
    arguments = parse(sys.argv[1:])
    for number in (signal.SIGTERM, signal.SIGHUP):
        # `nohup` ignores SIGHUP on purpose.
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, signal.default_int_handler)
    try:
        return act(top, steps, arguments, prepare)
    except Refusal as refusal:
        print(f"verify: {refusal}", file=sys.stderr)
        return 2
    except KeyboardInterrupt:
        print("verify: interrupted; `make verify` continues from here", file=sys.stderr)
        return 130
