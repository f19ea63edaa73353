"""The shell of a plain handler: each wait ends as soon as it can, which is right for one branch.

In the first version of replays, async handlers have it too.
"""

from __future__ import annotations

import threading

from quorate.base.values.step_values import base_of
from quorate.runtime.thread_frames import current_frames
from quorate.worker.steps.interpreter import blocks, compensation
from quorate.worker.steps.running.engine import Engine
from quorate.worker.steps.running.waiters import Waiter

UNORDERED_WARNING = (
    "branches outside the worker's event loop wait for steps, so a replay may order them"
    " differently: use context.all, or asyncio tasks in an async handler"
)


class ThreadShell:
    """A `Shell` for the workflow, and an `Ordering` for the engine."""

    def __init__(self, engine: Engine) -> None:
        self._engine, self.replay = engine, engine.replay
        self.wait, self.block, self.restart = engine.wait, engine.block, engine.restart
        engine.shell = self

    def is_alone(self) -> bool:
        return True

    def admit(self, waiter: Waiter) -> None:
        if self.replay.restart is not None:
            self._engine.turn_away(waiter)
            return
        if self.replay.waits and self.replay.rules.orders_branches:
            self.replay.backlog.warn(UNORDERED_WARNING)
        if self._engine.branches.has_others and self.replay.rules.protects_compensations:
            self._warn_of_hidden_except(waiter)
        self.replay.begin(waiter)
        self.replay.start(waiter)

    def deliver(self) -> bool:
        self._engine.wake(self.replay.review())
        return False

    def close_branches(self, _error: BaseException | None, /) -> bool:
        # `gather` raises as soon as one branch has, while others may still be compensating.
        return self.replay.phases.has_shown_cancel and self._engine.branches.has_others

    def _warn_of_hidden_except(self, waiter: Waiter) -> None:
        root = self._engine.branches.root
        if waiter.owner is root or not isinstance(root, threading.Thread):
            return
        frames = blocks.of_stack(current_frames().get(root.ident or 0))
        if compensation.current() is compensation.OUTSIDE and blocks.handling(frames):
            self.replay.backlog.warn(
                f"another thread waits for {base_of(waiter.step.name)!r} while the handler is in an"
                " except block. If it undoes something, put it inside"
                " `with context.compensating():` on that thread"
            )
