"""The command line. Standard output gets the report as JSON, and standard error the verdict in sentences."""

import argparse
import json
import re
import sys
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, timedelta
from typing import NoReturn

from .carried import KeyNames
from .files import LOG, Bundle, Refused, read_file
from .keys import Checkpoint, failover_windows, parse_keys
from .records import Json
from .times import Period
from .verifier import verify

_MOMENT = re.compile(r"\d{4}-\d\d-\d\d([T ]\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d))?")
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_SECOND = timedelta(seconds=1)


class _Parser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        raise ValueError(message)


def _moment(text: str) -> Period:
    """Reads a day in UTC, or a second as in RFC 3339."""
    try:
        if match := _MOMENT.fullmatch(text.upper()):
            start = (datetime.fromisoformat(match[0] if match[1] else f"{text}T00:00:00Z") - _EPOCH) // _SECOND
            if start >= 0:
                return Period(start, start + (1 if match[1] else 86_400))
    except ValueError:
        pass  # The day or the time does not exist.
    raise argparse.ArgumentTypeError(f"{text} is no day or time since 1970: write 2026-10-01 or 2026-10-01T08:00:00Z")


def _time(seconds: int) -> str:
    try:
        return f"{_EPOCH + seconds * _SECOND:%Y-%m-%dT%H:%M:%SZ}"
    except OverflowError:
        return f"{seconds} seconds after 1970"


def _options(arguments: Sequence[str] | None) -> argparse.Namespace:
    parser = _Parser(prog="python -m exequatur_sdk.audit", description="Verifies an audit bundle.", allow_abbrev=False)
    add = parser.add_argument
    add("bundle", metavar="BUNDLE", help="a tar file or a folder")
    add("--keys", metavar="FILE", action="append", default=[], help="a list of keys from another region")
    add("--checkpoint", metavar="FILE", action="append", default=[], help="an earlier checkpoint")
    add("--quorum", metavar="N", type=int, help="how many witnesses must cosign, instead of half of them, rounded up")
    add("--from", metavar="TIME", dest="first", type=_moment, help="the first day or second of the period")
    add("--to", metavar="TIME", dest="last", type=_moment, help="the last day or second of the period")
    add("--region", metavar="NAME", action="append", default=[], help="a region that must have a log; no other counts")
    add("--set-aside", metavar="LOG", action="append", default=[], help="a log that no key names, to leave out")
    options = parser.parse_args(arguments)
    if (options.quorum or 0) < 0:
        parser.error("the quorum is negative")
    if not options.keys and (options.first or options.last or options.quorum is not None):
        parser.error("`--from`, `--to` and `--quorum` need `--keys`")
    if options.set_aside and not options.keys:
        parser.error("`--set-aside` needs `--keys`")
    if not all(map(LOG.fullmatch, options.set_aside)):
        parser.error("a log is 16 hexadecimal digits in lower case")
    return options


def _set_aside(bundle: Bundle, logs: Sequence[str], lists: Sequence[tuple[str, bytes]]) -> list[str]:
    """Leaves out logs that no key names, not even a revoked one, and returns their folders."""
    if not logs:
        return []
    parse_keys(lists)  # It refuses a malformed list.
    documents = [json.loads(content) for _, content in lists]
    named = {row.get("log") for known in documents for row in (*known["keys"], *known.get("revoked", ()))}
    if known_logs := sorted(named.intersection(logs)):
        raise ValueError(f"the keys name the log {known_logs[0]}, so it cannot be set aside")
    return [folder for log in sorted(set(logs)) for folder in bundle.set_aside(log)]


def _concerns(window: Json, report: Json) -> bool:
    """Returns whether a window is of a region with a verified log, and overlaps the period if there is one."""
    if not any(log["region"] == window["region"] for log in report["logs"]):
        return False
    if not report["completeness"]:
        return True
    period = report["completeness"]["period"]
    return bool(window["since"] < period["end"] and (window["until"] is None or period["start"] <= window["until"]))


def _verify(options: argparse.Namespace) -> tuple[Json, bool]:
    lists = [(path, read_file(path)) for path in options.keys]
    bundle = Bundle(options.bundle)
    if bundle.is_folder and not bundle.regions:
        raise ValueError(
            f"{options.bundle} has no log, which would have files such as REGION/LOG/checkpoint: give the place in "
            "`to` of the archive, or that of an unpacked bundle. For one region, add `--region NAME` to that"
        )
    foreign = _set_aside(bundle, options.set_aside, lists)
    bundle.select(options.region)
    carried = KeyNames.carried_by(bundle)
    if not lists and not carried.lists:
        raise ValueError("a bundle needs public keys: add `--keys FILE` with the keys from another region")
    # The auditor's keys and those of the archive are never mixed.
    keys = parse_keys(lists or carried.lists)
    windows = failover_windows(lists or carried.lists)
    earlier = [Checkpoint(read_file(path), path) for path in options.checkpoint]
    start = options.first.start if options.first else None
    end = options.last.end if options.last else None
    report, falls_short = verify(bundle, keys, earlier, options.quorum, start, end, options.region)
    if windows := [window for window in windows if _concerns(window, report)]:
        report["failover_windows"] = windows
    if foreign:
        report["set_aside"] = foreign
    if not lists:
        report["unconfirmed_keys"] = carried.with_fingerprints()
    elif differences := carried.differences(KeyNames(lists)):
        report["key_differences"] = differences
    return report, falls_short


def _sentences(report: Json) -> Iterator[str]:
    if "unconfirmed_keys" in report:
        yield "The archive's keys are not confirmed. What follows is true only if they are genuine."
    yield from (f"A key differs: {difference}" for difference in report.get("key_differences", ()))
    yield from (f"{log}: set aside. Nothing shows who has written its files" for log in report.get("set_aside", ()))
    for log in report["logs"]:
        count = f"cosigned by {len(log['cosigners'])} of {log['witnesses']} regions"
        names = ": " + ", ".join(log["cosigners"]) if log["cosigners"] else ""
        yield f"{log['region']}/{log['log']}: {count}{names}"
    for log in report.get("unwitnessed_logs", ()):
        yield f"{log['region']}/{log['log']}: not verified, for too few cosignatures. The period does not need it"
    for region in (*report.get("missing_regions", ()), *report.get("expired_regions", ())):
        yield f"{region}: there is no log that can be verified"
    for window in report.get("failover_windows", ()):
        end = "on, with no end in the keys" if window["until"] is None else f"to {_time(window['until'])}"
        yield (
            f"{window['stand_in']} could sign under the issuer of {window['region']} from {_time(window['since'])} "
            f"{end}. Those tokens are only in the logs of {window['stand_in']}"
        )
    if not (completeness := report["completeness"]):
        yield "Completeness was not checked, so records may be missing. To check a period, give `--from` and `--to`."
        return
    yield f"Period from {_time(completeness['period']['start'])} to {_time(completeness['period']['end'] - 1)}"
    for region in completeness["regions"]:
        details = [" ".join(obstacle.values()) for obstacle in region["obstacles"]]
        if region["verdict"] == "partly_deleted":
            details.append(f"the region has deleted at most {region['deleted']} of the period's records on time")
        verdict = region["verdict"].replace("_", " ")
        yield f"{region['region']}: {verdict}" + (f" ({', '.join(details)})" if details else "")
    if report["other_regions"]:
        yield f"Nothing is said about these regions, which the keys name too: {', '.join(report['other_regions'])}"


def _say(text: str) -> None:
    # Names from a bundle reach the terminal without control characters.
    print(text.encode("unicode_escape").decode(), file=sys.stderr)


def main(arguments: Sequence[str] | None = None) -> int:
    """Runs the command, and returns the exit code that the section "Verification" defines."""
    try:
        report, falls_short = _verify(_options(arguments))
        print(json.dumps(report, separators=(",", ":")), flush=True)
    except Exception as error:  # tarfile raises many types for a broken file.
        _say(f"error: {str(error) or type(error).__name__}")
        return 3 if isinstance(error, Refused) else 1
    for sentence in _sentences(report):
        _say(sentence)
    for log in report["refused"]:
        _say(f"error: {log['region']}/{log['log']}: {log['reason']}")
    if report["refused"]:
        return 3
    if "unconfirmed_keys" in report:
        _say("error: the archive's keys are not confirmed: add `--keys FILE` with the keys from another region")
        return 4
    if falls_short:
        has_period = report["completeness"] is not None
        _say(
            "error: the period is not proven" if has_period else "error: the bundle has a loss or a gap, or lacks a log"
        )
    return 4 if falls_short else 0
