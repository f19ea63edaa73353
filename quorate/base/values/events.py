"""Events: each describes one transition. `event_history.py` keeps the newest."""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from quorate.base.values.constants import KEY_EVENT_KINDS

# The error message in an event is truncated to this many characters. The task keeps the whole
# error.
EVENT_ERROR_MAX: Final = 256
_STEP_EVENT_KINDS: Final = ("step", "woken", "paused")


class Position(NamedTuple):
    """The position of an event. It is the same on every node, so a reader can resume anywhere."""

    index: int  # type: ignore[assignment]  # The log index; hides tuple.index.
    offset: int  # The number of the event within its log entry.


class Event(NamedTuple):
    """One transition and its position in the log, the same on every node."""

    index: int  # type: ignore[assignment]  # The log index; hides tuple.index.
    offset: int  # The number of the event within its log entry.
    term: int
    time_ms: int  # Cluster time.
    kind: str  # One of EVENT_KINDS.
    task_id: str | None = None
    queue: str | None = None
    status: str | None = None
    worker_id: str | None = None
    lease_token: int | None = None
    attempt: int | None = None
    detail: str | None = None  # By the kind, it is the `step`, the `key` or the `error`.
    node: str | None = None  # The node that the worker is connected to, or the new leader.
    # The schedule that the event is about, or the schedule that submitted the task. This field was
    # added in state machine version 3 (see `values_of_event`).
    schedule: str | None = None
    # The user who caused the event: the name of the user's access token. Like `schedule`, this
    # field exists since state machine version 3.
    by: str | None = None

    @property
    def position(self) -> Position:
        """The position among all events."""
        return Position(self.index, self.offset)

    @property
    def step(self) -> str | None:
        """The name of the step that has changed or paused, or that has woken the task."""
        return self.detail if self.kind in _STEP_EVENT_KINDS else None

    @property
    def key(self) -> str | None:
        """The key of the store that has changed."""
        return self.detail if self.kind in KEY_EVENT_KINDS else None

    @property
    def error(self) -> str | None:
        """The error, or the reason for the transition."""
        is_name = self.kind in _STEP_EVENT_KINDS or self.kind in KEY_EVENT_KINDS
        return None if is_name else self.detail


def values_of_event(event: Event) -> tuple[Any, ...]:
    """The field values of *event*, for serialization.

    `schedule` and `by` are left out if they are unset, because older releases cannot read them.
    """
    if event.by is not None:
        return event
    return event[:-1] if event.schedule is not None else event[:-2]


def with_actor(worker_id: str | None, actor: str) -> str:
    """The worker's field in a task's timeline, if a user has caused the entry.

    Few entries have a user, and a field of its own would make every task larger.
    """
    return f"{worker_id or ''}\n{actor}"


def worker_and_actor(field: str | None) -> tuple[str | None, str | None]:
    """Read the worker's field in a task's timeline."""
    worker_id, _, actor = (field or "").partition("\n")
    return worker_id or None, actor or None
