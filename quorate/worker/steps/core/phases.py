"""The phases of a run, and the events that change them. It decides nothing else.

A run is in one phase of each of four tracks, because these advance independently: a compensation
is replayed like any other code, and a worker may have to leave in the middle of it.

To *show* a cancel or a failure is to raise `CancelledError` in the open waits.
"""

from __future__ import annotations

from typing import Literal

StepsPhase = Literal["loading", "replaying", "live"]
CancellationPhase = Literal["forward", "cancelling", "cancelled", "failed"]
HandlerPhase = Literal["running", "finished", "closing"]
LeasePhase = Literal["working", "leaving", "frozen", "ended"]
Event = Literal[
    "load", "start", "request cancel", "show cancel", "show failure",
    "finish", "close branches", "leave", "freeze", "end",
]  # fmt: skip

# For each phase: the events that it takes, and where they lead. It ignores all others.
STEPS: dict[StepsPhase, dict[Event, StepsPhase]] = {
    "loading": {"load": "replaying"},  # Some are still unread, so no wait ends and no step starts.
    "replaying": {"start": "live"},  # All waits so far had a saved outcome.
    "live": {},
}
CANCELLATION: dict[CancellationPhase, dict[Event, CancellationPhase]] = {
    "forward": {"request cancel": "cancelling", "show failure": "failed"},
    # Only compensations go on, and the handler has not got `CancelledError` yet.
    "cancelling": {"show cancel": "cancelled", "show failure": "failed"},
    # The waits got `CancelledError`. New steps compensate.
    "cancelled": {"show failure": "failed"},
    "failed": {},  # The same, but because the handler has failed for good.
}
HANDLER: dict[HandlerPhase, dict[Event, HandlerPhase]] = {
    "running": {"finish": "finished"},
    "finished": {"close branches": "closing"},  # It has returned or raised.
    "closing": {"show failure": "finished"},  # Its branches may start only the steps that they owe.
}
LEASE: dict[LeasePhase, dict[Event, LeasePhase]] = {
    "working": {"leave": "leaving", "freeze": "frozen", "end": "ended"},
    "leaving": {"freeze": "frozen", "end": "ended"},  # Running steps are saved, but none starts.
    "frozen": {"end": "ended"},  # No wait ends either.
    "ended": {},  # The outcome is fixed, and each wait raises `CancelledError`.
}


class Phases:
    """The current phase of each track. Only `take` may change them.

    Compare a track with `==` or `!=`, so that mypy rejects a phase of another track. The tracks
    are plain attributes, because each step reads them many times.
    """

    __slots__ = ("cancellation", "handler", "lease", "steps")

    def __init__(self) -> None:
        self.steps: StepsPhase = "loading"
        self.cancellation: CancellationPhase = "forward"
        self.handler: HandlerPhase = "running"
        self.lease: LeasePhase = "working"

    def take(self, event: Event) -> bool:
        """Apply *event* to all tracks. Returns whether a phase has changed."""
        if steps := STEPS[self.steps].get(event):
            self.steps = steps
        if cancellation := CANCELLATION[self.cancellation].get(event):
            self.cancellation = cancellation
        if handler := HANDLER[self.handler].get(event):
            self.handler = handler
        if lease := LEASE[self.lease].get(event):
            self.lease = lease
        return bool(steps or cancellation or handler or lease)

    @property
    def has_shown_cancel(self) -> bool:
        """Whether the open waits were cancelled, so that further steps may compensate."""
        return self.cancellation == "cancelled" or self.cancellation == "failed"
