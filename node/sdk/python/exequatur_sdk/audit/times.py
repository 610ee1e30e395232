"""What the section "Periods" needs to know of the records. It is gathered in one pass, so no record is kept."""

from dataclasses import dataclass, field
from typing import NamedTuple

from .records import ORDER_MARGIN, End, Heartbeat


class Period(NamedTuple):
    """The times from `start` up to, but not including, `end`, in seconds since 1970."""

    start: int
    end: int


class Borders:
    """Steps 3 to 5, as far as the proven records of a log decide them."""

    def __init__(self, period: Period):
        self._period = period
        self.first: int | None = None  # `F`, if a proven record is from `start` or later
        self.opener = 0
        self.closer: int | None = None
        self._closer_time = 0
        self._latest = 0

    def note(self, number: int, at: int) -> None:
        """Takes the next proven record."""
        if self.first is None:
            if at >= self._period.start:
                self.first = number
            elif self._latest <= at + ORDER_MARGIN < self._period.start:
                self.opener = number
            self._latest = max(self._latest, at)
        # The clock was set back, so more records of the period may follow.
        if self._closer_time > at + ORDER_MARGIN:
            self.closer = None
        if self.closer is None and at >= self._period.end + ORDER_MARGIN:
            self.closer = number
            self._closer_time = at


@dataclass
class Roster:
    """What heartbeats say about the logs of a region. The dictionaries have an entry for each log."""

    times: set[int] = field(default_factory=set)
    named_at: dict[str, int] = field(default_factory=dict)  # the earliest time of a heartbeat that names the log
    ended_at: dict[str, int] = field(default_factory=dict)  # the same of one that has `ended` for it
    ends: dict[str, End] = field(default_factory=dict)  # the stated end

    def note(self, heartbeat: Heartbeat) -> None:
        self.times.add(heartbeat.time)
        for log, end in heartbeat.logs:
            self._note_log(log, heartbeat.time, end)

    def extend(self, other: "Roster") -> None:
        self.times |= other.times
        for log, time in other.named_at.items():
            self._note_log(log, time, None)
        for log, end in other.ends.items():
            self._note_log(log, other.ended_at[log], end)

    def _note_log(self, log: str, time: int, end: End | None) -> None:
        self.named_at[log] = min(time, self.named_at.get(log, time))
        if end:
            self.ended_at[log] = min(time, self.ended_at.get(log, time))
            self.ends[log] = end.merge(self.ends.get(log, end))
