"""Records and reports the results of the steps in steps.mk. make calls it from the top of the repository."""

import argparse
import signal
import sys

import report
import results
from record import record
from results import REPORTED, Refusal


def run_step(arguments, steps):
    step = arguments.step
    if step not in steps:
        raise Refusal(f"there is no step `{step}`: `make verify-status` lists them")
    result = results.latest(step)
    if arguments.again or results.objection(result, step in arguments.series_steps):
        result = record(step, arguments.command)
    reason = f": {result['reason']}" if result.get("reason") else ""
    print(f"{step}: {result['result']} on {result['commit'][:8]}{reason}")
    if result["result"] == "not checked":
        print(f"{step}: to check them, set ADVISORY_DB to a current clone of RustSec's database")
    return 1 if result["result"] == "fail" else 0


def show_status(arguments, steps):
    missing = 0
    for step in steps:
        result = results.latest(step)
        objection = results.objection(result, step in arguments.series_steps)
        missing += bool(objection)
        word = "outdated" if objection and result["result"] in ("pass", "not checked") else result["result"]
        print(f"{word:12} {step:32} {result.get('commit', ''):8.8} {objection or result.get('reason') or ''}".rstrip())
    if missing:
        raise Refusal(f"a release lacks {missing} of {len(steps)} results: run `make verify` and `make verify-series`")
    if any(results.latest(step) != results.read(REPORTED, step) for step in steps):
        raise Refusal(f"{REPORTED} lacks new results: run `make report`, and commit what it writes")
    report.require_quoted(arguments.commit_steps, arguments.series_steps)
    # A tag names HEAD, and all of the above has read the checkout.
    if changes := results.git("status", "--porcelain", "--untracked-files=all").splitlines():
        raise Refusal(f"a change of {changes[0][3:]} is not committed: commit or restore it")


def write_report(arguments, steps):
    if arguments.check:
        report.require_quoted(arguments.commit_steps, arguments.series_steps)
        return
    for step in steps:
        if (result := results.latest(step)) != results.read(REPORTED, step):
            results.write(REPORTED, step, result)
    for path in set(REPORTED.rglob("*.json")) - {REPORTED / f"{step}.json" for step in steps}:
        path.unlink()
        print(f"removed {path}, whose step no longer exists")
    for page, text in report.changed_pages(arguments.commit_steps, arguments.series_steps).items():
        page.write_text(text, encoding="utf-8")
        print(f"wrote {page}")


def parse():
    parser = argparse.ArgumentParser(prog="verify", description=__doc__)
    parser.add_argument("--commit-steps", type=str.split, required=True)
    parser.add_argument("--series-steps", type=str.split, required=True)
    commands = parser.add_subparsers(required=True)
    recording = commands.add_parser("record")
    recording.add_argument("--again", action="store_true", help="run the step although its result counts")
    recording.add_argument("step")
    recording.add_argument("command", nargs=argparse.REMAINDER)
    recording.set_defaults(action=run_step)
    commands.add_parser("status").set_defaults(action=show_status)
    reporting = commands.add_parser("report")
    reporting.add_argument("--check", action="store_true", help=f"only require that the pages quote {REPORTED}")
    reporting.set_defaults(action=write_report)
    return parser.parse_args()


def interrupt(number, frame):
    # make passes SIGTERM on, so it can arrive twice. The second must not stop the ending of the step's processes.
    signal.signal(number, lambda *_: None)
    raise KeyboardInterrupt


def main():
    arguments = parse()
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        # `nohup` ignores SIGHUP on purpose.
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, interrupt)
    try:
        return arguments.action(arguments, arguments.commit_steps + arguments.series_steps)
    except (Refusal, OSError) as refusal:
        return f"verify: {refusal}"
    except KeyboardInterrupt:
        return "verify: interrupted; the same command continues with this step"


sys.exit(main())
