"""Compares a kept database with what a program has made of it.

Every table, column, row and value must stay, except as listed here. A migration that moves data adds its own
exception, together with a check that the data has arrived.
"""

from databases import Table

# The columns whose values a running node changes.
CHANGING = {
    "audit_index": {"lease_until", "records", "revision", "sealed"},
    "audit_log": {"claims", "end_mac", "frontier", "size", "timeline", "writer_epoch"},
    "audit_progress": {"mac", "reached"},
    # These have a batch's tokens until they expire.
    "audit_segment": {"live", "live_until"},
    "audit_stream": {"mac", "next_seq"},
    # A start encrypts the revision in force again.
    "config_object": {"sealed"},
    # Cosignatures are added.
    "final_head": {"note"},
    # The test `kept_notes_lose_no_member` looks inside.
    "region_note": {"revision", "value"},
}
# The tables from which a running node deletes rows before any `expires_at`.
PRUNED = {"audit_edge", "audit_index"}


def losses(kept: dict[str, Table], found: dict[str, Table], now: int) -> list[str]:
    """Returns all that is missing or changed, in words."""
    lost = set()
    for name, table in kept.items():
        if name not in found:
            lost.add(f"the table {name} is gone")
            continue
        gone = set(table.columns) - set(found[name].columns)
        lost |= {f"the column {name}.{column} is gone" for column in gone}
        steady = set(table.columns) - gone - CHANGING.get(name, set())
        for key, row in table.rows.items():
            if present := found[name].rows.get(key):
                lost |= {f"{name}.{column} has changed" for column in steady if present[column] != row[column]}
            elif name not in PRUNED and row.get("expires_at", now + 1) > now:
                lost.add(f"a row of {name} is gone")
    return sorted(lost)
