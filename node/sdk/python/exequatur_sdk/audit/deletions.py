"""The section "Deleted records": which of the records that a bundle lacks were deleted, and whether they were due."""

import heapq
import itertools
from dataclasses import dataclass

from .files import require
from .records import ORDER_MARGIN, Json, is_number
from .spans import Span

Deleted = tuple[int, int, int]  # a range of records, and the cut-off of each of them


@dataclass(frozen=True)
class Deletion:
    """A `records_pruned` that names records."""

    of_log: str
    spans: list[Span]
    cutoff: int

    @staticmethod
    def of(log: str, number: int, record: Json) -> "Deletion | None":
        """Returns None if the record names nothing. Raises Refused if it breaks rule 1 or 2."""
        if record["event"] != "records_pruned":
            return None
        of_log, rows = map(record.get, ("of_log", "records"))
        times = [record.get("requests_before"), record.get("changes_before")]
        if type(of_log) is not str or type(rows) is not list or not all(map(is_number, times)):
            return None
        for row in rows:
            if type(row) is not dict or row.keys() != {"start", "end"} or not all(map(is_number, row.values())):
                return None
        spans = [(row["start"], row["end"]) for row in rows]
        if any(start >= end for start, end in spans):
            return None
        cutoff = max(record["requests_before"], record["changes_before"])
        require(cutoff <= record["at"], f"record {number} deletes records until {cutoff}, after its own time")
        is_earlier = of_log != log or all(end <= number for _, end in spans)
        require(is_earlier, f"record {number} deletes records that are not before it")
        return Deletion(of_log, spans, cutoff)


def deleted(deletions: list[Deletion], lacking: list[Span], times: dict[int, int]) -> list[Deleted]:
    """Returns the parts of `lacking` that the deletions of one log name. Raises Refused if rule 3 is broken.

    `times` has the time of each proven record that a lacking one follows, by its number.
    """
    named = sorted((start, end, deletion.cutoff) for deletion in deletions for start, end in deletion.spans)

    # Between two neighbouring borders all records lack or none does, and the same deletions name them.
    borders = sorted({border for span in (*named, *lacking) for border in span[:2]})
    changes = {border: is_start for span in lacking for border, is_start in zip(span, (True, False))}
    waiting = named[::-1]
    begun: list[tuple[int, int]] = []  # a heap of the negated cut-off and the end, so the latest cut-off is first
    is_lacking = False
    found = []
    for start, end in itertools.pairwise(borders):
        is_lacking = changes.get(start, is_lacking)
        while waiting and waiting[-1][0] <= start:
            _, named_end, cutoff = waiting.pop()
            heapq.heappush(begun, (-cutoff, named_end))
        while begun and begun[0][1] <= start:
            heapq.heappop(begun)
        if is_lacking and begun:
            cutoff = -begun[0][0]
            before = times.get(start - 1)
            was_due = before is None or cutoff + ORDER_MARGIN > before
            require(was_due, f"record {start} was deleted as older than {cutoff}, but the one before is from {before}")
            found.append((start, end, cutoff))
    return found
