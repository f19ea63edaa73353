"""Ends the waits of a run one at a time, in the order in which their steps ended in the cluster.

A first run knows only the beginning of that order, so it chooses as each replay does. This module
has no I/O or clock: `AsyncioShell` calls it whenever the handler's code is at rest.
"""

from __future__ import annotations

import heapq
import math
from functools import cached_property

from quorate.base.values.step_values import CANCEL, SKIPPED_PREFIX
from quorate.worker.steps.core.journal import is_handler_step
from quorate.worker.steps.core.replay import Replay
from quorate.worker.steps.kinds import Wait


class Order:
    """The waits of one run whose steps have ended."""

    def __init__(self, replay: Replay) -> None:
        self.fresh: list[Wait] = []  # Waits whose position has not been checked yet.
        self.timeouts: dict[Wait, None] = {}  # They end in order too, but start nothing.
        self._replay = replay
        self._due: list[tuple[float, tuple[str, int], Wait]] = []  # A heap: position, rank, wait.

    @property
    def may_time_out(self) -> bool:
        """After a request to cancel, timeouts go on only while that waits for a compensation."""
        replay = self._replay
        return replay.phases.cancellation != "cancelling" or any(
            wait.step.is_protected for wait in replay.waits
        )

    def next_position(self) -> float:
        """Bring the order up to date, and return where the next wait ends or has a race to decide.

        It is infinite if no wait does. Call this before each `take`.
        """
        replay = self._replay
        if replay.phases.cancellation == "cancelling" and self.timeouts:
            may_time_out = self.may_time_out
            for timeout in self.timeouts:
                replay.has_changes |= timeout.step.is_protected != may_time_out
                timeout.step.is_protected = may_time_out
        if replay.has_changes:
            replay.has_changes = False
            self._due = []
            self.fresh = [*replay.waits, *self.timeouts]
        while self.fresh:
            self._push(self.fresh.pop())
        # 1. Two branches wait for signals of one name, so both are due at the same signal.
        # 2. The first one reads it. The second now needs the next signal, at another position.
        while self._due:
            position, _rank, wait = self._due[0]
            if position == self._position(wait):
                return position
            heapq.heappop(self._due)
            self._push(wait)
        return math.inf

    def take(self) -> Wait | None:
        """Go to `next_position`, and return the wait if it ends there."""
        position, _rank, wait = heapq.heappop(self._due)
        limit = math.inf  # Races may be decided up to here: just before the next wait's turn.
        if self._due:
            following, _rank, _wait = self._due[0]
            limit = max(position, following - 1)
        if self._replay.settle(wait.step, limit):
            return wait
        self.fresh.append(wait)
        return None

    def missing_before(self, position: float) -> str | None:
        """A step that has ended before *position*, and that no branch has made yet."""
        replay, unmade = self._replay, self._unmade
        while unmade and unmade[-1][1] in replay.matching.made_steps:
            unmade.pop()
        if replay.phases.cancellation == "cancelling" and CANCEL in replay.saved:
            # 1. An earlier run has got the task's cancellation, and has saved steps in reaction.
            # 2. No branch comes to those before this run gets it too, so they are not missing.
            position = min(position, replay.saved[CANCEL].position or 0)
        if not unmade:
            return None
        earliest_position, name = unmade[-1]
        return name if earliest_position < position else None

    def skip_missing(self) -> str:
        """Stop waiting for the steps so far. Returns the name of the step that saves this."""
        last, _name = self._unmade[0]
        self._unmade.clear()
        return f"{SKIPPED_PREFIX}{last}"

    @cached_property
    def _unmade(self) -> list[tuple[int, str]]:
        """The positions and names of the ended steps that the run must make, the latest first."""
        saved = self._replay.saved
        ended = [(step.position, name) for name, step in saved.items() if step.position]
        skipped = max((at for at, name in ended if name.startswith(SKIPPED_PREFIX)), default=0)
        needed = ((at, name) for at, name in ended if at > skipped and is_handler_step(name))
        return sorted(needed, reverse=True)

    def _push(self, wait: Wait) -> None:
        if (position := self._position(wait)) < math.inf:
            heapq.heappush(self._due, (position, wait.rank, wait))

    def _position(self, wait: Wait) -> float:
        """Where *wait* ends, or has its first race to decide. Infinite if it cannot go on."""
        replay = self._replay
        if wait.is_cancelled or wait.is_held or not (wait in replay.waits or wait in self.timeouts):
            return math.inf
        if wait.step.is_settled:
            return wait.step.position or 0
        position = replay.find_end(wait.step, -1)  # Below all positions, so it decides no race.
        return min(math.inf if position is None else position, replay.next_race)
