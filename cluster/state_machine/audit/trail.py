"""The records of the audit trail, and the rule that bounds them.

Each action has its own byte quota, so no number of cancellations displaces the record of a backup.
When a quota is exceeded, the caller with the most records loses its oldest, so a busy application
does not displace what a person did.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from typing import NamedTuple

DAY_MS = 86_400_000
RETENTION_MS = 90 * DAY_MS
ACTION_BYTES_MAX = 1 << 20
RECORD_BYTES = 400  # The memory of a record without its target and details.


class Record(NamedTuple):
    """One thing that somebody did."""

    number: int  # Counts from 1, without gaps.
    wall_ms: int  # Its retention counts from here.
    date_ms: int  # It stays as it is when the clocks are set.
    action: str
    by: str | None
    target: str | None
    details: str  # A JSON object, in ASCII.
    is_done: bool  # False: it was requested, and the record does not say what came of it.

    @property
    def size(self) -> int:
        """How much the record counts against the quota of its action."""
        return RECORD_BYTES + len(self.target or "") + len(self.details)


class ActionLog:
    """The records of one action, by caller, the oldest first."""

    def __init__(self) -> None:
        self.by_caller: dict[str | None, deque[Record]] = {}
        self.bytes_used = 0

    def first_to_go(self) -> Record:
        """The oldest record of the callers that have the most."""
        return max(self.by_caller.values(), key=lambda kept: (len(kept), -kept[0].number))[0]


class Trail:
    """All records that are kept."""

    def __init__(self) -> None:
        self.retention_ms = RETENTION_MS
        self.newest_number = 0
        self.dropped: dict[str, int] = {}  # By action: how many records the quota displaced.
        self.by_number: OrderedDict[int, Record] = OrderedDict()
        self.by_action: dict[str, ActionLog] = {}
        self.oldest: Record | None = None

    def append(self, record: Record) -> None:
        """Keep a record that is newer than all others, and enforce the quota of its action."""
        self.by_number[record.number] = record
        self.oldest = self.oldest or record
        log = self.by_action.setdefault(record.action, ActionLog())
        log.by_caller.setdefault(record.by, deque()).append(record)
        log.bytes_used += record.size
        while log.bytes_used > ACTION_BYTES_MAX:
            self.remove(log.first_to_go())
            self.dropped[record.action] = self.dropped.get(record.action, 0) + 1

    def remove(self, record: Record) -> None:
        """Remove a record, which must be its caller's oldest of that action."""
        del self.by_number[record.number]
        self.oldest = next(iter(self.by_number.values()), None)
        log = self.by_action[record.action]
        log.bytes_used -= record.size
        log.by_caller[record.by].popleft()
        if not log.by_caller[record.by]:
            del log.by_caller[record.by]
