"""Ranges of record numbers. A log can have 2^62 records, so no list has an element for each."""

Span = tuple[int, int]  # the first number, and the first one after the range


def others(spans: list[Span], size: int) -> list[Span]:
    """Returns the sorted and coalesced ranges of the numbers below `size` that are in none of the ranges."""
    found = []
    position = 0
    for start, end in sorted([*spans, (size, size)]):
        if position < start <= size:
            found.append((position, start))
        position = max(position, end)
    return found


def within(spans: list[Span], start: int, end: int) -> list[Span]:
    """Returns the parts of the ranges from `start` up to `end`."""
    cut = ((max(first, start), min(after, end)) for first, after in spans)
    return [(first, after) for first, after in cut if first < after]


def as_json(spans: list[Span]) -> list[dict[str, int]]:
    return [{"start": start, "end": end} for start, end in spans]
