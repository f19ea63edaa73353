"""The steps of an async handler, whose branches must see the same order of events in each run.

Whenever the handler's code is at rest, one thing happens: waits are cancelled, or the next wait
ends (`wait_order.py`). New steps start only if neither is possible. One branch needs none of this.
"""

from __future__ import annotations

import asyncio
import contextvars
import math
from collections.abc import Generator
from functools import cached_property
from typing import Any, NoReturn, cast

from quorate.cluster.state_machine.step_values import CLEANUP
from quorate.node.worker.context import Context, GiveUp, NotStarted
from quorate.node.worker.retry import Retry
from quorate.node.worker.session.actions import Object
from quorate.node.worker.steps import blocks, compensation
from quorate.node.worker.steps.activity import Activity, Task, Timer
from quorate.node.worker.steps.cancels import Cancels
from quorate.node.worker.steps.errors import is_saved
from quorate.node.worker.steps.generators import Generators
from quorate.node.worker.steps.kinds import Part, Patch, Single, Until, Wait
from quorate.node.worker.steps.leased import LeasedWorkflow
from quorate.node.worker.steps.matching import base_of
from quorate.node.worker.steps.saving import Link, Shared
from quorate.node.worker.steps.timeouts import Timeout, Timeouts
from quorate.node.worker.steps.wait_order import Order
from quorate.node.worker.steps.waiters import Asking, OrderedWaiter, Waiter

MISSING_SECONDS = 2.0  # How long a branch that waits for I/O gets to come to a saved step.


class OrderedWorkflow(LeasedWorkflow):
    """The steps of one lease, for a handler on the worker's event loop."""

    _is_probing = False
    _failure: BaseException | None = None  # The handler's last error, until branches know of it.
    _of_root: contextvars.Context | None = None  # Its variables at the end, if it has generators.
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
        self._root = root
        self._cancels = Cancels(self.replay, activity)
        self._patience_seconds = min(MISSING_SECONDS, (lease.get("timeout") or math.inf) / 2)
        self._has_final_names = self.replay.is_loaded
        self._was_unloaded = not self.replay.is_loaded and self.replay.rules.keeps_one_path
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
        is_known = compensation.current().compensates or (
            step.compensates == CLEANUP and blocks.handling(blocks.of_caller()) is None
        )
        if not (is_known or self._is_closed or self._ending):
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
        with_cleanup = step.is_protected and self.replay.rules.protects_cleanup
        scope = compensation.current(with_cleanup=with_cleanup)
        return OrderedWaiter(step, owner, scope, self._on_cancel)

    def _may_end_at_once(self) -> bool:
        activity = self._activity
        return activity.callbacks == self._calm and not (
            self.replay.waits or activity.tasks or activity.timers or self._cancels.owed
        )

    def _admit(self, waiter: Waiter) -> None:
        if type(waiter) is not OrderedWaiter:
            self._warn_of_threads()
        if self._cancels.has_begun:
            self._cancels.admit(waiter)
        is_alone = self._may_end_at_once()
        self.replay.begin(waiter)
        if is_alone:
            self.replay.start(waiter)
        else:
            self._order.fresh.append(waiter)

    def _on_cancel(self, waiter: OrderedWaiter) -> None:
        with self._lock:
            self._cancels.asked.append(waiter)
            self._plan()

    # Timers.

    def on_timer(self, timer: Timer) -> None:
        with self._lock:
            if self._ending is not None or not self._timeouts.defers(timer):
                self._cancels.timed_out = timer.scope
                self._timeouts.forget(timer)
                timer.fire()
            if timer in self._activity.timers or self._saver.is_busy:
                self._plan()

    def on_timer_cancelled(self, timer: Timer) -> None:
        with self._lock:
            self._timeouts.forget(timer)

    def _must_poll(self) -> bool:
        return super()._must_poll() or (self._saves_timeouts and self._timeouts.needs_cluster)

    @property
    def _saves_timeouts(self) -> bool:
        """A run that may be on the wrong path of a patch must leave nothing behind."""
        if not self._order.timeouts:
            return False
        return not (self.replay.rules.keeps_one_path and self.replay.matching.other_path())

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
        replay, activity, cancels = self.replay, self._activity, self._cancels
        if self._woken or self._is_probing or not replay.is_loaded:
            return replay.is_loaded
        if not self._has_final_names:
            self._has_final_names = True
            for each in replay.waits:
                each.rank = each.step.final_name(), each.rank[1]
        if not (replay.waits or self._is_closed or self._order.timeouts or cancels.owed):
            self._fire_unnamed()
            return False
        if activity.callbacks != self._calm:
            self._is_probing = True
            activity.when_at_rest(self._on_rest)
            return True
        if (cancels.asked or cancels.owed or replay.has_shown_cancel) and self._cancel():
            return True
        cancels.timed_out = None
        if (
            (self._was_unloaded and self._end_early_patch())
            or (activity.generators and self._tend(activity.generators))
            or self._show_failure()
        ):
            self._plan()
            return True
        if len(replay.waits) == 1 and not (activity.tasks or activity.timers):
            return self._end_only_wait()
        if activity.timers and replay.waits:
            self._timeouts.name_new()
        if self._end_next():
            return True
        replay.start_all()
        if self._saves_timeouts:
            self._timeouts.save_due()
        return False

    def _end_early_patch(self) -> bool:
        """Answer a patch that has waited for the journal. No timer may be named after it."""
        wait = next((each for each in self._order.fresh if type(each.step) is Patch), None)
        self._was_unloaded = wait is not None
        if wait is None or wait not in self.replay.waits or not self.replay.settle(wait.step):
            return False
        self._order.fresh.remove(wait)
        self._end_wait(wait)
        return True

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
                self._cancels.timed_out = wait.timer.scope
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

    # The end of the handler.

    def _close_branches(self, error: BaseException | None, /) -> bool:
        replay = self.replay
        if self._activity.generators is not None and self._ending is None:
            self._of_root = contextvars.copy_context()
            self._activity.generators.close_left(self.context, self._of_root)
        if self._may_end_at_once():
            return False
        if not replay.has_shown_cancel:  # After that, all branches may be compensating.
            replay.is_closing = True
            for each in replay.waits:
                each.must_finish = error is None
            if replay.rules.cancels_branches and error is not None and self._is_final(error):
                self._failure = error
        return True

    def _is_final(self, error: BaseException) -> bool:
        """Whether *error* makes the task a dead letter, or an earlier run has taken it for that."""
        if isinstance(error, NotStarted) or (isinstance(error, Retry) and not error.counts):
            return False
        if is_saved(error) or isinstance(error, GiveUp) or self.context.is_last_attempt:
            return True
        return self.replay.matching.misses_compensation  # Its steps have reset the attempts.

    def _show_failure(self) -> bool:
        """Cancel the branches of a handler that has failed for good, once none is compensating."""
        replay, error = self.replay, self._failure
        if error is None or replay.owes_steps:
            return False
        self._failure = None
        branches = (self._branches.alive() | {e.owner for e in self._waiters()}) - {self._root}
        if not branches or replay.failure is not None:
            return False
        if not is_saved(error) and replay.matching.is_behind(replay.shown):
            replay.backlog.warn(
                "the handler has failed before it came to its saved steps, so its branches were"
                " not cancelled, and have not compensated: mend the code, and retry the task"
            )
            return False
        replay.show_own_failure()
        self._cancelled.clear()
        self._cancels.show(self._waiters(), self._root)
        self._cancels.cancel_branches(branches)
        return True

    def _leave_branches(self) -> None:
        for each in self._branches.alive() - {each.owner for each in self._waiters()}:
            if isinstance(each, asyncio.Task) and each is not self._root:
                self._cancels.warn_of_cut_except("the end of the handler", each)
        super()._leave_branches()

    def _tend(self, generators: Generators) -> bool:
        """Hold the waits that must not overtake a generator. Returns whether it closes another."""
        replay = self.replay
        while generators.warnings:
            replay.backlog.warn(generators.warnings.pop())
        if self._of_root is not None and generators.close_left(self.context, self._of_root):
            return True
        if generators.closers:
            held = generators.held((each, cast("Task", each.owner)) for each in self._waiters())
            for each in replay.waits:
                replay.has_news |= each.is_held != (each in held)
                each.is_held = each in held
        return False

    # Cancelled branches.

    def on_wait_cancelled(self, task: Task, future: asyncio.Future[Any]) -> None:
        with self._lock:
            is_cut = future.cancelled() and not isinstance(future, Asking) and self._ending is None
            if is_cut and task in self._branches.by_owner and not self._cancels.is_from_inside:
                self._cancels.warn_of_cut_except("the cancellation of its branch", task)

    def _show_cancel(self) -> None:
        self._cancels.show(self._waiters(), self._root)
        super()._show_cancel()

    def _cancel(self) -> bool:
        """Cancel the waits that were asked to, and then those that a cancellation has missed."""
        if self._cancels.repeat_owed(self._waiters()):
            self._plan()
            return True
        cancelled = self._cancels.take_asked()
        self._woken.update(cancelled)
        for each in cancelled:
            each.cancel()
        if not cancelled and self.replay.has_shown_cancel:
            self._interrupt(self._cancels.missed(self._waiters()))
        return bool(self._woken)
