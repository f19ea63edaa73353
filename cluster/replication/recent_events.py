"""The newest events that this node applied. They are not part of the replicated state.

To save memory, older events are stored by column, with one sequence for each field. If all values
in a column are equal, the value is stored only once.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice, repeat, takewhile
from typing import Any

from quorate.base.values.events import Event, Position

PLAIN_EVENTS = 1_000  # The newest events are read most often, so this many are not in columns.
# Smaller groups of events are not stored by column, because that would save too little memory.
_COLUMN_EVENTS_MIN = 8


class _Columns:
    """Consecutive events, stored by column. Any thread may iterate over them."""

    __slots__ = ("_columns", "_count", "ends")

    def __init__(self, events: tuple[Event, ...]) -> None:
        self.ends = first, last = events[0], events[-1]
        self._count = count = len(events)
        # Comparing the ends first avoids counting in most columns whose values differ.
        columns: list[Sequence[Any]] = [
            column[:1] if column[0] == column[-1] and column.count(column[0]) == count else column
            for column in zip(*events, strict=True)
        ]
        if first.index == last.index:  # Within one entry, the offsets (column 1) are consecutive.
            columns[1] = range(first.offset, last.offset + 1)
        self._columns = tuple(columns)

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[Event]:
        columns = [
            column if len(column) > 1 else repeat(column[0], len(self)) for column in self._columns
        ]
        return map(Event._make, zip(*columns, strict=True))


_Group = tuple[Event, ...] | _Columns


class History:
    """The newest events that this node applied, in numbered groups: usually one per log entry."""

    def __init__(self, newest: Position, *, events_max: int) -> None:
        self._events_max = events_max
        self._entries: deque[_Group] = deque()
        # The newest groups in `_entries`, which have not been converted to columns.
        self._plain: deque[tuple[Event, ...]] = deque()
        self._plain_events = 0
        self._events = 0
        self._dropped = newest  # The position of the newest event that is no longer kept.
        self.first = 0  # The sequence number of the oldest stored group of events.

    @property
    def end(self) -> int:
        """The number that the next group will get."""
        return self.first + len(self._entries)

    @property
    def newest(self) -> Position:
        """The position of the newest event, even if it is no longer kept."""
        return _end_of(self._entries[-1]) if self._entries else self._dropped

    def __getitem__(self, number: int) -> tuple[Event, ...]:
        return tuple(self._entries[number - self.first])

    def groups(self, number: int, last: int) -> Sequence[Iterable[Event]]:
        """Return the event groups from group *number* up to the log index *last*.

        The final group may extend beyond *last*.
        """
        entries = islice(self._entries, number - self.first, None)
        return list(takewhile(lambda group: _ends(group)[0].index <= last, entries))

    def add(self, events: tuple[Event, ...]) -> None:
        """Add the events of one entry, and drop the oldest ones above the limit."""
        self._entries.append(events)
        self._events += len(events)
        self._plain.append(events)
        self._plain_events += len(events)
        while self._plain_events - len(self._plain[0]) >= PLAIN_EVENTS:
            self._compact_oldest()
        while self._events > self._events_max:
            gone = self._entries.popleft()
            self.first += 1
            self._events -= len(gone)
            self._dropped = _end_of(gone)

    def _compact_oldest(self) -> None:
        """Convert the oldest plain group to columns, unless it is small or was already dropped."""
        from_end = len(self._plain)
        events = self._plain.popleft()
        self._plain_events -= len(events)
        if len(events) >= _COLUMN_EVENTS_MIN and from_end <= len(self._entries):
            self._entries[-from_end] = _Columns(events)

    def restart(self, newest: Position) -> None:
        """Drop all events and resume after *newest*. Used when this node has skipped events."""
        self.first = self.end + 1  # Skip a group number, so that every reader detects the gap.
        self._entries.clear()
        self._events = 0
        self._dropped = newest

    def find(self, position: Position) -> int | None:
        """Return the number of the first group that has events after *position*.

        Return None if some events after *position* are no longer kept.
        """
        if position < self._dropped:
            return None
        return self.first + bisect_right(self._entries, position, key=_end_of)


def _ends(group: _Group) -> tuple[Event, Event]:
    """The first and the last event of *group*."""
    return group.ends if isinstance(group, _Columns) else (group[0], group[-1])


def _end_of(group: _Group) -> Position:
    return _ends(group)[1].position
