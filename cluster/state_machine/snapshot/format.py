"""The format of snapshots: what `writer.py` writes and `reader.py` reads.

A section is a tuple that begins with its sequence number and its name, and contains only values
that msgpack supports. Sections are small, so the writer and the reader need no second copy of the
state and never block for long. The parts of the state declare their sections (`parts.py`), which
come in this order: the header, those that tasks depend on, those of the tables, all others.

Derived data (sub-queues, worker groups, timers, the listing, counts by status) is not stored. The
parts rebuild it with the code that normally updates it. Tables and worker sessions are restored
in their original order. A queue partition without tasks is not restored, which has no visible
effect.
"""

from __future__ import annotations

from typing import Any, NamedTuple

SNAPSHOT_VERSION = 12  # The newest version that this program supports.

NumberedSection = tuple[Any, ...]  # The section's sequence number, its name, and its values.

# The fields of `State` that the header stores after the version and the hash. Add new ones only at
# the end.
HEADER = (
    "now.index", "now.term", "now.cluster_ms", "now.wall_ms",
    "lease_ms", "heartbeat_ms", "grace_until_ms",
    "newest_number", "newest_arrival", "newest_token",
    "memory_bytes_max", "bytes_used", "bytes_ended", "machine_version",
    "calendar_offset_ms",
    "term_starts", "set_backs", "newest_body",
    "wall_leads",
)  # fmt: skip


class Format(NamedTuple):
    """One version of the snapshot format. Each `Layout` says which fields of records it stores."""

    version: int
    header: tuple[str, ...]


def format_of(machine_version: int) -> Format:
    """The format that every release with this state machine version can read."""
    if machine_version <= 2:
        return Format(1, HEADER[: HEADER.index("machine_version") + 1])
    if machine_version == 3:
        return Format(2, HEADER[: HEADER.index("calendar_offset_ms") + 1])
    if machine_version == 4:
        return Format(3, HEADER[: HEADER.index("newest_body") + 1])
    if machine_version <= 12:  # Versions 5 to 12 have the formats 4 to 11.
        return Format(machine_version - 1, HEADER)
    return Format(SNAPSHOT_VERSION, HEADER)
