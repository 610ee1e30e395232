"""The sections "Records" and "Heartbeats": files of records, and the events that a verifier reads."""

import json
import zlib
from dataclasses import dataclass
from typing import Any

from .files import FILE_BYTES_MAX, require

Json = dict[str, Any]

# `M` of the page, in seconds: no record is older by more than this than one before it in its log.
ORDER_MARGIN = 20
_RECORD_OFFSET = 64  # after the salt and the digest
_LOSS_CAUSES = ("failover", "unknown", "changed")
_LOSSES = {"log_continued": "predecessor", "records_lost": "of_log"}


def is_number(value: object) -> bool:
    """Returns whether a JSON value is a size or a time."""
    return type(value) is int and 0 <= value < 1 << 64


def entries(file: bytes, width: int, is_kept: bool, path: str) -> list[bytes]:
    """Returns the entries of a file of records. Raises Refused unless it has `width` of them and nothing else.

    Only a file below `tile/kept` has empty entries.
    """
    content = _content(file)
    found: list[bytes] = []
    end = 0
    while end < len(content) and len(found) < width:
        start = end + 2
        end = start + int.from_bytes(content[end:start])
        found.append(content[start:end])
    are_entries = all(len(entry) >= _RECORD_OFFSET or (is_kept and not entry) for entry in found)
    is_whole = len(found) == width and end == len(content)
    require(are_entries and is_whole, f"{path} is malformed: it is not a list of {width} entries")
    return found


def _content(file: bytes) -> bytes:
    member = zlib.decompressobj(wbits=31)
    try:
        content = member.decompress(file, FILE_BYTES_MAX + 1)
    except zlib.error:
        return file
    return content if member.eof and not member.unused_data and len(content) <= FILE_BYTES_MAX else file


def parse(entry: bytes) -> Json | None:
    """Returns the record of an entry, or None if it has none."""
    try:
        record = json.loads(entry[_RECORD_OFFSET:].decode(), parse_constant=int)  # `int` refuses `NaN`.
    except (RecursionError, ValueError):
        return None
    valid = isinstance(record, dict) and is_number(record.get("at")) and type(record.get("event")) is str
    if valid and record["event"] in _LOSSES:
        # A loss that cannot be read must not pass for no loss.
        has_numbers = all(is_number(record.get(member)) for member in ("lost_records", "lost_from", "lost_until"))
        valid = (
            has_numbers and type(record.get(_LOSSES[record["event"]])) is str and record.get("cause") in _LOSS_CAUSES
        )
    return record if valid else None


@dataclass(frozen=True)
class Loss:
    """A record which says that a log has lost records, or may have."""

    record: int
    of_log: str
    lost_from: int
    lost_until: int

    @staticmethod
    def of(number: int, record: Json) -> "Loss | None":
        if record["event"] not in _LOSSES:
            return None
        return Loss(number, record[_LOSSES[record["event"]]], record["lost_from"], record["lost_until"])


@dataclass(frozen=True)
class End:
    """What `logs[].ended` of one or more heartbeats says."""

    records: int
    until: int
    lost_from: int | None

    def merge(self, other: "End") -> "End":
        lost_from = min((time for time in (self.lost_from, other.lost_from) if time is not None), default=None)
        return End(max(self.records, other.records), max(self.until, other.until), lost_from)


@dataclass(frozen=True)
class Heartbeat:
    time: int  # the earlier one of `known_at` and `at`
    logs: list[tuple[str, End | None]]

    @staticmethod
    def of(record: Json) -> "Heartbeat | None":
        """Returns None for another event, and if a member is missing or ill-typed."""
        if (
            record["event"] != "heartbeat"
            or not is_number(record.get("known_at"))
            or type(record.get("logs")) is not list
        ):
            return None
        logs: list[tuple[str, End | None]] = []
        for row in record["logs"]:
            if type(row) is not dict or type(row.get("log")) is not str:
                return None
            match row.get("ended"):
                case None:
                    logs.append((row["log"], None))
                case {"records": records, "until": until} as ended if is_number(records) and is_number(until):
                    if (lost_from := ended.get("lost_from")) is not None and not is_number(lost_from):
                        return None
                    logs.append((row["log"], End(records, until, lost_from)))
                case _:
                    return None
        return Heartbeat(min(record["known_at"], record["at"]), logs)
