"""The steps of a run in a worker: runs their functions, wakes their waits, and ends the run.

A step that has ended returns on the caller's thread. All else happens in `_advance`, on the event
loop. One lock guards the state.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import logging
from collections.abc import Generator
from concurrent.futures import Future
from functools import partial
from typing import Any, Literal, NoReturn, cast

from quorate.cluster.state_machine.step_values import CANCEL
from quorate.node.worker.actions import Object
from quorate.node.worker.context import Context, GiveUp
from quorate.node.worker.exceptions import frames_of_handler
from quorate.node.worker.outcomes import Completed, HandlerCancelledError, Suspended
from quorate.node.worker.output import OfStep
from quorate.node.worker.retry import Retry
from quorate.node.worker.steps.branches import Owner
from quorate.node.worker.steps.functions import (
    Ended,
    FunctionRun,
    call_on,
    failure_fields,
    running_step,
)
from quorate.node.worker.steps.journal import Journal
from quorate.node.worker.steps.kinds import Part, Single
from quorate.node.worker.steps.replay import AT_ONCE, Replay
from quorate.node.worker.steps.saving import Link, Saver, Shared
from quorate.node.worker.steps.waiters import TaskWaiter, ThreadWaiter, Waiter
from quorate.node.worker.steps.workflow import Workflow
from quorate.node.worker.tasks import kept

THREADS_MAX = 32  # How many plain functions of one run may run at the same time.
# If a branch waits for something else than a step, such as `gather`, it gets this long to go on.
QUIET_SECONDS = 0.05
_LATE_TURNS = 10  # It also gets turns of the loop, because a busy loop makes few in that time.
_QUIET_TURNS = 3  # Otherwise, new asyncio tasks get this many turns to reach a step.

Notice = Literal["cancel", "drain", "stop"]

log = logging.getLogger(__name__)


class LeasedWorkflow(Workflow):
    """The steps of one lease. When the handler has ended, call `close` and then `outcome`."""

    def __init__(
        self, context: Context, lease: Object, root: Owner | None, link: Link, shared: Shared
    ) -> None:
        if (page := lease.get("steps")) is not None:
            journal, is_loaded = shared.cache.take(context.task_id, page)
        else:  # No function may run before it is certain that the cluster can save it.
            journal, is_loaded = Journal(), shared.is_upgraded
        replay = Replay(journal, is_loaded=is_loaded)
        super().__init__(context, replay, root, lease.get("depends_on") or ())
        self._link = link
        self._shared = shared
        self._loop = shared.loop
        self._saver = Saver(replay, link, shared, self._lock, self._advance)
        self._variables = contextvars.Context()  # What the worker does is no part of the run.
        self._functions: dict[Single, FunctionRun] = {}  # With the losers of races.
        self._threads: set[Single] = set()  # The plain ones, without the losers.
        self._woken: set[Waiter] = set()  # Their branches have not continued yet.
        self._ending: Suspended | BaseException | None = None  # It replaces the handler's outcome.
        self._root_knows = False  # Whether the root has been interrupted for the ending.
        self._was_hasty = False  # Whether the run was suspended without `QUIET_SECONDS`.
        self._known: set[Owner] = set()  # The branches at that time.
        self._is_planned = self._is_closed = False
        self._quiet: asyncio.Handle | None = None
        self._finishing: Future[None] | None = None

    # The handler's side.

    def wait(self, step: Part) -> Generator[Any, None, Any]:
        if self._branches.has_others and self._is_new_branch():
            yield  # Let the others begin, so that a replay knows them as the first run did.
        with self._lock:
            waiter = None
            if not self._settle(step):
                waiter = TaskWaiter(step, self._branches.current().owner)
                self._begin(waiter)
        if waiter is not None:
            try:
                if waiter.woken.done():
                    yield  # A loop that ignores `CancelledError` must not block the worker.
                yield from waiter.woken
            finally:
                self._leave(waiter)
            if waiter.is_cancelled:
                raise asyncio.CancelledError
        if step.error is not None:
            raise step.error
        return step.value

    def block(self, step: Part) -> Any:
        with self._lock:
            if not step.is_settled and asyncio._get_running_loop() is self._loop:
                self._reject(GiveUp(f"result() would block the event loop: await {step!r}"))
            waiter = None
            if not self._settle(step):
                waiter = ThreadWaiter(step, self._branches.current().owner, self._loop)
                self._begin(waiter)
        if waiter is not None:
            waiter.block()
            self._leave(waiter)
            if waiter.is_cancelled:
                raise asyncio.CancelledError
        if step.error is not None:
            raise step.error
        return step.value

    def restart(self, checkpoint: Any) -> NoReturn:
        self._check_caller("restart")
        fields = {"checkpoint": kept(checkpoint), "read": dict(self.replay.read)}
        self._unwind(self.replay.failure or self._unreached() or Suspended("restart", fields))

    @property
    def defers_cancel(self) -> bool:
        return self.replay.is_cancelling and self._ending is None and self.calling_step is None

    def emit(self, value: Any) -> None:
        # What a handler emits while it unwinds, in `finally`, a replay would not repeat.
        step = self.calling_step
        if self._ending is None and (step is None or step in self.replay.running):
            super().emit(value if step is None else OfStep(step.name, value))

    def _reject(self, mistake: GiveUp) -> NoReturn:
        self._unwind(mistake)

    def _unwind(self, ending: Suspended | BaseException) -> NoReturn:
        with self._lock:
            self._root_knows |= self._branches.current().owner is self._branches.root
            self._end(ending)
        raise asyncio.CancelledError

    def _is_new_branch(self) -> bool:
        with self._lock:
            branch = self._branches.current()
            is_new, branch.is_new = branch.is_new, False
        return is_new

    def _settle(self, step: Part) -> bool:
        if running_step.get() is not None and not step.is_settled:
            self._check_caller(step.name)
        self._unwaited.pop(step, None)
        if self._ending is not None:
            return False
        is_settled = self.replay.settle(step)
        if self.replay.unsaved:  # The losers of a race.
            self._plan()
        return is_settled

    def _begin(self, waiter: Waiter) -> None:
        if self._ending is None:
            if self._branches.uses:  # Reading its dependencies does not make a task a workflow.
                self._link.use()
            self.replay.begin(waiter)
            self._start_functions()
            if waiter.step not in self.replay.running:
                self._plan()
            return
        if self._was_hasty and waiter.owner not in self._known:
            # A thread was on its way to its first step, which must not wait for the others' steps.
            self._shared.branching_types.add(self.context.type)
            self._ending = Suspended("suspend", {"until": AT_ONCE})
        self._root_knows |= waiter.owner is self._branches.root
        waiter.is_cancelled = True
        waiter.wake()

    def _leave(self, waiter: Waiter) -> None:
        with self._lock:
            self._woken.discard(waiter)
            is_abandoned = waiter in self.replay.waits
            if is_abandoned:
                self.replay.abandon(waiter)
            if is_abandoned or self.replay.waits or self._is_closed:
                self._plan()

    # The worker's side.

    def notify(self, notice: Notice) -> None:
        """Handle a request to cancel the task, to leave it to another worker, or to stop now."""
        with self._lock:
            if notice == "stop":
                self._root_knows, self._was_hasty = True, False
                self._end(asyncio.CancelledError())
            elif notice == "drain":
                self.replay.is_leaving = True
            elif self._ending is None and self._request_cancel():
                self._saver.must_read = True
            self._plan()

    def close(self) -> Future[None] | None:
        """Note that the handler has ended. If other branches must finish, wait for the result."""
        with self._lock:
            replay = self.replay
            self._is_closed = self._root_knows = True
            # `gather` raises as soon as one branch has, while others may still be compensating.
            is_compensating = replay.has_shown_cancel and self._branches.has_others
            replay.is_leaving |= not is_compensating
            is_busy = self._ending is None and (self._saver.is_busy or is_compensating)
            if is_busy or replay.running:
                self._finishing = Future()
                self._finishing.set_running_or_notify_cancel()
                self._plan()
            return self._finishing

    def outcome(self, result: Any, error: BaseException | None) -> Any:
        """Return or raise how the run has ended, given what the handler has returned or raised."""
        with self._lock:
            ending = self._ending or self.replay.failure or self._own_ending(error)
            self._was_hasty = False
            self._interrupt_all(asyncio.CancelledError())
        if isinstance(ending, BaseException):
            raise ending
        if ending is None:
            return result
        journal = self.replay.journal
        if ending.call == "suspend" and self._shared.cache.keep(self.context.task_id, journal):
            return Suspended(ending.call, {**ending.fields, "cursor": journal.cursor})
        return ending

    def _own_ending(self, error: BaseException | None) -> BaseException | None:
        if self.replay.has_shown_cancel:
            if isinstance(error, asyncio.CancelledError):
                self.context.cancelled.set()
            return error
        if error is not None:
            return error
        if self.context.cancelled.was_noticed:
            return asyncio.CancelledError()
        for step in self._unwaited:
            return GiveUp(
                f"the handler returned without waiting for step {step.name!r}, which never started:"
                " await it, or call its result() in a plain handler"
            )
        return self._unreached()

    def _unreached(self) -> GiveUp | None:
        """In a test of replays, the error if the handler has not come to a saved step."""
        for name, step in self.replay.saved.items() if self._shared.replays else ():
            if step.kind != "signal" and "#" in name and not self._branches.has_used(name):
                return GiveUp(
                    f"a replay did not reach the saved step {name!r}: the code between steps must"
                    " depend only on the task's data and on the results of steps"
                )
        return None

    # Functions.

    def _start_functions(self) -> None:
        while len(self._threads) < THREADS_MAX and (due := self.replay.next_function()):
            step, waiter = due[0], cast("Waiter", due[1])
            function = self._functions[step] = FunctionRun(
                step, self.context.attempt, waiter.variables, waiter.loop, self._on_function_end
            )
            if not function.is_async:
                self._threads.add(step)
            waiter.start(function)

    def _on_function_end(self, function: FunctionRun, ended: Ended) -> None:
        step, replay = function.step, self.replay
        with self._lock:
            del self._functions[step]
            self._threads.discard(step)
            self._plan()
            if step not in replay.running:
                return  # It has lost a race.
            # A function that knew of its stop may have returned a part of its result.
            if isinstance(ended, Completed) and not self.context.cancelled.was_noticed:
                replay.returned(step, ended.result, ended.size)
            elif isinstance(ended, Completed) or function.is_interrupted or replay.is_cancelling:
                replay.interrupted(step)
            else:
                self._on_function_error(function, ended)

    def _on_function_error(self, function: FunctionRun, error: BaseException) -> None:
        step, context = function.step, self.context
        if isinstance(error, asyncio.CancelledError):
            error = HandlerCancelledError(f"step {step.name!r} raised CancelledError by itself")
        is_last = function.attempt >= context.max_attempts
        counts = not isinstance(error, Retry) or error.counts
        if not (isinstance(error, GiveUp) or (is_last and counts)):
            with contextlib.suppress(Exception):  # The exception may be immutable.
                error.add_note(f"in step {step.name!r}")
            self.replay.raised(step, error)
            return
        fields = failure_fields(error)
        self.replay.gave_up(step, fields, len(str(fields)))
        function.variables.copy().run(
            log.error,
            "task %s of type %s: step %r failed",
            *(context.task_id, context.type, step.name),
            exc_info=(type(error), error, frames_of_handler(error)),
        )

    # The event loop.

    def _plan(self) -> None:
        """Call `_advance` soon, once for all that happens in this turn of the loop."""
        if self._is_planned:
            return
        self._is_planned = True
        if asyncio._get_running_loop() is self._loop:
            self._loop.call_soon(self._advance, context=self._variables)
            return
        with contextlib.suppress(RuntimeError):  # The event loop is closed.
            self._loop.call_soon_threadsafe(self._advance, context=self._variables)

    def _advance(self) -> None:
        with self._lock:
            self._is_planned = False
            if self._quiet is not None:
                self._quiet.cancel()
                self._quiet = None
            if self._ending is None:
                self._carry_out()
            if self._ending is not None and not self.replay.running:
                self._finish()

    def _carry_out(self) -> None:
        replay = self.replay
        if self._saver.has_added:
            self.context.attempt = 1
        if CANCEL in replay.saved:
            self._request_cancel()
        replay.review()
        if replay.to_wake:
            self._wake(replay.to_wake)
            replay.to_wake.clear()
        while replay.to_interrupt:
            if function := self._functions.get(replay.to_interrupt.pop()):
                self._threads.discard(function.step)
                function.interrupt()
        if replay.to_run:
            self._start_functions()
        self._saver.send()
        if replay.running or self._saver.is_busy or self._woken:
            return
        if replay.failure is not None:
            self._end(replay.failure)
        elif self._is_closed and not replay.has_shown_cancel:
            self._finish()
        elif replay.waits or self._is_closed:
            self._await_quiet(_QUIET_TURNS, self._branches.uses)

    def _await_quiet(self, turns: int, uses: int, *, is_late: bool = False) -> None:
        """Call `_on_quiet` once it is clear that no branch comes to another step by itself."""
        with self._lock:
            if self._is_planned or self._ending is not None or self.replay.running:
                return
            if uses != self._branches.uses:
                self._plan()
            elif turns > 0:
                again = partial(self._await_quiet, turns - 1, uses, is_late=is_late)
                self._quiet = self._loop.call_soon(again)
            elif is_late or self._do_all_wait():
                self._on_quiet(is_hasty=not is_late)
            else:
                again = partial(self._await_quiet, _LATE_TURNS, uses, is_late=True)
                self._quiet = self._loop.call_later(QUIET_SECONDS, again)

    def _do_all_wait(self) -> bool:
        if self.context.type in self._shared.branching_types:
            return False
        self._known = self._branches.alive()
        return self._known <= {each.owner for each in self._waiters()}

    def _on_quiet(self, *, is_hasty: bool) -> None:
        replay = self.replay
        if missed := [each for each in self._waiters() if each.is_cancelled]:
            self._interrupt(missed)  # The root has not passed the cancellation on to these.
        elif not replay.waits:
            self._finish()
        elif replay.show_cancel():
            self.context.cancelled.clear()
            self._show_cancel()
        elif replay.cancel_needless():
            self._saver.send()
        else:
            self._end(self._unreached() or Suspended("suspend", {"until": replay.until()}))
            self._was_hasty = is_hasty and isinstance(self._ending, Suspended)

    def _request_cancel(self) -> bool:
        is_new = self.replay.request_cancel()
        if is_new and self.replay.is_loaded:
            self.context.cancelled.set()
        return is_new

    def _show_cancel(self) -> None:
        root = self._branches.root
        if not isinstance(root, asyncio.Task):
            self._interrupt(self._waiters())
            return
        # `gather` and `TaskGroup` pass this on, once. A `TaskGroup` would ignore it in a branch.
        root.cancel()
        self._loop.call_soon(root.uncancel)
        self._plan()

    def _end(self, ending: Suspended | BaseException) -> None:
        """End the run, whatever the handler does next. Only the first ending counts."""
        if self._ending is not None:
            return
        if not isinstance(ending, asyncio.CancelledError):
            self.context.cancelled.set("suspended" if isinstance(ending, Suspended) else "failed")
        self._root_knows |= any(each.owner is self._branches.root for each in self._waiters())
        if not self._root_knows:
            call_on(self._loop, self._interrupt_root)
        self._interrupt_all(ending)
        if self._finishing is not None:
            self._plan()

    def _interrupt_root(self) -> None:
        if isinstance(self._branches.root, asyncio.Task) and not self._root_knows:
            self._branches.root.cancel()

    def _interrupt_all(self, ending: Suspended | BaseException) -> None:
        if self._ending is None:
            self._ending = ending
            self._interrupt(self._waiters())
            for function in self._functions.values():
                function.interrupt()
            call_on(self._loop, self._saver.close)

    def _finish(self) -> None:
        if self._finishing is not None and not self._finishing.done():
            self._finishing.set_result(None)

    def _waiters(self) -> list[Waiter]:
        return cast("list[Waiter]", list(self.replay.waits))

    def _interrupt(self, waiters: list[Waiter]) -> None:
        for each in waiters:
            each.is_cancelled = True
            del self.replay.waits[each]
        self._wake(waiters)

    def _wake(self, waiters: list[Any]) -> None:
        self._woken.update(waiters)
        for each in waiters:
            each.wake()
