"""Runs the attempts of a run's functions, and decides what becomes of each one that fails.

The cluster counts the attempts and ends the backoffs. In a workflow of the first version of
replays, the attempts are those of the task.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import logging
from collections.abc import Callable
from contextvars import ContextVar
from functools import partial
from threading import Thread
from typing import TYPE_CHECKING, Any, cast

from quorate.base.system.clocks import monotonic_seconds
from quorate.base.values.events import EVENT_ERROR_MAX
from quorate.base.values.step_values import PAUSING_ATTEMPTS, base_of
from quorate.worker.context import GiveUp, is_mistake
from quorate.worker.exceptions import log_failure
from quorate.worker.outcomes import (
    PAUSED,
    STOP_SIGNAL_SECONDS,
    Completed,
    HandlerCancelledError,
    failure,
    is_interruption,
)
from quorate.worker.retry import Retry
from quorate.worker.session.actions import Object
from quorate.worker.steps.interpreter import blocks
from quorate.worker.steps.kinds import Part, Single, Wait
from quorate.worker.steps.running.functions import Ended, FunctionRun, call_on, failure_fields
from quorate.worker.steps.running.waiters import Waiter

if TYPE_CHECKING:
    from quorate.worker.steps.running.engine import Engine

THREADS_MAX = 32  # How many plain functions of one run may run at the same time.

# A test's cluster sets this. It gets the task's id, the step's name and the last attempt's error.
on_pause: ContextVar[Callable[[str, str, BaseException], None] | None] = ContextVar(
    "quorate.on_pause", default=None
)

log = logging.getLogger("quorate.worker.steps.attempts")


class Attempts:
    """The functions of one run. Call its methods while holding the engine's lock."""

    def __init__(self, engine: Engine, lease: Object) -> None:
        self._context = context = engine.context
        self._cancelled = context.cancelled
        self._attempts_max = context.max_attempts
        self._replay, self._link = engine.replay, engine.link
        self._loop, self._lock = engine.loop, engine.lock
        self._on_change = engine.schedule
        self._in_process = lease.get("in_process", False)
        # Whether a function can end the whole run, and whether an earlier run has failed.
        self._may_be_cut_off = self._in_process or lease.get("timeout") is not None
        self._has_failed = context.attempt > 1
        self._has_lost_worker = "worker_lost" in (lease.get("steps") or ())
        self._is_draining = False
        self._functions: dict[Single, FunctionRun] = {}  # With the losers of races.
        self._threads: set[Single] = set()  # The plain ones, without the losers.
        self._deadlines: dict[FunctionRun, float] = {}  # Of those with a timeout of their own.
        # When the functions timed out, by `monotonic_seconds`. Their threads may still run.
        self._timed_out: dict[FunctionRun, float] = {}
        # The last failed attempt of each function that has attempts left, until it is logged.
        self._raised: dict[Single, tuple[FunctionRun, BaseException]] = {}

    def carry_out(self) -> None:
        """Interrupt and start the functions for which the replay has decided that."""
        replay = self._replay
        while replay.to_interrupt:
            if function := self._functions.get(replay.to_interrupt.pop()):
                self._threads.discard(function.step)
                function.interrupt(self._cancelled.reason or "cancelled")
        for step in replay.to_begin:
            # 1. A function's start is being saved. Meanwhile it loses a race, or is interrupted.
            # 2. Or it runs already, and `announce_running` has saved its start afterwards.
            # 3. In neither case may the cluster's reply start it.
            if step in replay.running and not self._functions[step].has_started:
                self._begin(self._functions[step])
        replay.to_begin.clear()
        if replay.to_run:
            self.start_due()

    def start_due(self) -> None:
        """Start the next functions, or save first that they begin."""
        replay = self._replay
        while len(self._threads) < THREADS_MAX and (due := replay.next_function()):
            step, waiter = due[0], cast("Waiter", due[1])
            if step in self._raised and not self._may_repeat(step):
                replay.phases.take("leave")
                return
            replay.run_next()
            function = FunctionRun(step, waiter.variables, waiter.loop, self._on_end)
            self._functions[step] = function
            if not function.is_async:
                self._threads.add(step)
            if "timeout" in step.options:
                self._deadlines[function] = self._loop.time() + step.options["timeout"]
            if self._must_be_announced(step):
                replay.backlog.add(step, {"attempt": self._attempt_fields(step)}, wait=waiter)
            else:
                self._start(function)

    def drain(self) -> None:
        """Note that the worker is about to stop."""
        self._is_draining = True

    def announce_running(self) -> None:
        """Save which functions are running, because the worker may stop before they end."""
        replay = self._replay
        if not replay.rules.keeps_one_path:
            return
        for step, wait in replay.running.items():
            is_unknown = step.name not in replay.saved and not step.is_needless
            if is_unknown and self._functions[step].has_started:
                replay.backlog.add(step, {"attempt": self._attempt_fields(step)}, wait=wait)

    def untimed_seconds(self) -> float:
        """How long the functions with a timeout of their own may still run."""
        return max(0, max(self._deadlines.values()) - self._loop.time()) if self._deadlines else 0

    def cut_off(self) -> bool:
        """If a thread runs a function, stop all functions for the task's timeout, and return True.

        The run then starts no further step, but saves a result that the thread still returns.
        """
        running = [self._functions[step] for step in self._replay.running]
        if not any(function.occupies_thread for function in running):
            return False
        self._replay.phases.take("leave")
        for function in running:
            function.is_cut_off = True
            if function.occupies_thread:
                self._timed_out.setdefault(function, monotonic_seconds())
            function.interrupt("timeout")
        return True

    def timed_out_at(self) -> float | None:
        """The earliest timeout of a function that still runs on its thread."""
        timed_out = self._timed_out.items()
        return min((at for function, at in timed_out if function.occupies_thread), default=None)

    def threads(self) -> list[Thread | None]:
        """The threads on which functions run, first those that have timed out."""
        functions = (*self._timed_out, *self._functions.values())
        return [function.thread for function in functions if function.occupies_thread]

    def stop_waiting(self, before: float) -> None:
        """End the attempts whose own timeouts were *before*, although their threads go on."""
        for function, at in list(self._timed_out.items()):
            if at <= before and function.occupies_thread and not function.is_cut_off:
                self._settle(function, asyncio.CancelledError())

    def keep_from_overtaking(self, undoing: Part) -> None:
        """Hold a compensation until the losers of races have ended. Warn of other threads."""
        replay = self._replay
        losers = [call for call in self._functions.values() if call.step.is_needless]
        for function in (*losers, *self._timed_out):
            if replay.rules.awaits_threads and function in losers:
                # `Replay.start` holds a compensation while a function runs whose wait is gone.
                replay.running[function.step] = Wait(function.step)
            elif function.occupies_thread:
                replay.backlog.warn(
                    f"the compensation {base_of(undoing.name)!r} began while the function of"
                    f" {base_of(function.step.name)!r} still ran on its thread: make that function"
                    " async, or a child"
                )

    def take_failure(self) -> tuple[Single, BaseException] | None:
        """An exception that ends the run, because the handler waits for another attempt."""
        if not self._raised:
            return None
        awaited = {step for wait in self._replay.waits for step in wait.step.unended()}
        failed = [step for step in self._raised if step in awaited and step.position is None]
        # Prefer an error that pauses a limit, because only the one that ends the run can do so.
        step = max(failed, key=lambda step: _pauses(self._raised[step][1]), default=None)
        return None if step is None else (step, self._raised.pop(step)[1])

    def close(self) -> None:
        """Interrupt all functions, because the run ends."""
        for function in list(self._functions.values()):
            function.interrupt(self._cancelled.reason or "cancelled")
        while self._raised:
            self._log_attempt(*self._raised.popitem()[1])

    def release(self) -> None:
        """Drop the reference to the run, which has ended."""
        self._on_change = lambda: None

    def _may_repeat(self, step: Single) -> bool:
        """Whether this run may retry a function itself. It does so only while others are running.

        The end of a run shows the exception to middleware, and lets the cluster replace the values
        that the function has emitted. If it may, this logs and forgets the failed attempt.
        """
        if step.has_emitted or not self._replay.running:
            return False
        self._log_attempt(*self._raised.pop(step))
        return True

    def _must_be_announced(self, step: Single) -> bool:
        """Whether the cluster must know of an attempt even if it never ends. That takes a write."""
        replay = self._replay
        if not replay.rules.has_step_attempts:
            return False
        if step.undoes or self._has_lost_worker or "timeout" in step.options:
            return True
        if step.options.get("limits") or step.is_announced:
            return True
        # 1. A function on one path of a patch has its effect, and the worker crashes.
        # 2. Without a trace of that function, other code could take the other path too.
        if replay.patches.is_used and replay.rules.keeps_one_path:
            return True
        # 1. The first function has its effect, and the worker crashes before that is saved.
        # 2. The task has no steps, so a cancel or its `ttl` ends it like an ordinary one.
        # 3. No compensation runs. So the start is saved if any code could compensate.
        if not replay.journal.is_of_workflow:
            return self._may_be_cut_off or blocks.may_catch()
        # A run that is cut off would not show which function was at fault. Pay for that knowledge
        # only after a first failure, or if there is no second attempt.
        return self._may_be_cut_off and (
            self._has_failed
            or step.name in replay.saved
            or 1 in (self._attempts_max, step.options.get("max_attempts"))
        )

    def _attempt_of(self, step: Single) -> int:
        if not self._replay.rules.has_step_attempts:
            return self._context.attempt
        saved = self._replay.saved.get(step.name)
        return 1 if saved is None else saved.failed_attempts + 1

    def _pauses_at_last(self, step: Single) -> bool:
        return self._replay.steps_pause and step.may_pause and "max_attempts" not in step.options

    def _attempts_max_of(self, step: Single) -> int:
        if self._pauses_at_last(step):  # The cluster counts them from the backoff.
            saved = self._replay.saved.get(step.name)
            return (saved and saved.pauses_after) or PAUSING_ATTEMPTS
        own: int = step.options.get("max_attempts", self._attempts_max)
        return own if self._replay.rules.has_step_attempts else min(own, self._attempts_max)

    def _attempt_fields(self, step: Single) -> dict[str, Any]:
        fields = {name: value for name, value in step.options.items() if name != "timeout"}
        if (number := self._attempt_of(step)) > 1:
            fields["number"] = number
        return fields

    def _begin(self, function: FunctionRun) -> None:
        """Start a function whose beginning is saved, when its limits let it."""
        step = function.step
        seconds = self._replay.saved[step.name].starts_in if step.options.get("limits") else 0
        if seconds is None:  # The limits have not admitted it.
            self._forget(function)
            self._replay.waits_for_turn(step)
            self._on_change()
        elif seconds:
            self._loop.call_later(seconds, self._start_late, function)
        else:
            self._start(function)

    def _start_late(self, function: FunctionRun) -> None:
        with self._lock:
            if self._functions.get(function.step) is function:  # Otherwise it was interrupted.
                self._start(function)

    def _forget(self, function: FunctionRun) -> None:
        del self._functions[function.step]
        self._threads.discard(function.step)
        if self._deadlines.pop(function, None) and function.timer is not None:
            call_on(self._loop, function.timer.cancel)

    def _start(self, function: FunctionRun) -> None:
        step = function.step
        function.has_started = True
        function.view.attempt = self._attempt_of(step)
        function.view.max_attempts = self._attempts_max_of(step)
        if "timeout" in step.options:
            call_on(self._loop, self._set_timer, function)
            function.start()  # The handler's own thread must be free to go on without it.
        else:
            cast("Waiter", self._replay.running[step]).start(function)

    def _set_timer(self, function: FunctionRun) -> None:
        with self._lock:
            if function in self._deadlines:
                when = self._loop.time() + function.step.options["timeout"]
                self._deadlines[function] = when
                variables = contextvars.Context()
                function.timer = self._loop.call_at(
                    when, self._time_out, function, context=variables
                )

    def _time_out(self, function: FunctionRun) -> None:
        with self._lock:
            if function not in self._deadlines:
                return
            function.has_timed_out = not function.is_interrupted
            function.interrupt("timeout")
            if function.is_on_thread and self._in_process:  # It ends with its process.
                self._link.tell("retire")
                self._replay.phases.take("leave")
                self._on_end(function, asyncio.CancelledError())
            elif function.is_on_thread or function.job:  # The attempt lasts until it has returned.
                self._timed_out.setdefault(function, monotonic_seconds())

    def _on_end(self, function: FunctionRun, ended: Ended) -> None:
        if function.is_interrupted and self._awaits_job(function, ended):
            return
        if self._is_draining or isinstance(ended, Completed) or not is_interruption(ended):
            self._settle(function, ended)
        else:  # The signal that has ended its subprocess may be about to reach the worker.
            later = partial(self._loop.call_later, context=contextvars.Context())
            call_on(self._loop, later, STOP_SIGNAL_SECONDS, self._settle, function, ended)

    def _awaits_job(self, function: FunctionRun, ended: Ended) -> bool:
        """A cancelled `await` leaves its job running in a pool. The attempt lasts until it ends."""
        replay = self._replay
        if function.has_timed_out:
            may_wait = not self._in_process  # Otherwise the job ends with its process.
        else:
            may_wait = replay.rules.awaits_threads and replay.phases.lease != "ended"
        if not may_wait or isinstance(ended, Completed):
            return False
        with self._lock:
            jobs = function.view.jobs.copy()  # Other threads change the set.
            if (job := next((job for job in jobs if not job.done()), None)) is None:
                return False
            function.job = job
            if function.has_timed_out or function.is_cut_off:
                self._timed_out.setdefault(function, monotonic_seconds())
        job.add_done_callback(lambda _job: self._on_end(function, ended))
        return True

    def _settle(self, function: FunctionRun, ended: Ended) -> None:
        """Pass the end of an attempt to the replay: as a result, an interruption or an error."""
        step, replay = function.step, self._replay
        with self._lock:
            # 1. A plain function hangs. Its thread goes on, but `stop_waiting` ends its attempt.
            # 2. The thread returns later, perhaps while the step's next attempt is running.
            # 3. That outcome must not count for the new attempt.
            if self._functions.get(step) is not function:
                return
            self._forget(function)
            self._on_change()
            if step.is_needless or step not in replay.running:  # It has lost a race.
                replay.running.pop(step, None)
                return
            # A function that knew of its stop may have returned a part of its result.
            has_noticed = function.view.cancelled.was_noticed or (
                self._cancelled.was_noticed and not step.compensates
            )
            is_cancelled = replay.phases.cancellation == "cancelling" and not step.compensates
            if isinstance(ended, Completed) and not has_noticed:
                replay.returned(step, ended.result, ended.size)
            elif function.has_timed_out:
                seconds = step.options["timeout"]
                self._on_error(function, TimeoutError(f"the step took more than {seconds:g} s"))
            elif function.is_cut_off:
                self._on_cut_off(function, ended)
            elif isinstance(ended, Completed) or function.is_interrupted or is_cancelled:
                if step.is_alert and step.name not in replay.saved:
                    # After a retry, another item's alert may get this name, and so this key.
                    replay.backlog.add(step, {"attempt": self._attempt_fields(step)})
                replay.interrupted(step)
            elif self._is_draining and is_interruption(ended) and failure(ended).retry:
                replay.raised(step, ended)  # The worker then returns the task to its queue.
            else:
                self._on_error(function, ended)

    def _on_cut_off(self, function: FunctionRun, ended: Ended) -> None:
        """End the run as timed out, unless the function has an error of its own."""
        if isinstance(ended, Completed | asyncio.CancelledError):
            self._cancelled.set("timeout")
            self._replay.raised(function.step, asyncio.CancelledError())
        else:
            self._on_error(function, ended)

    def _on_error(self, function: FunctionRun, error: BaseException) -> None:
        """Fail or pause the step, or fail the task's attempt, or let the function back off."""
        step, replay = function.step, self._replay
        if isinstance(error, asyncio.CancelledError):
            error = HandlerCancelledError(f"step {step.name!r} raised CancelledError by itself")
        # The options of a `Retry`. They have "counts" only if it uses no attempt.
        choice = error.choice if isinstance(error, Retry) else {}
        is_last = function.view.attempt >= function.view.max_attempts and "counts" not in choice
        fields = function.variables.copy().run(failure_fields, error)
        mark = {"uncertain": True} if replay.rules.marks_uncertain else {}
        if (isinstance(error, GiveUp) or is_last) and not replay.ends_at_errors:
            if function.has_timed_out:  # Its `TimeoutError` is not the function's own.
                fields = {"error": fields["error"]}
            if self._pauses_at_last(step) and (is_mistake(error) or not isinstance(error, GiveUp)):
                fields = {**fields, "mistake": True} if is_mistake(error) else fields
                replay.backs_off(step, {**fields, "attempt": self._attempt_fields(step)})
                if (keep := function.variables.get(on_pause)) is not None:
                    keep(self._context.task_id, step.name, error)
                advice = PAUSED.format(self._context.task_id)
                self._log(function, error, is_final=True, advice=advice)
            else:
                replay.gave_up(step, {**fields, **mark}, len(str(fields)))
                self._log(function, error, is_final=True)
            return
        with contextlib.suppress(Exception):  # The exception may be immutable.
            error.add_note(f"in step {step.name!r}")
        if not replay.rules.has_step_attempts or replay.ends_at_errors:
            replay.raised(step, error)
            return
        if choice.pop("pause", None) is not None:
            replay.phases.take("leave")  # Only the end of the run pauses a limit.
        attempt = self._attempt_fields(step) | choice
        failed = {"error": fields["error"][:EVENT_ERROR_MAX], "attempt": attempt, **mark}
        replay.backs_off(step, failed)
        self._raised[step] = function, error

    def _log_attempt(self, function: FunctionRun, error: BaseException) -> None:
        if not isinstance(error, Retry) or error.counts:
            self._log(function, error, is_final=False)

    def _log(
        self, function: FunctionRun, error: BaseException, *, is_final: bool, advice: str = ""
    ) -> None:
        context, variables = self._context, function.variables.copy()
        what = f"task {context.task_id} of type {context.type}: step {function.step.name!r} failed"
        what, text = what + advice, ""
        if not is_final:
            what, text = f"{what}, and has attempts left", variables.run(failure, error).error
        variables.run(log_failure, log, what, text, error, is_final=is_final)


def _pauses(error: BaseException) -> bool:
    return isinstance(error, Retry) and error.pause is not None
