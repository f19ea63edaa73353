"""The phases of a run, and the events that change them. It decides nothing else.

A run is in one phase of each of four tracks, because these advance independently: a compensation
is replayed like any other code, and a worker may have to leave in the middle of it.
"""

from __future__ import annotations

from typing import Literal

Phase = Literal[
    "loading", "replaying", "live", "forward", "cancelling", "cancelled", "failed",
    "running", "finished", "closing", "working", "leaving", "frozen", "ended",
]  # fmt: skip
Event = Literal[
    "load", "start", "request cancel", "show cancel", "show failure",
    "finish", "close branches", "leave", "freeze", "end",
]  # fmt: skip

# For each phase: the events that it takes, and where they lead. It ignores all others.
TABLE: dict[Phase, dict[Event, Phase]] = {
    # The saved steps.
    "loading": {"load": "replaying"},  # Some are still unread, so no wait ends and no step starts.
    "replaying": {"start": "live"},  # All waits so far had a saved outcome.
    "live": {},
    # Cancellation. While `cancelling`, only compensations go on, and the handler is not told yet.
    "forward": {"request cancel": "cancelling", "show failure": "failed"},
    "cancelling": {"show cancel": "cancelled", "show failure": "failed"},
    "cancelled": {
        "show failure": "failed"
    },  # The waits got `CancelledError`. New steps compensate.
    "failed": {},  # The same, but because the handler has failed for good.
    # The handler.
    "running": {"finish": "finished"},
    "finished": {"close branches": "closing"},  # It has returned or raised.
    "closing": {"show failure": "finished"},  # Its branches may start only the steps that they owe.
    # The lease.
    "working": {"leave": "leaving", "freeze": "frozen", "end": "ended"},
    "leaving": {"freeze": "frozen", "end": "ended"},  # Running steps are saved, but none starts.
    "frozen": {"end": "ended"},  # No wait ends either.
    "ended": {},  # The outcome is fixed, and each wait raises `CancelledError`.
}


class Phases(set[Phase]):
    """The current phase of each track. Only `take` may change it."""

    def __init__(self) -> None:
        self.update(("loading", "forward", "running", "working"))

    def take(self, event: Event) -> bool:
        """Follow the table. Returns whether a phase has changed."""
        left = [each for each in self if event in TABLE[each]]
        for each in left:  # In one operation, because other threads read without the lock.
            self.symmetric_difference_update((each, TABLE[each][event]))
        return bool(left)

    @property
    def has_shown_cancel(self) -> bool:
        """Whether the open waits were cancelled, so that further steps may compensate."""
        return "cancelled" in self or "failed" in self
