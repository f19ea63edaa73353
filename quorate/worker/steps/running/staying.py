"""Delays the suspension of a run whose replay is costly, while it waits for new children.

The run *stays* in its slot for as long as a replay would take. So a quick child saves a replay, and
a slow child wastes at most the time of one. Call the methods while holding the engine's lock.
"""

from __future__ import annotations

import threading
import time
from typing import TYPE_CHECKING

from quorate.worker.session.actions import Object
from quorate.worker.steps.core.replay import Replay
from quorate.worker.steps.kinds import Single, Wait

if TYPE_CHECKING:
    from quorate.worker.steps.running.saving import Shared

COSTLY_SECONDS = 0.025  # A shorter replay is not worth a slot.


class Stay:
    """Measures the CPU time of the handler's code between its waits, which a replay repeats."""

    until = 0.0  # When the stay ends, by the clock of the event loop. 0 if the run does not stay.
    _cost_seconds = 0.0

    def __init__(self, replay: Replay, shared: Shared, lease: Object) -> None:
        self._replay, self._shared = replay, shared
        self._holds_units = "holds_units" in lease
        self._since = {threading.get_ident(): time.thread_time()}

    def on_code(self) -> None:
        """The handler's code goes on, on this thread."""
        self._since[threading.get_ident()] = time.thread_time()

    def on_wait(self) -> None:
        """The handler's code has reached a wait."""
        if (since := self._since.pop(threading.get_ident(), None)) is not None:
            self._cost_seconds += time.thread_time() - since

    def begin(self) -> None:
        """Decide whether the run may wait for the children that it is adding."""
        is_costly = self._cost_seconds >= COSTLY_SECONDS
        # A run in the worker's last slot never waits, so its children always find one.
        may_stay = is_costly and not self._holds_units and self._shared.has_free_slot()
        self.until = self._shared.loop.time() + self._cost_seconds if may_stay else 0

    @property
    def seconds_left(self) -> float:
        """How long the run may still stay, which must not count towards the task's timeout."""
        return max(self.until - self._shared.loop.time(), 0)

    @property
    def goes_on(self) -> bool:
        """Whether the run stays, instead of being suspended."""
        replay, phases = self._replay, self._replay.phases
        is_usual = phases.lease == "working" and phases.cancellation == "forward"
        if not (is_usual and phases.handler == "running" and replay.waits and self.seconds_left):
            return False
        return all(map(_is_for_children, replay.waits))


def _is_for_children(wait: Wait) -> bool:
    """Whether *wait* has started, and is only for children, perhaps with a sleep as its limit."""
    kinds = {step.kind if type(step) is Single else "signal" for step in wait.step.unended()}
    return wait.is_started and kinds - {"sleep"} == {"task"}
