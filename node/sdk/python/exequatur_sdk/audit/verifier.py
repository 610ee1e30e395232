"""The section "Verification": each log of a bundle is judged alone, and then what the bundle lacks."""

from collections.abc import Collection, Iterable, Sequence

from . import periods
from .files import LOG, Bundle, Refused, region_of, require
from .keys import Checkpoint, Key, TooFewCosignatures, began_after
from .logs import Log, LogVerifier
from .records import Json

_Path = tuple[str, str]  # `REGION` and `LOG`


def verify(
    bundle: Bundle,
    keys: list[Key],
    earlier: list[Checkpoint],
    quorum: int | None,
    start: int | None = None,
    end: int | None = None,
    demanded: Collection[str] = (),
) -> tuple[Json, bool]:
    """Returns the report, and whether it falls short of what an auditor expects.

    It does if a log is in the report's `refused`, or if the period is not proven. Without a period, it does if there
    is a loss, a gap, or a missing log or region. `start` and `end` replace those of the bundle's period, in seconds
    since 1970. If regions are `demanded`, each must have a log, and the others are taken out of `bundle`.

    Raises Refused if the bundle has no log, if its only log is refused, if all its periods are malformed, or if no log
    has the origin of an earlier checkpoint. Raises ValueError if `start` and `end` leave no period.
    """
    bundle.select(demanded)
    folders = _folders(bundle)
    has_both_ends = start is not None and end is not None
    claimed, malformed = (None, {}) if has_both_ends else periods.claimed(bundle, {region for region, _ in folders})
    period = periods.choose(claimed, start, end)
    refused = _refused_unread(bundle, folders, malformed)
    signed = {path: names for path, names in folders.items() if "checkpoint" in names or _has_heads(names)}
    signed = {path: names for path, names in signed.items() if path not in refused}
    expiring = _expiring_regions(bundle, folders)

    verifier = LogVerifier(bundle, keys, earlier, quorum, period)
    logs: dict[_Path, Log] = {}
    unwitnessed: set[_Path] = set()
    for path, names in signed.items():
        try:
            if log := verifier.verify(*path, names, path[0] in expiring):
                logs[path] = log
        except Refused as fault:
            refused[path] = str(fault)
            if isinstance(fault, TooFewCosignatures):
                unwitnessed.add(path)
    if not {old.origin for old in earlier} <= {log.checkpoint.origin for log in logs.values()}:
        unwitnessed.clear()  # An earlier checkpoint may be that of such a log.
    while faults := _find_deleted(logs):
        refused |= faults
        logs = {path: log for path, log in logs.items() if path not in faults}
    refused = dict(sorted(refused.items()))
    if not logs and (len(refused) == 1 or not (refused or bundle.archives or demanded)):
        raise Refused("".join(f"{'/'.join(path)}: {why}" for path, why in refused.items()) or "the bundle has no log")
    if not refused:  # An earlier checkpoint may be that of a refused log.
        origins = {log.checkpoint.origin for log in logs.values()}
        for old in earlier:
            require(old.origin in origins, f"no log has the origin {old.origin} of an earlier checkpoint")

    of_keys = {key.region for key in keys if key.log}
    regions = bundle.regions | of_keys.intersection(map(region_of, bundle.files))
    regions |= {*map(region_of, bundle.links), *demanded}
    without_log = regions - {region for region, _ in (*logs, *refused)}
    expired_regions = (without_log & expiring).difference(demanded)
    missing_regions = without_log - expired_regions
    named = {(key.region, key.log) for key in keys if key.log and key.region in regions}
    absent = sorted(named - folders.keys() - refused.keys())
    later = {path: times for path in absent if (times := _later(path, keys, logs))}
    lacking = sorted((named | folders.keys()) - logs.keys() - refused.keys() - later.keys())
    expired = [path for path in lacking if path[0] in expiring]
    missing = [path for path in lacking if path[0] not in expiring]

    completeness = None
    unneeded: list[_Path] = []
    if period:
        verdicts = []
        for region in sorted(regions):
            found = [log for log in logs.values() if log.region == region]
            if_lacking = dict.fromkeys(_logs_of(region, expired), "expired_log")
            if_lacking |= dict.fromkeys(_logs_of(region, unwitnessed), "refused")
            broken = _logs_of(region, refused.keys() - unwitnessed)
            verdict = periods.Region(region, found, broken, if_lacking, keys).judge(period)
            verdicts.append(verdict)
            for log in sorted(_logs_of(region, unwitnessed)):
                if {"reason": "refused", "log": log} not in verdict["obstacles"]:
                    unneeded.append((region, log))
                    del refused[region, log]
        completeness = periods.completeness(period, verdicts)
        falls_short = completeness["verdict"] == "not_proven"
    else:
        has_gaps = any(log.losses or log.has_gap or log.lacks_promised for log in logs.values())
        falls_short = bool(missing or missing_regions or not logs) or has_gaps

    counted = sum(name != "README" and name.partition("/")[2] not in ("period", "probe") for name in bundle.files)
    report = {
        "logs": [log.as_json() for log in logs.values()],
        "refused": [_as_json(path) | {"reason": reason} for path, reason in refused.items()],
        "missing_logs": list(map(_as_json, missing)),
        "other_regions": sorted(of_keys - regions),
        "unverified_files": counted - sum(log.verified_files for log in logs.values()),
        "completeness": completeness,
    }
    if missing_regions:
        report["missing_regions"] = sorted(missing_regions)
    if expired_regions:
        report["expired_regions"] = sorted(expired_regions)
    if unneeded:
        report["unwitnessed_logs"] = list(map(_as_json, unneeded))
    if expired:
        report["expired_logs"] = list(map(_as_json, expired))
    if later:
        report["later_logs"] = [_as_json(path) | times for path, times in later.items()]
    return report, falls_short or bool(refused)


def _as_json(path: _Path) -> Json:
    return {"region": path[0], "log": path[1]}


def _logs_of(region: str, paths: Iterable[_Path]) -> list[str]:
    return [path[1] for path in paths if path[0] == region]


def _folders(bundle: Bundle) -> dict[_Path, list[str]]:
    """Returns the names of the files in each `REGION/LOG`, in the order of the paths."""
    folders: dict[_Path, list[str]] = {}
    for parts in sorted(name.split("/", 2) for name in bundle.files):
        if len(parts) == 3 and LOG.fullmatch(parts[1]):
            folders.setdefault((parts[0], parts[1]), []).append(parts[2])
    return folders


def _refused_unread(bundle: Bundle, folders: Collection[_Path], malformed: dict[str, str]) -> dict[_Path, str]:
    """Returns the fault of each log that a link or a malformed period refuses. `malformed` has those by region."""
    of_regions = dict(malformed)
    of_logs = {}
    for link in sorted(bundle.links):
        region, log, *_ = f"{link}/".split("/")
        fault = f"{link} is not a regular file"
        if LOG.fullmatch(log):
            of_logs[region, log] = fault
        else:
            of_regions[region] = fault
    return {path: of_regions[path[0]] for path in folders if path[0] in of_regions} | of_logs


def _has_heads(names: Sequence[str]) -> bool:
    return any(name.startswith("heads/") for name in names)


def _expiring_regions(bundle: Bundle, folders: dict[_Path, list[str]]) -> set[str]:
    """Returns the regions that may have expired files."""
    archives = {region for (region, _), names in folders.items() if _has_heads(names)}
    archives |= {
        region for region, _, rest in (name.partition("/") for name in bundle.files) if rest.startswith("keys/")
    }
    return {region for region in archives if f"{region}/begun" not in bundle.files}


def _find_deleted(logs: dict[_Path, Log]) -> dict[_Path, str]:
    """Finds the deleted records of all logs, and returns the fault of each log whose records were not due."""
    faults = {}
    for path, log in logs.items():
        try:
            log.find_deleted([other for other in logs.values() if other.region == log.region])
        except Refused as fault:
            faults[path] = str(fault)
    return faults


def _later(path: _Path, keys: Sequence[Key], logs: dict[_Path, Log]) -> Json | None:
    """Returns both times of a log that began after the end of the bundle, and None for any other."""
    ends = [log.end for log in logs.values() if log.region == path[0]]
    until = None if None in ends else max((end for end in ends if end is not None), default=None)
    time = began_after(keys, *path)
    is_later = time is not None and until is not None and time > until
    return {"began_after": time, "bundle_until": until} if is_later else None
