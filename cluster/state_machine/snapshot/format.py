"""The format of snapshots: the sections that `writer.py` writes and `reader.py` reads.

A section is a tuple that begins with its sequence number and contains only values that msgpack
supports. Sections are small, so the writer and the reader need no second copy of the state and
never block for long. Records are stored in columns. There is one column per field, in the order in
which the fields are declared. New fields are appended with a default.

Derived data (sub-queues, worker groups, timers, the listing, counts by status) is not stored. The
reader rebuilds it with the code that normally updates it. Tables and worker sessions are restored
in their original order. A queue partition without tasks is not restored, which has no visible
effect.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import fields
from types import MappingProxyType
from typing import Any, NamedTuple

from quorate.cluster.state_machine.model import Run, Task, Worker
from quorate.cluster.state_machine.operations.records import Operation
from quorate.cluster.state_machine.schedules.records import Schedule

SNAPSHOT_VERSION = 3  # The newest version that this program supports.

Section = tuple[Any, ...]  # The section's sequence number, its type, and its content.

# The fields of `State` that the header stores after the version and the hash. Add new ones only at
# the end.
HEADER = (
    *("now.index", "now.term", "now.cluster_ms", "now.wall_ms"),
    *("lease_ms", "heartbeat_ms", "grace_until_ms"),
    *("newest_number", "newest_place", "newest_token"),
    *("memory_bytes_max", "bytes_used", "bytes_ended", "machine_version"),
    "calendar_offset_ms",
    "term_starts",
    "set_backs",
)
# Fields that are derived or stored separately. They must be the last fields of their records.
_FOLLOWS = ("run", "timer", "timeout", "seat")
FIELDS: Mapping[type, tuple[str, ...]] = MappingProxyType(
    {
        record: tuple(field.name for field in fields(record) if field.name not in _FOLLOWS)
        for record in (Task, Run, Worker, Operation, Schedule)
    }
)
# Fields with few distinct values. Each distinct value is stored only once per section. After
# loading, records with equal values share one object.
SHARED = (
    *("kind", "extras", "created", "status", "worker_id", "node"),
    *("progress_content_type", "result_content_type"),
    *("namespace", "queues", "types", "tags", "code_version"),
)
# The counters of all schedules. Add new ones only at the end.
SCHEDULE_COUNTS = ("newest_number", "submitted_ever", "missed_ever", "skipped_ever")


class Form(NamedTuple):
    """One version of the snapshot format: which fields of the state and its records are stored."""

    version: int
    header: tuple[str, ...]
    fields: Mapping[type, tuple[str, ...]]


def _released(version: int, *, header: str, last: Mapping[type, str]) -> Form:
    """A released format, whose header and records end with the named fields."""
    stored = {
        record: FIELDS[record][: FIELDS[record].index(name) + 1] for record, name in last.items()
    }
    return Form(version, HEADER[: HEADER.index(header) + 1], MappingProxyType(stored))


# Each format, after the first state machine version that uses it. The newest comes first.
_FORMS = (
    (4, Form(SNAPSHOT_VERSION, HEADER, FIELDS)),
    (
        3,
        _released(
            2,
            header="calendar_offset_ms",
            last={
                Task: "has_key",
                Run: "code_version",
                Worker: "ahead",
                Operation: "by",
                Schedule: "skipped",
            },
        ),
    ),
    (
        0,
        _released(
            1,
            header="machine_version",
            last={
                Task: "expires_at_ms",
                Run: "timeline",
                Worker: "newest_token",
                Operation: "finished_ms",
            },
        ),
    ),
)


def form_of(machine_version: int) -> Form:
    """The snapshot format for a state machine version.

    Every release that supports *machine_version* can read this format.
    """
    return next(form for first, form in _FORMS if machine_version >= first)
