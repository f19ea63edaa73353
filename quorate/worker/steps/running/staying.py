"""Delays the suspension of a run whose replay is costly, while it waits for the cluster.

The run *stays* in its slot for a few times as long as a replay would take. So a short wait saves a
replay, and a long one wastes little. Call the methods while holding the engine's lock.
"""

from __future__ import annotations

import math
import threading
import time
from typing import TYPE_CHECKING

from quorate.worker.session.actions import Object
from quorate.worker.steps.core.journal import is_resumed
from quorate.worker.steps.core.replay import Replay
from quorate.worker.steps.kinds import Single, Wait

if TYPE_CHECKING:
    from quorate.worker.steps.running.saving import Shared

COSTLY_SECONDS = 0.004  # A shorter replay is not worth a slot.
REPLAYS = 5  # A stay lasts as long as this many replays.
SECONDS_MAX = 1.0
# So long after its first stay, a run begins no other. A paused queue can then hold the task back.
RENEWAL_SECONDS = 10.0


class Stay:
    """Measures the CPU time of the handler's code between its waits, which a replay repeats."""

    until = 0.0  # When the stay ends, by the clock of the event loop. 0 if the run does not stay.
    is_due = False  # Whether a costly run has come to a wait since the last `begin`.
    _cost_seconds = 0.0
    _renews_until = math.inf

    def __init__(self, replay: Replay, shared: Shared, lease: Object) -> None:
        self._replay, self._shared = replay, shared
        self._has_timeout = bool(lease.get("timeout"))
        # A first run also pays for imports and caches, so it says little about a replay.
        self._is_allowed = (
            is_resumed(lease.get("steps"))
            and "holds_units" not in lease
            and (replay.rules.extends_timeout or not self._has_timeout)
        )
        self._since = {threading.get_ident(): time.thread_time()}

    def on_code(self) -> None:
        """The handler's code goes on, on this thread."""
        self._since[threading.get_ident()] = time.thread_time()

    def on_wait(self) -> None:
        """The handler's code has reached a wait."""
        if (since := self._since.pop(threading.get_ident(), None)) is not None:
            self._cost_seconds += time.thread_time() - since
        self.until = 0
        self.is_due = self._is_allowed and self._cost_seconds >= COSTLY_SECONDS

    def begin(self) -> bool:
        """Stay if only the cluster can end the waits. Returns whether to tell the cluster so."""
        if not self._is_idle():
            return False
        self.is_due, now = False, self._shared.loop.time()
        # A run in the worker's last slot never waits, so its children always find one.
        if now >= self._renews_until or not self._shared.has_free_slot():
            return False
        self._renews_until = min(self._renews_until, now + RENEWAL_SECONDS)
        self.until = now + min(REPLAYS * self._cost_seconds, SECONDS_MAX)
        return self._has_timeout

    @property
    def seconds_left(self) -> float:
        """How long the run may still stay, which must not count towards the task's timeout."""
        return max(self.until - self._shared.loop.time(), 0)

    @property
    def goes_on(self) -> bool:
        """Whether the run stays, instead of being suspended."""
        return self.seconds_left > 0 and self._is_idle()

    def _is_idle(self) -> bool:
        replay, phases = self._replay, self._replay.phases
        is_usual = phases.lease == "working" and phases.cancellation == "forward"
        if not (is_usual and phases.handler == "running" and replay.waits) or replay.running:
            return False
        return all(map(_is_for_cluster, replay.waits))


def _is_for_cluster(wait: Wait) -> bool:
    """Whether *wait* has started, and is only for children, sleeps and signals."""
    steps = wait.step.unended()
    return wait.is_started and not any(type(s) is Single and s.kind == "function" for s in steps)
