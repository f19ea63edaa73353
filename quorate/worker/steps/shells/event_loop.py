"""The shell of an async handler, whose branches must see the same order of events in each run.

Whenever the handler's code is at rest, one thing happens: waits are cancelled, or the next wait
ends (`wait_order.py`). New steps start only if neither is possible. One branch needs none of this.
"""

from __future__ import annotations

import asyncio
import contextvars
import math
from collections.abc import Generator
from typing import Any, NoReturn, cast

from quorate.base.values.step_values import CLEANUP, base_of
from quorate.worker.context import GiveUp, NotStarted, found_mistake, is_mistake
from quorate.worker.retry import Retry
from quorate.worker.steps.core.wait_order import Order
from quorate.worker.steps.errors import is_saved
from quorate.worker.steps.interpreter import blocks, compensation
from quorate.worker.steps.interpreter.activity import Activity, Task, Timer
from quorate.worker.steps.interpreter.generators import Generators
from quorate.worker.steps.kinds import Note, Part, Patch, Wait
from quorate.worker.steps.running.cancels import Cancels
from quorate.worker.steps.running.engine import Engine
from quorate.worker.steps.running.timeouts import Timeout, Timeouts
from quorate.worker.steps.running.waiters import DeferredCancelFuture, OrderedWaiter, Waiter
from quorate.worker.steps.shells.threads import UNORDERED_WARNING

_OF_EAGER_TASK = (
    "an asyncio task that has started eagerly waits for a step, so its timeouts and compensations"
    " would not work: create it without eager_start, on a loop without an eager task factory"
)


class AsyncioShell:
    """A `Shell` for the workflow, an `Ordering` for the engine, and a `Listener` of the loop."""

    _awaits_rest = False
    _failure: BaseException | None = None  # The handler's last error, until branches know of it.
    _root_variables: contextvars.Context | None = None  # At the handler's end, for generators.

    def __init__(self, engine: Engine, root: Task, activity: Activity) -> None:
        self._engine, self._root, self._activity = engine, root, activity
        self.replay, self.phases, self.block = engine.replay, engine.phases, engine.block
        self._order = Order(self.replay)
        self._cancels = engine.cancels = Cancels(self.replay, activity)
        self._timeouts = engine.timeouts = Timeouts(self.replay, activity, self._order)
        # While `activity.callbacks` equals this, the run is at rest. -1 never equals it.
        self._callbacks_at_rest = -1 if activity.is_late else 0
        is_loading = self.phases.steps == "loading"
        self._has_final_names = not is_loading
        self._may_have_early_patch = is_loading and self.replay.rules.keeps_one_path
        engine.shell = activity.listener = self
        # 1. A task of this type has completed without steps, so this run began unwatched.
        # 2. It comes to a step after all, perhaps inside a timeout that nobody has seen.
        # 3. So it starts no step. The next run is watched with all its timers.
        if activity.is_late:
            self.phases.take("leave")

    # The handler's side.

    def wait(self, step: Part) -> Generator[Any, None, Any]:
        if asyncio._get_running_loop() is not self._engine.loop:
            return self._engine.wait(step)
        # Nobody knows the creator of such a branch, nor the timeouts and `except` blocks around it.
        task = asyncio.current_task()
        is_eager = task is not self._root and self._activity.has_missed(task)
        if is_eager and self.replay.rules.refuses_eager_tasks and self.phases.lease != "ended":
            self._engine.unwind(found_mistake(_OF_EAGER_TASK))
        if self._activity.callbacks != self._callbacks_at_rest and step in self.replay.unawaited:
            return self._wait_with_scope(step)
        return self._engine.wait(step, self._new_waiter)

    def _wait_with_scope(self, step: Part) -> Generator[Any, None, Any]:
        # 1. asyncio throws an exception into a coroutine, which catches it and waits for a step.
        # 2. Until the next turn, Python hides the `except` blocks of that coroutine's callers.
        # 3. So the wait lets a turn pass, before it decides whether it is a compensation.
        is_known = compensation.current().compensates or (
            step.compensates == CLEANUP and blocks.handling(blocks.of_caller()) is None
        )
        if not is_known and self.phases.handler == "running" and self.phases.lease != "ended":
            try:
                yield
            except asyncio.CancelledError:
                self.replay.unawaited.pop(step, None)
                raise
        return (yield from self._engine.wait(step, self._new_waiter))

    def restart(self, checkpoint: Any) -> NoReturn:
        # 1. A loop leaves an async generator, whose `finally` block has steps.
        # 2. The handler restarts before the task that closes the generator has had a turn.
        # 3. So the run ends now for all other branches, and for that task when it is done.
        engine, generators = self._engine, self._activity.generators
        caller = None
        if asyncio._get_running_loop() is engine.loop:
            caller = asyncio.current_task()
            cut = [wait for wait in engine.waiters() if not self._closes_generator(wait.owner)]
            self.replay.warn_of_cut_compensations("context.restart", cut)
            engine.saver.send_last_warnings()
        can_wait = caller and self.phases.lease != "ended" and not self._closes_generator(caller)
        if not (can_wait and generators and generators.may_clean_up(engine.context)):
            engine.restart(checkpoint)  # It does not return.
        engine.restart_later(checkpoint, cut)  # There is a `caller`, so `cut` is set.

    def _closes_generator(self, branch: object) -> bool:
        generators = self._activity.generators
        return generators is not None and generators.is_closed_by(branch)

    def _new_waiter(self, step: Part, owner: Any) -> OrderedWaiter:
        with_cleanup = step.is_protected and self.replay.rules.protects_cleanup
        scope = compensation.current(with_cleanup=with_cleanup)
        return OrderedWaiter(step, owner, scope, self._on_cancel)

    def is_alone(self) -> bool:
        activity = self._activity
        return activity.callbacks == self._callbacks_at_rest and not (
            self.replay.waits or activity.tasks or activity.timers or self._cancels.owed
        )

    def admit(self, waiter: Waiter) -> None:
        if self.replay.restart is not None and not self._closes_generator(waiter.owner):
            self._engine.turn_away(waiter)
            return
        if type(waiter) is not OrderedWaiter:
            self.replay.backlog.warn(UNORDERED_WARNING)
        if self._cancels.has_begun:
            self._cancels.admit(waiter)
        is_alone = self.is_alone()
        self.replay.begin(waiter)
        if is_alone:
            self.replay.start(waiter)
        else:
            self._order.fresh.append(waiter)

    def _on_cancel(self, waiter: OrderedWaiter) -> None:
        with self._engine.lock:
            self._cancels.requested.append(waiter)
            self._engine.schedule()

    # Timers.

    def on_timer(self, timer: Timer) -> None:
        with self._engine.lock:
            if self.phases.lease == "ended" or not self._timeouts.defers(timer):
                self._cancels.timed_out = timer.scope
                self._timeouts.forget(timer)
                timer.fire()
            if timer in self._activity.timers or self._engine.saver.is_busy:
                self._engine.schedule()

    def on_timer_cancelled(self, timer: Timer) -> None:
        with self._engine.lock:
            self._timeouts.forget(timer)

    # The event loop.

    def deliver(self) -> bool:
        """Do the first thing that is possible. Returns whether more follows by itself."""
        replay, activity, cancels = self.replay, self._activity, self._cancels
        if self.phases.steps == "loading":
            return False
        if self._engine.woken or self._awaits_rest:
            return True
        # 1. A wait begins before all saved steps are read, and is ranked by its step's name.
        # 2. Matching then renames the step, for example after its inputs.
        # 3. Timeouts are named after ranks, so with the old one a saved timeout would begin anew.
        if not self._has_final_names:
            self._has_final_names = True
            for wait in replay.waits:
                wait.rank = wait.step.final_name(), wait.rank[1]
        is_running = self.phases.handler == "running"
        if is_running and not (replay.waits or self._order.timeouts or cancels.owed):
            self._fire_unnamed()
            return False
        if activity.callbacks != self._callbacks_at_rest:
            self._awaits_rest = True
            activity.when_at_rest(self._on_rest)
            return True
        if (cancels.requested or cancels.owed or self.phases.has_shown_cancel) and self._cancel():
            return True
        cancels.timed_out = None
        if (  # Each of these acts, and returns whether it has. Only the first one may.
            (self._may_have_early_patch and self._end_early_patch())
            or (activity.generators and self._hold_for_generators(activity.generators))
            or self._show_failure()
        ):
            self._engine.schedule()
            return True
        if len(replay.waits) == 1 and not (activity.tasks or activity.timers):
            return self._end_only_wait()
        if activity.timers and replay.waits:
            self._timeouts.name_new()
        # 1. A replay has an outcome for one branch, which then makes a group cancel another.
        # 2. That other branch waits for a step that the first run has never started or saved.
        # 3. It must not start now either, so steps start only when no wait can end.
        if self._end_next():
            return True
        replay.start_all()
        self._timeouts.save_due()
        return False

    def _end_early_patch(self) -> bool:
        """Answer a patch that has waited for the journal. No timer may be named after it."""
        # 1. A patch usually answers at once, so a timeout around it is named after the next step.
        # 2. If the lease lacks some saved steps, the patch is the first wait in that timeout.
        # 3. The timeout would get another name than in other runs, and begin anew.
        wait = next((new for new in self._order.fresh if isinstance(new.step, Patch)), None)
        self._may_have_early_patch = wait is not None
        if wait is None or wait not in self.replay.waits or not self.replay.settle(wait.step):
            return False
        self._order.fresh.remove(wait)
        self._end_wait(wait)
        return True

    def _fire_unnamed(self) -> None:
        """Fire the timers that became due beside waits that have ended since."""
        for timer in [candidate for candidate in self._activity.timers if candidate.is_due]:
            self._timeouts.forget(timer)
            timer.fire()

    def _on_rest(self, has_rested: bool) -> None:
        if not has_rested:
            self.replay.backlog.warn(
                "a branch keeps running while others wait for steps, so a replay may order them"
                " differently: let it wait for a step, or for an asyncio task"
            )
        self._awaits_rest = False
        self._callbacks_at_rest = self._activity.callbacks
        self._engine.advance()

    def _end_only_wait(self) -> bool:
        """End or start the wait of a lone branch, which needs no order."""
        (wait,) = self.replay.waits
        self._order.fresh = [wait]
        replay, step = self.replay, wait.step
        if wait.is_started and (step in replay.running or step.name in replay.backlog.steps):
            return False
        if not wait.is_cancelled and replay.failure is None and replay.settle(wait.step):
            self._order.fresh.clear()
            self._end_wait(wait)
            return True
        replay.start_all()
        return False

    def _end_wait(self, wait: Wait) -> None:
        del self.replay.waits[wait]
        self._engine.wake([wait])
        self._callbacks_at_rest = self._activity.callbacks  # Only this branch is about to run.

    def _end_next(self) -> bool:
        """End one wait. Returns False if none can end before further steps do."""
        replay, order = self.replay, self._order
        while self.phases.lease != "frozen" and replay.failure is None:
            position = order.next_position()
            if replay.record.pending and replay.matching.holds_back(position):
                break
            if self._activity.tasks and self._awaits_missing(position):
                return True
            if position == math.inf:
                break
            if (wait := order.take()) is None:
                continue
            if type(wait) is Timeout:
                self._cancels.timed_out = wait.timer.scope
                self._timeouts.end(wait)
                self._engine.schedule()
            else:
                self._end_wait(wait)
            return True
        return False

    def _awaits_missing(self, position: float) -> bool:
        """Whether to give a branch that waits for I/O more time to come to an earlier step.

        The step is one that the run need not make. Once the time is up, this saves that it was
        skipped.
        """
        # 1. A branch does I/O before its step, and that step ends before the one of another branch.
        # 2. In a replay, the run looks at rest during the I/O, so the other branch would go first.
        # 3. So the run waits, but not for ever: new code may have dropped the step.
        name = self._order.missing_before(position) if self.phases.handler == "running" else None
        if name is None:
            return False
        if self._engine.patience.awaits(self._engine, name):
            return True
        note = Note(self._order.skip_missing())
        if not self.replay.matching.conflict():
            self.replay.backlog.add(note, {"result": None})
            self.replay.backlog.warn(
                f"no branch came to the saved step {base_of(name)!r} in time, so the others went"
                " on. That is right if the code has changed. Otherwise, move slow code into a step"
            )
        return False

    # The end of the handler.

    def close_branches(self, error: BaseException | None, /) -> bool:
        replay = self.replay
        if self._activity.generators is not None and self.phases.lease != "ended":
            self._root_variables = contextvars.copy_context()
            self._activity.generators.close_left(self._engine.context, self._root_variables)
        if self.is_alone():
            return False
        if not self.phases.has_shown_cancel:  # After that, all branches may be compensating.
            self.phases.take("close branches")
            for wait in replay.waits:
                wait.must_finish = error is None
            may_fail = replay.rules.cancels_branches and replay.restart is None
            if may_fail and error is not None and self._is_final(error):
                self._failure = error
        return True

    def _is_final(self, error: BaseException) -> bool:
        """Whether *error* makes the task a dead letter, or an earlier run has taken it for that."""
        if isinstance(error, NotStarted) or (isinstance(error, Retry) and not error.counts):
            return False
        is_last = self._engine.context.is_last_attempt and not self.replay.pauses
        gives_up = isinstance(error, GiveUp) and not (self.replay.pauses and is_mistake(error))
        if is_saved(error) or gives_up or is_last:
            return True
        # 1. The handler raises in its last attempt, and its branches begin to compensate.
        # 2. Their steps reset the attempts, so the next run raises in what is no longer the last.
        # 3. The rest of the compensation must not wait until the attempts are used up again.
        return self.replay.matching.misses_compensation

    def _show_failure(self) -> bool:
        """Cancel the branches of a handler that has failed for good, once none is compensating."""
        replay, error = self.replay, self._failure
        if error is None or replay.owes_steps:
            return False
        self._failure = None
        waiters = self._engine.waiters()
        branches = self._engine.branches.alive() | {waiter.owner for waiter in waiters}
        branches.discard(self._root)
        if not branches or replay.failure is not None:
            return False
        # 1. A branch books a hotel, and later confirms it. Both steps are saved.
        # 2. New code has a bug, and raises before the replay has come to the confirmation.
        # 3. Cancelling the branch at that place would release a hotel that is confirmed.
        if not is_saved(error) and replay.matching.is_behind(replay.shown_position):
            replay.backlog.warn(
                "the handler has failed before it came to its saved steps, so its branches were"
                " not cancelled, and have not compensated: mend the code, and resume the task"
            )
            return False
        replay.show_handler_failure()
        self._engine.cancelled.clear()
        self._cancels.show(waiters, self._root)
        self._cancels.cancel_branches(branches)
        return True

    def _hold_for_generators(self, generators: Generators) -> bool:
        """Hold the waits that must not overtake a generator. Returns whether it closes another."""
        replay = self.replay
        while generators.warnings:
            replay.backlog.warn(generators.warnings.pop())
        variables = self._root_variables
        if variables is not None and generators.close_left(self._engine.context, variables):
            return True
        if generators.closers:
            waiters = self._engine.waiters()
            held = generators.held((waiter, cast("Task", waiter.owner)) for waiter in waiters)
            for wait in replay.waits:
                replay.has_changes |= wait.is_held != (wait in held)
                wait.is_held = wait in held
        return False

    # Cancelled branches.

    def on_wait_cancelled(self, task: Task, future: asyncio.Future[Any]) -> None:
        with self._engine.lock:
            is_of_step = isinstance(future, DeferredCancelFuture)
            if not future.cancelled() or is_of_step or self.phases.lease == "ended":
                return
            if task in self._engine.branches.by_owner and not self._cancels.is_from_inside:
                self._cancels.warn_of_cut_except("the cancellation of its branch", task)

    def _cancel(self) -> bool:
        """Carry out the requested cancellations, and then cancel the waits that were missed."""
        if self._cancels.repeat_owed(self._engine.waiters()):
            self._engine.schedule()
            return True
        cancelled = self._cancels.take_requested()
        self._engine.woken.update(cancelled)
        for waiter in cancelled:
            waiter.cancel()
        if not cancelled and self.phases.has_shown_cancel:
            self._engine.interrupt(self._cancels.missed(self._engine.waiters()))
        return bool(self._engine.woken)
