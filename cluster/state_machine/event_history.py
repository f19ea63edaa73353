"""The newest events of the cluster, and the timeline of each task.

The events are part of the state, so they are the same on every node, and a reader that was
disconnected can continue on any node. The number and total size of the stored events are limited.
Older events are dropped, and a reader that needs them gets `EventsGone`.

A *timeline* lists the transitions of one task. To save memory, it is stored as one flat tuple:
`(dropped, *entry, *entry, …)`. Only the newest transitions are kept, and `dropped` counts the older
ones. The submission is not stored, because it can be derived from the task's fields. So a task
needs no timeline until its status first changes.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from itertools import islice, takewhile
from operator import itemgetter
from types import MappingProxyType
from typing import Any, Final, NamedTuple

from quorate.base.values.events import Event, Position
from quorate.cluster.state_machine.model import TaskStatus

EVENTS_MAX = 10_000
BYTES_MAX = 4 * 1024 * 1024
EVENT_BYTES: Final = 300  # The memory that one event takes, excluding its error message.

ERASED: Final = "(erased)"  # It takes the place of a text.
START: Final = Position(0, 0)  # The position before all events: the log starts at index 1.

_position = itemgetter(0, 1)


class Ring:
    """The newest events, in order."""

    __slots__ = ("_events", "_first", "_texts", "bytes_used", "dropped")

    def __init__(self) -> None:
        self._events: deque[Event] = deque()
        self._first = 0  # The number of the oldest event. These numbers differ between nodes.
        self._texts: dict[str | None, list[int]] = {}  # The events with a text, by their task.
        self.bytes_used = 0
        self.dropped = START  # The position of the event that was dropped last.

    def __len__(self) -> int:
        return len(self._events)

    def __iter__(self) -> Iterator[Event]:
        return iter(self._events)

    @property
    def newest(self) -> Position:
        """The position of the newest event, even if it is no longer kept."""
        return self._events[-1].position if self._events else self.dropped

    def after(self, position: Position, limit: int) -> tuple[Event, ...]:
        """Return up to *limit* stored events that follow *position*.

        The caller must check whether any events after *position* have already been dropped.
        """
        start = bisect_right(self._events, position, key=_position)
        return tuple(islice(self._events, start, start + limit))

    def of_entry(self, index: int) -> Iterator[Event]:
        """The events of one log entry that are still kept, in order."""
        start = bisect_right(self._events, (index, -1), key=_position)
        events = islice(self._events, start, None)
        return takewhile(lambda event: event.index == index, events)

    def at(self, position: Position) -> Event:
        """The event at a position after `dropped`."""
        return self._events[bisect_right(self._events, position, key=_position) - 1]

    def extend(self, events: list[Event], *, erases: bool = False) -> None:
        """Add the events of a log entry. If a limit is then exceeded, drop the oldest events.

        With *erases*, the event `removed` erases the texts in its task's earlier events.
        """
        texts, start = self._texts, self._first + len(self._events)
        self._events.extend(events)
        self.bytes_used += EVENT_BYTES * len(events)
        for number, event in enumerate(events, start):
            if texts and erases and event.kind == "removed":
                self._erase(texts.pop(event.task_id, []))
            detail = event.detail
            if detail is not None:
                self.bytes_used += _text_bytes(detail)
                if has_text_of_task(event):
                    texts.setdefault(event.task_id, []).append(number)
        excess = len(self._events) - EVENTS_MAX
        if excess > 0:
            self._drop(excess)
        while self.bytes_used > BYTES_MAX:
            self._drop(1)

    def rewritten(self, change: Callable[[Event], Event]) -> Ring:
        """A copy in which *change* has replaced each event."""
        ring = Ring()
        ring.dropped = self.dropped
        ring.extend([change(event) for event in self._events], erases=True)
        return ring

    def _erase(self, numbers: list[int]) -> None:
        for number in numbers:
            event = self._events[number - self._first]
            erased = self._events[number - self._first] = event._replace(detail=ERASED)
            self.bytes_used += bytes_of(erased) - bytes_of(event)

    def _drop(self, count: int) -> None:
        popleft = self._events.popleft
        gone = [popleft() for _ in range(count)]
        self._first += count
        self.bytes_used -= EVENT_BYTES * count
        for event in gone:
            detail = event.detail
            if detail is not None:
                self.bytes_used -= _text_bytes(detail)
                if has_text_of_task(event):
                    del self._texts[event.task_id][0]
                    if not self._texts[event.task_id]:
                        del self._texts[event.task_id]
        self.dropped = gone[-1].position


def has_text_of_task(event: Event) -> bool:
    """Whether *event* has a text that goes with its task, such as an error or a step's name."""
    is_of_task = event.task_id is not None and event.kind != "removed"
    return is_of_task and event.detail is not None and event.detail != ERASED


def bytes_of(event: Event) -> int:
    """How much *event* adds to `Ring.bytes_used`."""
    detail = event.detail
    return EVENT_BYTES if detail is None else EVENT_BYTES + _text_bytes(detail)


def _text_bytes(text: str) -> int:
    return len(text) if text.isascii() else 4 * len(text)


ENTRIES_MAX: Final = 64  # The maximum number of entries per timeline, including the submission.

Packed = tuple[Any, ...]
PackedEntry = tuple[int, int, int, str, str | None, int | None, int | None, str | None]

EMPTY: Packed = (0,)
# These events are not added to timelines. Progress, output and steps do not change the task's
# status, and a removed task no longer has a timeline.
LEAVE_NO_ENTRY: Final = (
    "progress", "output", "step", "warning", "woken", "notification_refused", "removed",
    "debounced", "overdue", "paused",
)  # fmt: skip

# Each entry has these fields: index, term, cluster time, kind, worker, token, attempt, error.
FIELDS: Final = 8
_TIME: Final = 2
_KIND: Final = 3
_WORKER: Final = 4
LENGTH_MAX: Final = len(EMPTY) + (ENTRIES_MAX - 1) * FIELDS
_STATUS_AFTER: Mapping[str, TaskStatus] = MappingProxyType(
    {
        "ready": TaskStatus.PENDING,
        "leased": TaskStatus.PROCESSING,
        "released": TaskStatus.PENDING,
        "retrying": TaskStatus.RETRYING,
        "snoozed": TaskStatus.RETRYING,
        "blocked": TaskStatus.BLOCKED,
        "restarted": TaskStatus.PENDING,
        "scheduled": TaskStatus.SCHEDULED,
        "completed": TaskStatus.COMPLETED,
        "failed": TaskStatus.FAILED,
        "cancelled": TaskStatus.CANCELLED,
        "expired": TaskStatus.EXPIRED,
    }
)


class Entry(NamedTuple):
    """One transition of a task."""

    index: int  # type: ignore[assignment]  # The log index; hides tuple.index.
    term: int
    time_ms: int  # Cluster time.
    kind: str
    status: TaskStatus  # The task's status after the transition.
    worker_id: str | None = None
    lease_token: int | None = None
    attempt: int | None = None
    error: str | None = None  # Shortened to `EVENT_ERROR_MAX` characters, as in events.


def extended(timeline: Packed, entry: PackedEntry) -> Packed:
    """Return *timeline* with *entry* appended. A full timeline loses its oldest entry."""
    if len(timeline) < LENGTH_MAX:
        return timeline + entry
    return (timeline[0] + 1, *timeline[1 + FIELDS :], *entry)


def loaded(timeline: Packed, intern: Callable[[Any], Any]) -> Packed:
    """Load a timeline from a snapshot. The function *intern* shares strings to save memory.

    Raises:
        ValueError: the length is wrong.
    """
    if len(timeline) % FIELDS != 1:
        raise ValueError(f"invalid timeline length {len(timeline)}")
    values = list(timeline)
    for words in (slice(1 + _KIND, None, FIELDS), slice(1 + _WORKER, None, FIELDS)):
        values[words] = map(intern, values[words])
    return tuple(values)


def entries(timeline: Packed) -> Iterator[Entry]:
    """The entries, oldest first."""
    status = TaskStatus.PROCESSING
    for at in range(1, len(timeline), FIELDS):
        index, term, time_ms, kind, *run = timeline[at : at + FIELDS]
        if kind != "cancel_requested":
            status = _STATUS_AFTER[kind]
        yield Entry(index, term, time_ms, kind, status, *run)


def newest(timeline: Packed) -> tuple[str, str | None]:
    """The kind and the error of the newest entry, which must exist."""
    return timeline[_KIND - FIELDS], timeline[-1]


def newest_ms(timeline: Packed) -> int:
    """The cluster time of the newest entry, which must exist."""
    return int(timeline[_TIME - FIELDS])


def newest_row(timeline: Packed) -> tuple[list[int], bool]:
    """The cluster times of the newest snoozes and interruptions in a row, the newest first.

    The second value says whether the row may have begun in entries that were dropped.
    """
    times = []
    for at in range(len(timeline) - FIELDS, 0, -FIELDS):
        kind = timeline[at + _KIND]
        if kind in ("snoozed", "released"):
            times.append(timeline[at + _TIME])
        elif kind not in ("ready", "leased", "retrying"):
            return times, False
    return times, dropped(timeline) > 0


def dropped(timeline: Packed) -> int:
    """How many entries were dropped between the submission and the oldest one kept."""
    return int(timeline[0])
