"""The section "Periods": whether the logs of a region have every record of a period. Steps are those of the page."""

import json
from collections.abc import Collection, Mapping, Sequence

from . import spans
from .files import Bundle, Refused
from .keys import Key, began_after
from .logs import Log
from .records import ORDER_MARGIN, End, Json, is_number
from .times import Period, Roster

_PERIOD_BYTES_MAX = 1024
_VERDICTS = ("not_proven", "partly_deleted", "complete")


def claimed(bundle: Bundle, regions: Collection[str]) -> tuple[Period | None, dict[str, str]]:
    """Returns the period that the regions share, and the fault of each region whose file is malformed.

    Raises Refused if that of every region is.
    """
    stated = []
    faults = {}
    for region in sorted(set(regions) - bundle.archives):
        if f"{region}/period" in bundle.files:
            try:
                stated.append(_read(bundle, f"{region}/period"))
            except Refused as fault:
                faults[region] = str(fault)
                if len(faults) == len(regions):
                    raise
    if not stated or len(stated) + len(faults) < len(regions):
        return None, faults
    shared = Period(max(period.start for period in stated), min(period.end for period in stated))
    return (shared if shared.start < shared.end else None), faults


def choose(shared: Period | None, start: int | None, end: int | None) -> Period | None:
    """Returns the period to check: that of the bundle, with the ends that the auditor has given.

    Raises ValueError if the auditor's choice leaves no period.
    """
    if start is None and end is None:
        return shared
    if end is None:
        if shared is None:
            raise ValueError("the bundle names no period, so the period has no end: add `--to`")
        end = shared.end
    if start is None:
        start = shared.start if shared else 0
    if start >= end:
        raise ValueError(f"the period from {start} up to {end} is empty: give a `--from` that is not after `--to`")
    return Period(start, end)


def _read(bundle: Bundle, path: str) -> Period:
    content = bundle.read(path)
    try:
        # As a tuple of pairs, an object shows a member that it has twice.
        members = json.loads(content.decode(), object_pairs_hook=tuple) if len(content) <= _PERIOD_BYTES_MAX else None
    except (RecursionError, ValueError):
        members = None
    if type(members) is tuple and sorted(name for name, _ in members) == ["end", "start"]:
        period = Period(**dict(members))
        if all(map(is_number, period)) and period.start < period.end:
            return period
    raise Refused(f"{path} is not a period")


def completeness(period: Period, regions: list[Json]) -> Json:
    """Returns the verdict on a bundle from those on its regions, of which there is at least one."""
    verdict = min((region["verdict"] for region in regions), key=_VERDICTS.index)
    return {"period": period._asdict(), "verdict": verdict, "regions": regions}


class Region:
    """The logs of one region that are verified or refused, and the keys that name others.

    `if_lacking` has the reason against a log that the period needs and that is neither, unless it is `missing_log`.
    """

    def __init__(
        self,
        name: str,
        logs: Sequence[Log],
        refused: Collection[str],
        if_lacking: Mapping[str, str],
        keys: Sequence[Key],
    ):
        self._name = name
        self._logs = {log.log: log for log in logs}
        self._refused = refused
        self._if_lacking = if_lacking
        self._keys = [key for key in keys if key.region == name]
        self._roster = Roster()
        for log in logs:
            self._roster.extend(log.roster)

    def judge(self, period: Period) -> Json:
        obstacles: list[Json] = [{"reason": "refused", "log": log} for log in sorted(self._refused)]
        roster_time = min((time for time in self._roster.times if time >= period.end + ORDER_MARGIN), default=None)
        if roster_time is None:
            obstacles.append({"reason": "no_roster"})
        needed = sorted(self._needed(period, roster_time).difference(self._refused))
        obstacles += [{"reason": "lost", "log": log} for log in self._lost(period, needed)]
        deleted = 0
        for log in needed:
            reasons, count = self._check(period, log)
            obstacles += [{"reason": reason, "log": log} for reason in reasons]
            deleted += count
        verdict = "not_proven" if obstacles else "partly_deleted" if deleted else "complete"
        return {"region": self._name, "verdict": verdict, "deleted": deleted, "obstacles": obstacles}

    def _closer(self, name: str) -> int | None:
        log = self._logs.get(name)
        return log.borders.closer if log and log.borders else None

    def _end(self, name: str) -> End | None:
        """Step 2: returns the stated end of a log, unless it is refuted."""
        end = self._roster.ends.get(name)
        sizes = [key.anchored for key in self._keys if key.log == name]
        sizes.append(self._logs[name].size if name in self._logs else 0)
        return None if end and end.lost_from is None and max(sizes) > end.records else end

    def _needed(self, period: Period, roster_time: int | None) -> set[str]:
        """Step 6: returns the logs of the region."""
        logs = set(self._logs)
        for name in {key.log for key in self._keys if key.log}:
            time = began_after(self._keys, self._name, name)
            if time is None or time < period.end:
                logs.add(name)
        if roster_time is None:
            return logs | self._roster.named_at.keys()
        while True:
            logs |= {log for log, time in self._roster.named_at.items() if time <= roster_time}
            open_ends = (
                time for log, time in self._roster.ended_at.items() if log in logs and self._closer(log) is None
            )
            risen = max(open_ends, default=roster_time)
            if risen <= roster_time:
                return logs
            roster_time = risen

    def _lost(self, period: Period, needed: Sequence[str]) -> list[str]:
        """Step 7: returns the logs with a loss that concerns the period."""
        losses = [(loss.of_log, loss.lost_from, loss.lost_until) for log in self._logs.values() for loss in log.losses]
        ends = ((name, self._end(name)) for name in needed)
        losses += [(name, end.lost_from, end.until) for name, end in ends if end and end.lost_from is not None]
        return sorted({log for log, first, last in losses if first < period.end and last >= period.start})

    def _check(self, period: Period, name: str) -> tuple[list[str], int]:
        """Steps 8 to 10: returns the reasons against a log, and how many deleted records may be of the period."""
        log = self._logs.get(name)
        borders = log.borders if log else None
        end = self._end(name)
        if end and (end.records == 0 or end.until < period.start) and (borders is None or borders.first is None):
            return [], 0
        if log is None or borders is None:
            return [self._if_lacking.get(name, "missing_log")], 0
        reasons = []
        if borders.closer is not None:
            run_end = borders.closer + 1
        elif end and log.size >= end.records:
            run_end = end.records
        else:
            reasons.append("false_end" if end is None and name in self._roster.ends else "unfinished")
            run_end = log.proven[-1][1] if log.proven else 0

        early = [(start, after) for start, after, cutoff in log.deleted if cutoff + ORDER_MARGIN <= period.start]
        early = spans.within(early, 0, log.size if borders.first is None else borders.first)
        opener = max([borders.opener, *(after - 1 for _, after in early)])
        absent = spans.within(log.absent, opener, run_end)
        reasons += ["expired"] if spans.within(absent, 0, log.expired_before) else []
        reasons += ["gap"] if spans.within(absent, log.expired_before, run_end) else []
        late = [(start, after) for start, after, cutoff in log.deleted if cutoff > period.start]
        return reasons, sum(after - start for start, after in spans.within(late, opener, run_end))
