"""The steps of an async handler, whose branches must see the same order of events in each run.

Whenever the handler's code is at rest, one thing happens: waits are cancelled, or the next wait
ends (`order.py`). New steps start only if neither is possible. A lone branch needs none of this.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Generator
from functools import cached_property
from typing import Any, NoReturn, cast

from quorate.node.worker.context import Context
from quorate.node.worker.session.actions import Object
from quorate.node.worker.steps import compensation
from quorate.node.worker.steps.activity import Activity, Task, Timer
from quorate.node.worker.steps.kinds import Part, Single, Until, Wait
from quorate.node.worker.steps.leased import LeasedWorkflow
from quorate.node.worker.steps.matching import base_of
from quorate.node.worker.steps.order import Order
from quorate.node.worker.steps.saving import Link, Shared
from quorate.node.worker.steps.timeouts import Timeout, Timeouts
from quorate.node.worker.steps.waiters import OrderedWaiter, Waiter

MISSING_SECONDS = 2.0  # How long a branch that waits for I/O gets to come to a saved step.


class OrderedWorkflow(LeasedWorkflow):
    """The steps of one lease, for a handler on the worker's event loop."""

    _is_probing = False
    _timed_out: compensation.Scope | None = None  # That of a timeout that has just fired.
    _missing: tuple[str, float] | None = None  # The step that the run waits for, and until when.

    def __init__(
        self,
        context: Context,
        lease: Object,
        root: Task,
        link: Link,
        shared: Shared,
        activity: Activity,
    ) -> None:
        super().__init__(context, lease, root, link, shared)
        self._activity = activity
        self._order = Order(self.replay)
        self._calm = -1 if activity.is_late else 0  # `Activity.callbacks` at the last rest.
        self._to_cancel: list[OrderedWaiter] = []
        self._owed_cancels: dict[Task, None] = {}  # They were cancelled during a compensation.
        self._left_children: list[Single] = []  # Their waits were cancelled.
        self._knows_of_cancel: dict[object, bool] = {}  # By asyncio task, once that was shown.
        self._patience_seconds = min(MISSING_SECONDS, (lease.get("timeout") or math.inf) / 2)
        self._has_final_names = self.replay.is_loaded
        self.replay.is_leaving = activity.is_late  # The next run is watched with all its timers.
        activity.listener = self

    @cached_property
    def _timeouts(self) -> Timeouts:
        return Timeouts(self, self._activity, self._order)

    # The handler's side.

    def wait(self, step: Part) -> Generator[Any, None, Any]:
        if asyncio._get_running_loop() is not self._loop:
            return super().wait(step)
        if self._activity.callbacks != self._calm and step in self._unwaited:
            return self._wait_with_scope(step)
        return self._wait(step, self._new_waiter)

    def _wait_with_scope(self, step: Part) -> Generator[Any, None, Any]:
        """If asyncio has just thrown an exception into a coroutine, Python hides the `except`
        blocks of that coroutine's callers until its next turn.
        """
        if not (compensation.current().compensates or self._is_closed or self._ending):
            try:
                yield
            except asyncio.CancelledError:
                self.note_wait(step)
                raise
        return (yield from self._wait(step, self._new_waiter))

    def restart(self, checkpoint: Any) -> NoReturn:
        if asyncio._get_running_loop() is self._loop:
            self.replay.warn_of_cut_compensations("context.restart", self.replay.waits)
            self._saver.send_last_warnings()
        super().restart(checkpoint)

    def _new_waiter(self, step: Part, owner: Any) -> OrderedWaiter:
        return OrderedWaiter(step, owner, self._on_cancel)

    def _may_end_at_once(self) -> bool:
        activity = self._activity
        return activity.callbacks == self._calm and not (
            self.replay.waits or activity.tasks or activity.timers or self._owed_cancels
        )

    def _admit(self, waiter: Waiter) -> None:
        if type(waiter) is not OrderedWaiter:
            self._warn_of_threads()
        if self._left_children and waiter.step.is_protected:
            self._warn_of_left_children(waiter.step)
        if self._knows_of_cancel:
            waiter.is_cancelled = self._has_missed_cancel(waiter)
        is_alone = self._may_end_at_once()
        self.replay.begin(waiter)
        if is_alone:
            self.replay.start(waiter)
        else:
            self._order.fresh.append(waiter)

    def _on_cancel(self, waiter: OrderedWaiter) -> None:
        with self._lock:
            self._to_cancel.append(waiter)
            self._plan()

    def _close_branches(self, error: BaseException | None, /) -> bool:
        if self._may_end_at_once():
            return False
        if not self.replay.has_shown_cancel:  # After that, all branches may be compensating.
            self.replay.is_closing = True
            for each in self.replay.waits:
                each.must_finish = error is None
        return True

    # Timers.

    def on_timer(self, timer: Timer) -> None:
        with self._lock:
            if self._ending is not None or not self._timeouts.defers(timer):
                self._timed_out = timer.scope
                self._timeouts.forget(timer)
                timer.fire()
            if timer in self._activity.timers or self._saver.is_busy:
                self._plan()

    def on_timer_cancelled(self, timer: Timer) -> None:
        with self._lock:
            self._timeouts.forget(timer)

    def _must_poll(self) -> bool:
        return super()._must_poll() or (bool(self._order.timeouts) and self._timeouts.needs_cluster)

    def _until(self) -> Until:
        replay, until = self.replay, super()._until()
        if not self._activity.timers or replay.is_leaving or not self._order.may_time_out:
            return until
        return until + self._timeouts.save_all(self._loop.time())

    def _interrupt_all(self, ending: Any) -> None:
        super()._interrupt_all(ending)
        if self._activity.timers:
            self._loop.call_soon_threadsafe(self._activity.release_timers, context=self._variables)

    # The event loop.

    def _deliver(self) -> bool:
        replay, activity = self.replay, self._activity
        if self._woken or self._is_probing or not replay.is_loaded:
            return replay.is_loaded
        if not self._has_final_names:
            self._has_final_names = True
            for each in replay.waits:
                each.rank = each.step.final_name(), each.rank[1]
        if not (replay.waits or self._is_closed or self._order.timeouts or self._owed_cancels):
            self._fire_unnamed()
            return False
        if activity.callbacks != self._calm:
            self._is_probing = True
            activity.when_at_rest(self._on_rest)
            return True
        if (self._to_cancel or self._owed_cancels or replay.has_shown_cancel) and self._cancel():
            return True
        self._timed_out = None
        if len(replay.waits) == 1 and not (activity.tasks or activity.timers):
            return self._end_only_wait()
        if activity.timers and replay.waits:
            self._timeouts.name_new()
        if self._end_next():
            return True
        replay.start_all()
        if self._order.timeouts:
            self._timeouts.save_due()
        return False

    def _fire_unnamed(self) -> None:
        """Fire the timers that became due beside waits that have ended since."""
        for timer in [each for each in self._activity.timers if each.is_due]:
            self._timeouts.forget(timer)
            timer.fire()

    def _on_rest(self, has_rested: bool) -> None:
        if not has_rested:
            self.replay.backlog.warn(
                "a branch keeps running while others wait for steps, so a replay may order them"
                " differently: let it wait for a step, or for an asyncio task"
            )
        self._is_probing, self._calm = False, self._activity.callbacks
        self._advance()

    def _end_only_wait(self) -> bool:
        """End or start the wait of a lone branch, which needs no order."""
        (wait,) = self.replay.waits
        self._order.fresh = [wait]
        replay = self.replay
        if wait.is_started and (
            wait.step in replay.running or wait.step.name in replay.backlog.steps
        ):
            return False
        if not wait.is_cancelled and replay.failure is None and replay.settle(wait.step):
            self._order.fresh.clear()
            self._end_wait(wait)
            return True
        replay.start_all()
        return False

    def _end_wait(self, wait: Wait) -> None:
        del self.replay.waits[wait]
        self._wake([wait])
        self._calm = self._activity.callbacks  # Nothing but this branch is about to run.

    def _end_next(self) -> bool:
        """End one wait. Returns False if none can end before further steps do."""
        replay, order = self.replay, self._order
        while not replay.is_frozen and replay.failure is None:
            position = order.next_position()
            if self._activity.tasks and self._awaits_missing(position):
                return True
            if position == math.inf:
                break
            if (wait := order.take()) is None:
                continue
            if type(wait) is Timeout:
                self._timed_out = wait.timer.scope
                self._timeouts.end(wait)
                self._plan()
            else:
                self._end_wait(wait)
            return True
        return False

    def _awaits_missing(self, position: float) -> bool:
        """Whether to give a branch that waits for I/O more time to come to an earlier step."""
        name = None if self._is_closed else self._order.missing_before(position)
        if name is None:
            return False
        now = self._loop.time()
        if self._missing is None or self._missing[0] != name:
            self._missing = name, now + self._patience_seconds
        if now < self._missing[1]:
            self._quiet = self._loop.call_at(self._missing[1], self._advance)
            return True
        note = Single(self, self._order.skip_missing(), "function")
        if not self.replay.matching.objection():
            self.replay.backlog.add(note, {"result": None})
            self.replay.backlog.warn(
                f"no branch came to the saved step {base_of(name)!r} in time, so the others went"
                " on. That is right if the code has changed. Otherwise, move slow code into a step"
            )
        return False

    # Cancelled branches.

    def _show_cancel(self) -> None:
        self._knows_of_cancel = dict.fromkeys(self._activity.tasks, False)
        self._knows_of_cancel |= {each.owner: True for each in self._waiters()}
        super()._show_cancel()

    def _has_missed_cancel(self, waiter: Waiter) -> bool:
        """Whether the task's cancellation found this branch, or its creator, at no step."""
        task, knows = cast("Task | None", waiter.owner), self._knows_of_cancel
        while task is not None and task not in knows:
            task = self._activity.tasks.get(task)
        has_missed = task is not None and not (knows[task] or task.cancelling())
        knows[waiter.owner] = True
        return has_missed and compensation.current().error is None

    def _cancel(self) -> bool:
        """Cancel the waits that were asked to. `TaskGroup` asks them in a random order."""
        if self._repeat_owed_cancels():
            self._plan()
            return True
        asked, self._to_cancel = sorted(self._to_cancel, key=lambda each: each.rank), []
        cancelled = [each for each in asked if each in self.replay.waits and not self._spares(each)]
        self._woken.update(cancelled)
        cut = (each for each in cancelled if self._is_from_outside(each) and not each.is_cancelled)
        self.replay.warn_of_cut_compensations("the cancellation of its branch", cut)
        for each in cancelled:
            self._left_children += [step for step in each.step.singles() if step.kind == "task"]
            each.cancel()
        if not cancelled and self.replay.has_shown_cancel:
            missed = [each for each in self._waiters() if each.is_cancelled]
            self._interrupt(sorted(missed, key=lambda each: each.rank))
        return bool(self._woken)

    def _is_from_outside(self, waiter: OrderedWaiter) -> bool:
        """Whether the wait is part of a compensation, which code outside it wants to cancel."""
        scope = waiter.scope
        if not scope.compensates or scope == self._timed_out:
            return False
        return bool((scope.task or cast("Task", waiter.owner)).cancelling())

    def _spares(self, waiter: OrderedWaiter) -> bool:
        if not (waiter.step.is_protected and self._is_from_outside(waiter)):
            return False
        if waiter.scope.task is not waiter.owner:
            self.replay.backlog.warn(
                f"a compensation was cancelled while it waited for {base_of(waiter.step.name)!r}"
                " with gather or wait_for. That step finishes, but the code after it does not run:"
                " use context.all or asyncio.timeout instead"
            )
        self._owed_cancels[cast("Task", waiter.owner)] = None
        return True

    def _repeat_owed_cancels(self) -> bool:
        """Cancel the spared asyncio tasks again that have come to the end of their compensation."""
        if not self._owed_cancels:
            return False
        protected = [each for each in self._waiters() if each.step.is_protected]
        spared: set[object] = {each.owner for each in protected}
        spared.update(each.scope.task for each in protected if type(each) is OrderedWaiter)
        due = [each for each in self._owed_cancels if each not in spared]
        for task in due:
            del self._owed_cancels[task]
            if task.cancelling() and not task.done():
                task.uncancel()
                task.cancel()
        return bool(due)

    def _warn_of_left_children(self, step: Part) -> None:
        left, self._left_children = self._left_children, []
        for child in left:
            saved = self.replay.saved.get(child.name)
            if child.is_started if saved is None else saved.position is None:
                self.replay.backlog.warn(
                    f"the compensation {base_of(step.name)!r} began while the child"
                    f" {base_of(child.name)!r} of a cancelled branch was unfinished: await that"
                    " step first, or run the children with context.all"
                )
