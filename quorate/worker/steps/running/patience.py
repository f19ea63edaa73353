"""Gives a branch that waits for I/O some time to come to a saved step. It looks as if at rest."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from quorate.worker.session.actions import Object

if TYPE_CHECKING:
    from quorate.worker.steps.running.engine import Engine

MISSING_SECONDS = 2.0  # For each step.


class Patience:
    """The step that a run waits for. Call the methods while holding the engine's lock."""

    _missing: tuple[str, float] | None = None  # Its name, and until when.

    def __init__(self, lease: Object) -> None:
        self._seconds = min(MISSING_SECONDS, (lease.get("timeout") or math.inf) / 2)

    def awaits(self, engine: Engine, name: str) -> bool:
        """Whether to wait longer for the step *name*. If so, this sets a wakeup."""
        now = engine.loop.time()
        if self._missing is None or self._missing[0] != name:
            self._missing = name, now + self._seconds
        _name, deadline = self._missing
        if now < deadline:
            engine.wakeup = engine.loop.call_at(deadline, engine.advance)
        return now < deadline

    def awaits_record(self, engine: Engine, *, all_wait: bool) -> bool:
        """Like `awaits`, for an unmade step. *all_wait* says that all known branches wait."""
        has_tasks = engine.timeouts is not None and engine.timeouts.activity.tasks
        if (all_wait and not has_tasks) or not engine.replay.matching.is_ordered:
            return False
        name = engine.replay.record.unmade()
        return name is not None and self.awaits(engine, name)
