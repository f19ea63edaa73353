"""Carries out what `Replay` decides for one lease: runs functions, saves steps, and ends the run.

Its shell says in which order waits end. A step that has ended returns on the caller's thread. All
else happens in `advance`, on the event loop. One lock guards the state.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import threading
from collections.abc import Callable, Generator, Sequence, Set
from concurrent.futures import Future
from functools import partial
from typing import Any, Literal, NoReturn, Protocol, cast

from quorate.base.values.step_values import CANCEL, CLEANUP, base_of
from quorate.worker.context import Context, GiveUp, NotStarted, found_mistake
from quorate.worker.kept_values import kept, kept_checkpoint
from quorate.worker.outcomes import Suspended
from quorate.worker.session.actions import Object
from quorate.worker.session.output import OfStep
from quorate.worker.steps.core.journal import Journal, is_resumed
from quorate.worker.steps.core.replay import AT_ONCE
from quorate.worker.steps.interpreter import blocks
from quorate.worker.steps.kinds import Part, StepsChanged
from quorate.worker.steps.matching.branches import Branches, Owner
from quorate.worker.steps.running import endings
from quorate.worker.steps.running.attempts import Attempts
from quorate.worker.steps.running.cancels import Cancels
from quorate.worker.steps.running.functions import call_on, calling_step, check_caller
from quorate.worker.steps.running.patience import Patience
from quorate.worker.steps.running.saving import Link, Saver, Shared
from quorate.worker.steps.running.staying import Stay
from quorate.worker.steps.running.timeouts import Timeouts
from quorate.worker.steps.running.waiters import TaskWaiter, ThreadWaiter, Waiter
from quorate.worker.steps.step import Step

# If a branch waits for something else than a step, such as `gather`, it gets this long to go on.
QUIET_SECONDS = 0.05
_LATE_TURNS = 10  # It also gets turns of the loop, because a busy loop makes few in that time.
_QUIET_TURNS = 3  # Otherwise, new asyncio tasks get this many turns to reach a step.

Notice = Literal["cancel", "drain", "stop"]


class Ordering(Protocol):
    """What the engine asks its shell, while it holds the lock."""

    def is_alone(self) -> bool:
        """Whether the caller may have an outcome without regard to other branches."""

    def admit(self, waiter: Waiter) -> None:
        """Add a wait that has not ended at once."""

    def deliver(self) -> bool:
        """End waits, and start steps. Returns whether more of that follows by itself."""

    def close_branches(self, error: BaseException | None, /) -> bool:
        """The handler has ended. Returns whether other branches may still start steps."""


class Engine:
    """The steps of one lease. When the handler has ended, call `close` and then `outcome`."""

    # The shell sets these. Only `AsyncioShell` sets the last two.
    shell: Ordering
    cancels: Cancels | None = None
    timeouts: Timeouts | None = None
    # Defaults of the class, because most runs change few of them.
    wakeup: asyncio.Handle | None = None  # The next `advance` cancels it.
    forgotten: Sequence[Step[Any]] = ()  # The steps without a wait when the handler ended.
    _is_scheduled = False
    _is_overdue = False  # If true, the next new wait ends the run.
    _ending: Suspended | BaseException | None = None  # It replaces the handler's outcome.
    _must_interrupt_root = True  # False once the handler learns of the ending in another way.
    _suspended: Set[Owner] | None = None  # All known branches, if the run has not waited for more.
    _restarter: Owner | None = None  # The branch that has asked to restart.
    _finishing: Future[None] | None = None
    # The last progress that replayed code has reported. It is in a tuple, as it may be None.
    _progress: tuple[Any] | None = None

    def __init__(
        self, context: Context, lease: Object, root: Owner | None, link: Link, shared: Shared
    ) -> None:
        if (page := lease.get("steps")) is not None:
            journal, is_loaded = shared.cache.take(context.task_id, page)
        else:
            journal, is_loaded = Journal(), True
        self.replay = shared.new_replay(journal, lease, is_loaded=is_loaded)
        self.phases = self.replay.phases
        self.context, self.link, self.shared, self.loop = context, link, shared, shared.loop
        self.lock = threading.RLock()
        self.branches = Branches(root)
        self.cancelled = context.cancelled  # That of the run, also if a function is calling.
        self.attempts = Attempts(self, lease)
        self.stay, self.patience = Stay(self.replay, shared, lease), Patience(lease)
        self.saver = Saver(self)
        self.woken: set[Waiter] = set()  # Their branches have not continued yet.
        self._may_replay = is_resumed(page) or (not is_loaded and context.deliveries > 1)
        self._variables = contextvars.Context()  # What the worker does is no part of the run.
        if refusal := lease.get("refusal"):
            # The handler has run up to its first step, so it may have had its only start.
            error = (GiveUp if "at_most_once" in lease else NotStarted)(refusal)
            self.replay.fail(error)
            self._must_interrupt_root = False
            self._end(error)

    # The handler's side.

    def wait(
        self, step: Part, new_waiter: Callable[[Part, Owner], TaskWaiter] = TaskWaiter
    ) -> Generator[Any, None, Any]:
        """Await *step*."""
        if new_waiter is TaskWaiter and self.branches.has_others and self._is_new_branch():
            yield  # Let the others begin, so that a replay knows them as the first run did.
        with self.lock:
            waiter = None
            if not self._settle(step):
                waiter = new_waiter(step, self.branches.current().owner)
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
        """Wait for *step* on this thread."""
        with self.lock:
            if not step.is_settled and asyncio._get_running_loop() is self.loop:
                self.unwind(found_mistake(f"result() would block the event loop: await {step!r}"))
            waiter = None
            if not self._settle(step):
                waiter = ThreadWaiter(step, self.branches.current().owner, self.loop)
                self._begin(waiter)
        if waiter is not None:
            waiter.block()
            self._leave(waiter)
            if waiter.is_cancelled:
                raise asyncio.CancelledError
        if step.error is not None:
            raise step.error
        return step.value

    def on_patch(self) -> None:
        """Save the patch or the note that was just queued. The caller holds the lock."""
        if self.phases.lease != "ended":
            self.link.tell("use")
            self.schedule()

    def restart(self, checkpoint: Any) -> NoReturn:
        """End the run, and discard its steps. It must first know all that it had to make."""
        if self.phases.steps == "loading" and self.replay.rules.follows_record:
            self.restart_later(checkpoint, self.waiters())
        self._ask_restart(checkpoint)
        self.unwind(self.replay.failure or endings.of_restart(self))

    def restart_later(self, checkpoint: Any, cut: list[Waiter]) -> NoReturn:
        """Like `restart`, but end only the handler and the waits *cut*. The others finish first."""
        with self.lock:
            self._ask_restart(checkpoint)
            self.cancelled.set("suspended")
            if self.branches.root not in (self._restarter, *(waiter.owner for waiter in cut)):
                self._interrupt_root()
            running = self.replay.running
            self.replay.to_interrupt += [step for step, wait in running.items() if wait in cut]
            self.interrupt(cut)
        raise asyncio.CancelledError

    def _ask_restart(self, checkpoint: Any) -> None:
        check_caller(self.replay, "restart")
        with self.lock:
            if self.replay.restart is None and self.phases.lease != "ended":
                self.replay.restart = {"checkpoint": kept_checkpoint(checkpoint)}
                self._restarter = self.branches.current().owner

    @property
    def defers_cancel(self) -> bool:
        """Whether the caller's next wait will raise the task's cancellation."""
        is_pending = self.phases.cancellation == "cancelling" and self.phases.lease != "ended"
        return is_pending and calling_step(self.replay) is None

    @property
    def is_replaying(self) -> bool:
        """Whether an earlier run has run the caller's code."""
        if self.phases.handler != "running" or calling_step(self.replay) is not None:
            return False
        if self.cancelled.reason in ("suspended", "failed"):
            return True  # A later run leaves through the same `finally` blocks.
        return self._may_replay and self.replay.is_replaying

    def warn(self, text: str) -> None:
        def send() -> None:  # The run may end without another request.
            with self.lock:
                self.saver.send_last_warnings()

        with self.lock:
            self.replay.backlog.warn(text)
        if asyncio._get_running_loop() is self.loop:
            send()
        else:
            self._call_from_thread(send)

    def progress(self, value: Any) -> None:
        """Report progress. A replay reports only its last value, which may not have been stored."""
        if not self.is_replaying:
            self._progress = None
            self.context.on_progress(value)
        elif self.phases.lease != "ended":
            self._progress = (kept(value),)

    def emit(self, value: Any) -> None:
        """Append to the output, unless the run has ended: a replay would not repeat that value."""
        step = calling_step(self.replay)
        matters = step is None or (step in self.replay.running and not step.is_needless)
        if self.phases.lease != "ended" and matters:
            self.context.on_emit(value if step is None else OfStep(step.name, value))
            if step is not None:
                step.has_emitted = True

    def unwind(self, ending: Suspended | BaseException) -> NoReturn:
        """End the run from the handler's own code."""
        with self.lock:
            if self.branches.current().owner is self.branches.root:
                self._must_interrupt_root = False  # It gets the `CancelledError` below.
            self._end(ending)
        raise asyncio.CancelledError

    def _is_new_branch(self) -> bool:
        """Whether this is the first wait of the caller's branch. It is true only once."""
        with self.lock:
            branch = self.branches.current()
            is_new, branch.is_new = branch.is_new, False
        return is_new

    def _settle(self, step: Part) -> bool:
        """Note a wait for *step*, and end it at once if possible. Returns whether it has ended."""
        if not step.is_settled:
            check_caller(self.replay, step.name)
        if step in self.replay.unawaited:
            self._on_first_wait(step)
        if self.phases.lease == "ended" or not (step.is_settled or self.shell.is_alone()):
            return False
        is_settled = self.replay.settle(step)
        if self.replay.backlog.steps or self.replay.waits:  # Losers of a race, or other branches.
            self.schedule()
        return is_settled

    def _on_first_wait(self, step: Part) -> None:
        # 1. The handler passes a step to `create_task`, and returns at once.
        # 2. That asyncio task begins its wait only now, when an ordinary step no longer starts.
        # 3. So the step stays in `unawaited`, where `endings.of_handler` finds it.
        if self.phases.handler == "running":
            del self.replay.unawaited[step]
        if step.compensates in (None, CLEANUP) and (cause := step.workflow.compensation_for(step)):
            step.mark(cause)
        if self.replay.journal.has_compensations or self.phases.steps == "loading":
            for single in step.singles():
                self.replay.matching.reach(single)

    def _begin(self, waiter: Waiter) -> None:
        """Hand a new wait to the shell, or turn it away if the run has ended."""
        if self._is_overdue:
            self.notify("stop")
        if self.phases.lease != "ended":
            self.stay.on_wait()
            if self.branches.uses:  # Reading its dependencies does not make a task a workflow.
                self.link.tell("use")
            if waiter.step.is_protected and waiter.step.undoes:
                self.attempts.keep_from_overtaking(waiter.step)
            if self.replay.has_shown_failure:
                waiter.is_harmless = waiter.step.workflow.is_harmless() and not waiter.step.undoes
            self.shell.admit(waiter)
            if waiter.is_started:
                self.attempts.start_due()
            # If the wait's own function has just started, its end calls `advance` anyway.
            if waiter.step not in self.replay.running or self.saver.is_busy or self._progress:
                self.schedule()
            return
        # 1. The handler starts a thread, and then waits for a step.
        # 2. All known branches wait, so the run is suspended until that step ends.
        # 3. Only now does the thread come to its first step, which must not wait for the other one.
        if self._suspended is not None and waiter.owner not in self._suspended:
            self.shared.branching_types.add(self.context.type)
            self._ending = Suspended("suspend", {"until": AT_ONCE})
        self.turn_away(waiter)

    def turn_away(self, waiter: Waiter) -> None:
        """Raise `CancelledError` in a new wait, because the run has ended for its branch."""
        if waiter.owner is self._restarter and blocks.cleaning(blocks.of_caller()):
            self.warn(
                f"context.restart has skipped the cleanup {base_of(waiter.step.name)!r}: if that"
                " must run each time, restart after the block"
            )
        if waiter.owner is self.branches.root:
            self._must_interrupt_root = False
        waiter.is_cancelled = True
        waiter.wake()

    def _leave(self, waiter: Waiter) -> None:
        with self.lock:
            self.stay.on_code()
            self.woken.discard(waiter)
            is_abandoned = waiter in self.replay.waits
            if is_abandoned:
                self.replay.abandon(waiter)
            if is_abandoned or self.replay.waits or self.phases.handler != "running":
                self.schedule()

    # The worker's side.

    def notify(self, notice: Notice) -> None:
        """Handle a request to cancel the task, to leave it to another worker, or to stop now."""
        with self.lock:
            if notice == "stop":
                self._must_interrupt_root, self._suspended = False, None
                self._end(asyncio.CancelledError())
            elif notice == "drain":
                self.attempts.drain()
                self.phases.take("leave")
                if self.phases.lease != "ended":
                    self.attempts.announce_running()
            elif self.phases.lease != "ended" and self._request_cancel():
                # The notice lacks the position of the step `cancel`, which orders the outcomes.
                self.saver.must_read = True
            self.schedule()

    def time_out(self) -> bool:
        """Handle the task's timeout. Returns False if a step may still be saved, which ends it."""
        with self.lock:
            if self.phases.lease != "ended" and (self.attempts.cut_off() or self.saver.is_busy):
                self.schedule()
                return False
            self._is_overdue = True
            # A plain handler that is past its last step may still return its result.
            if self.replay.waits or isinstance(self.branches.root, asyncio.Task):
                self.notify("stop")
            return True

    def close(self, error: BaseException | None) -> Future[None] | None:
        """Note that the handler has ended. If other branches must finish, wait for the result."""
        with self.lock:
            self.phases.take("finish")
            self._must_interrupt_root = False
            self.forgotten = list(self.replay.unawaited)
            patches = self.replay.patches
            if patches.guesses and not (self._ending or self.replay.matching.conflict()):
                patches.save_guesses(self.replay.backlog)
            has_branches = self.shell.close_branches(error)
            if not has_branches:
                self.phases.take("leave")
            if error is None and self.phases.lease != "ended":
                self.replay.matching.warn_of_changed_inputs()
            elif self.phases.lease != "ended" and not has_branches:
                endings.warn_of_forgotten_compensations(self)
            is_busy = self.phases.lease != "ended" and (self.saver.is_busy or has_branches)
            if is_busy or self.replay.running:
                self._finishing = Future()
                self._finishing.set_running_or_notify_cancel()
                self.schedule()
            return self._finishing

    def outcome(self, result: Any, error: BaseException | None) -> Any:
        """Return or raise how the run has ended, given what the handler has returned or raised."""
        with self.lock:
            ending = self._ending or self.replay.failure or endings.of_handler(self, error)
            self._suspended = None
            self._interrupt_all(asyncio.CancelledError())
            # Reference cycles would keep the steps' values until the next garbage collection.
            self.attempts.release()
            self.replay.release()
            del self.shell
        # 1. An earlier run has started a child that compensates, such as a refund.
        # 2. This run does not come to that step, and gives up.
        # 3. The end of the task would cancel the child, so the task waits for it first.
        if type(ending) is GiveUp and (children := self.replay.matching.compensating_children()):
            ending = Suspended("suspend", {"until": [children]})
        if type(ending) is StepsChanged and self.shared.replays:
            raise found_mistake(str(ending))  # A test must not pass because a later try is lucky.
        if isinstance(ending, BaseException):
            raise ending
        if ending is None:
            reports_reads = self.replay.rules.reports_reads and self.replay.read
            if reports_reads or self.replay.journal.has_messages:
                self.link.tell("read", dict(self.replay.read))
            return result
        return endings.suspension(self, ending) if ending.call == "suspend" else ending

    # The event loop.

    def schedule(self) -> None:
        """Call `advance` soon, once for all that happens in this turn of the loop."""
        if self._is_scheduled:
            return
        self._is_scheduled = True
        if asyncio._get_running_loop() is self.loop:
            self.loop.call_soon(self.advance, context=self._variables)
        else:
            self._call_from_thread(self.advance)

    def _call_from_thread(self, function: Callable[[], None]) -> None:
        with contextlib.suppress(RuntimeError):  # The event loop is closed.
            self.loop.call_soon_threadsafe(function, context=self._variables)

    def advance(self) -> None:
        """Do all that has become possible. Every event leads here."""
        with self.lock:
            self._is_scheduled = False
            if self.wakeup is not None:
                self.wakeup.cancel()
                self.wakeup = None
            if self.phases.lease != "ended":
                self._carry_out()
            if self.phases.lease == "ended" and not self.replay.running:
                self._finish()

    def _carry_out(self) -> None:
        """End waits, start functions and send requests. If nothing then goes on, wind down."""
        replay = self.replay
        if self.saver.has_added:
            self.context.attempt = 1
        if CANCEL in replay.saved:
            self._request_cancel()
        replay.release_held()
        is_delivering = self.shell.deliver()
        if self._progress is not None and not is_delivering:
            self.context.on_progress(*self._progress)
            self._progress = None
        if replay.to_run or replay.to_begin or replay.to_interrupt:
            self.attempts.carry_out()
        # 1. The task is cancelled while a compensation runs in the handler's process.
        # 2. The cancellation waits for it, so the worker might kill the process as one that hangs.
        is_cancelling = self.phases.cancellation == "cancelling"
        if is_cancelling and any(step.compensates for step in replay.running):
            self.link.tell("spare")
        self.saver.send(self._must_poll)
        # 1. A wait has ended, but its branch has not had a turn yet. It is in `woken`.
        # 2. All remaining waits are open, so the run looks as if it could be suspended.
        # 3. That branch may still come to a new step, so nothing is decided before it goes on.
        if replay.running or self.saver.is_busy or self.woken or is_delivering:
            return
        owes_steps = self.phases.handler == "closing" and replay.owes_steps
        if replay.failure is not None:
            self._end(replay.failure)
        elif self.phases.handler != "running" and not (self.phases.has_shown_cancel or owes_steps):
            self._leave_branches()
        elif self.stay.until and self.stay.goes_on:
            self.wakeup = self.loop.call_at(self.stay.until, self.advance, context=self._variables)
        elif replay.waits or self.phases.handler != "running":
            self._await_quiet(_QUIET_TURNS, self.branches.uses)

    def _leave_branches(self) -> None:
        """Finish a run whose handler has ended, once its warnings are saved."""
        if self.cancels is not None:
            for owner in self.branches.alive() - {waiter.owner for waiter in self.waiters()}:
                if isinstance(owner, asyncio.Task) and owner is not self.branches.root:
                    self.cancels.warn_of_cut_except("the end of the handler", owner)
        self.replay.warn_of_cut_compensations("the end of the handler", self.replay.waits)
        if self.replay.backlog.warnings:
            self.schedule()
        else:
            self._finish()

    def _must_poll(self) -> bool:
        """Whether to wait for steps here, because something keeps the run alive."""
        if self.stay.until and self.stay.goes_on:
            return True
        is_awaited = bool(self.replay.running) and self.replay.waits_for_cluster
        return is_awaited or (self.timeouts is not None and self.timeouts.needs_cluster)

    def _await_quiet(self, turns: int, uses: int, *, is_late: bool = False) -> None:
        """Call `_on_quiet` once it is clear that no branch comes to another step by itself.

        That is so if the count of step names stays at *uses* for *turns* of the loop. If some
        branch is then at no step, a second round (*is_late*) follows after `QUIET_SECONDS`.
        """
        with self.lock:
            if self._is_scheduled or self.phases.lease == "ended" or self.replay.running:
                return
            if uses != self.branches.uses:
                self.schedule()
            elif turns > 0:
                again = partial(self._await_quiet, turns - 1, uses, is_late=is_late)
                self.wakeup = self.loop.call_soon(again)
            elif is_late:
                self._on_quiet(None)
            elif (branches := self._branches_if_all_wait()) is not None:
                self._on_quiet(branches)
            else:
                again = partial(self._await_quiet, _LATE_TURNS, uses, is_late=True)
                self.wakeup = self.loop.call_later(QUIET_SECONDS, again)

    def _branches_if_all_wait(self) -> Set[Owner] | None:
        if self.context.type in self.shared.branching_types:
            return None
        alive = self.branches.alive()
        return alive if alive <= {waiter.owner for waiter in self.waiters()} else None

    def _on_quiet(self, branches: Set[Owner] | None) -> None:
        """Nothing goes on by itself: show a pending cancellation, or else end the run."""
        replay = self.replay
        if missed := [waiter for waiter in self.waiters() if waiter.is_cancelled]:
            self.interrupt(missed)  # The root has not passed the cancellation on to these.
        elif not replay.waits:
            self._leave_branches()
        elif replay.record.pending and self.patience.awaits_record(self, all_wait=bool(branches)):
            return
        elif replay.show_cancel():
            self.cancelled.clear()
            self.link.tell("spare")
            self._show_cancel()
        else:
            conflict = replay.matching.conflict() or replay.effect
            until = AT_ONCE if conflict else replay.until()
            if self.timeouts is not None and not conflict:
                until = until + self.timeouts.save_all(self.loop.time())
            # 1. The run is about to end, with timeouts to save or needless sleeps to cancel.
            # 2. Its end gives up all requests, so these go first. The reply leads here again.
            if replay.backlog.cancel_needless() or self.saver.is_busy:
                self.saver.send(self._must_poll)
                return
            error = conflict or endings.of_failed_attempt(self)
            self._end(error or Suspended("suspend", {"until": until}))
            self._suspended = branches if replay.failure is None else None

    def _request_cancel(self) -> bool:
        is_new = self.replay.request_cancel()
        if is_new and self.phases.steps != "loading":
            self.cancelled.set()
        return is_new

    def _show_cancel(self) -> None:
        root = self.branches.root
        if not isinstance(root, asyncio.Task):
            self.interrupt(self.waiters())
            return
        if self.cancels is not None:
            self.cancels.show(self.waiters(), root)
        # `gather` and `TaskGroup` pass this on, once. A `TaskGroup` would ignore it in a branch.
        root.cancel()
        # A timeout that has fired must go on seeing that the cancel is not its own.
        if root.cancelling() == 1 or not self.replay.rules.keeps_cancel:
            self.loop.call_soon(root.uncancel)
        self.schedule()

    def _end(self, ending: Suspended | BaseException) -> None:
        """End the run, whatever the handler does next. Only the first ending counts."""
        if self.phases.lease == "ended":
            return
        if not isinstance(ending, asyncio.CancelledError):
            self.cancelled.set("suspended" if isinstance(ending, Suspended) else "failed")
        # 1. The run ends while the handler awaits something that is no step, such as an event.
        # 2. Ending the waits may not reach it, so its asyncio task is cancelled too.
        # 3. A handler that waits for a step gets `CancelledError` there, and must not get two.
        root = self.branches.root
        if any(waiter.owner is root for waiter in self.waiters()):
            self._must_interrupt_root = False
        if self._must_interrupt_root:
            call_on(self.loop, self._interrupt_root)
        self._interrupt_all(ending)
        if self._finishing is not None:
            self.schedule()

    def _interrupt_root(self) -> None:
        if isinstance(self.branches.root, asyncio.Task) and self._must_interrupt_root:
            self.branches.root.cancel()

    def _interrupt_all(self, ending: Suspended | BaseException) -> None:
        if self.phases.take("end"):
            self._ending = ending
            self.interrupt(self.waiters())
            self.attempts.close()
            call_on(self.loop, self.saver.close)
        if self.timeouts is not None and self.timeouts.activity.timers:
            self._call_from_thread(self.timeouts.activity.release_timers)

    def _finish(self) -> None:
        if self._finishing is not None and not self._finishing.done():
            self._finishing.set_result(None)

    def waiters(self) -> list[Waiter]:
        return cast("list[Waiter]", list(self.replay.waits))

    def interrupt(self, waiters: list[Waiter]) -> None:
        """Raise `CancelledError` in these waits."""
        for waiter in waiters:
            waiter.is_cancelled = True
            del self.replay.waits[waiter]
        self.wake(waiters)

    def wake(self, waiters: list[Any]) -> None:
        self.woken.update(waiters)
        for waiter in waiters:
            waiter.wake()
