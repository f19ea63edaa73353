"""Runs a handler on one task: starts it, stops it, and determines the outcome.

It does no network I/O: the worker's session reports the outcome. It has no timer for a task's
timeout either: the cluster says when a run is overdue (`cluster/state_machine/tasks/timeouts.py`).
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import logging
import threading
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from concurrent.futures import Future
from dataclasses import replace
from functools import partial
from types import MappingProxyType
from typing import Any, NoReturn

from quorate.base.system.clocks import monotonic_seconds
from quorate.base.values.constants import PAYLOAD_BYTES_MAX
from quorate.client.current_run import current_run
from quorate.client.middleware import Middleware, entered
from quorate.conversion.scrubbing import RunSecrets, run_secrets
from quorate.worker.cancellation import StopReason
from quorate.worker.context import Context, NotStarted
from quorate.worker.handler import Handler
from quorate.worker.outcomes import (
    CANCELLED,
    STOPPED,
    TIMED_OUT,
    Completed,
    Failed,
    Outcome,
    ProcessFailedError,
    Suspended,
    UnreportableError,
    failure,
)
from quorate.worker.processes.process_pool import Processes
from quorate.worker.readings import ambiguities
from quorate.worker.resources import Resource
from quorate.worker.runs.busy_pools import completions, excused
from quorate.worker.runs.calling import Unfinished, on_loop, on_thread, unless_stalled, with_steps
from quorate.worker.runs.contexts import Reporter, RunListener, context_of
from quorate.worker.runs.failed_runs import after_failure_record, log_failed, log_stop
from quorate.worker.runs.failed_starts import judge_start
from quorate.worker.runs.garbage import GARBAGE, free_variables
from quorate.worker.runs.handler_threads import HandlerThread, HandlerThreads, Job
from quorate.worker.runs.kept_logs import keep_logs
from quorate.worker.runs.large_values import LargeValues
from quorate.worker.runs.places import place_of
from quorate.worker.runs.run_variables import restored
from quorate.worker.runs.thread_pools import unfinished_job
from quorate.worker.session.output import RunOutput
from quorate.worker.steps.core.journal import is_resumed
from quorate.worker.steps.interpreter.activity import Activity
from quorate.worker.steps.running.engine import Engine
from quorate.worker.steps.running.functions import call_on
from quorate.worker.steps.running.link import RunLink, WorkerSteps
from quorate.worker.steps.shells.event_loop import AsyncioShell
from quorate.worker.steps.shells.threads import ThreadShell
from quorate.worker.steps.versions import rules_of
from quorate.worker.steps.workflow import Shell, Workflow

END_SECONDS = 3.0  # How long an async handler may clean up when its worker stops.
KILL_SECONDS = 3.0  # How long a cancelled workflow in a process may take to react.
_LINK_LOCK = threading.Lock()  # One is enough for all runs, because each holds it only briefly.

log = logging.getLogger(__name__)


class HandlerRun:
    """One execution of a handler.

    `stop` cancels an async handler, and kills the process of a handler with `process=True`. For a
    handler on a thread, it only sets `is_cancelled`.
    """

    # These are class-level defaults, because few runs change them.
    _is_stopped = False
    _link: RunLink | None = None  # Connects the run's steps to the worker. Created on demand.
    _thread: HandlerThread | None = None
    _activity: Activity | None = None
    _kill_timer: asyncio.TimerHandle | None = None  # For the process of a cancelled workflow.
    _is_killed = _is_uploading = False
    _timed_out_at: float | None = None  # By `monotonic_seconds`.
    _warning: Future[None] | None = None  # The call that gives the task its warnings.

    def __init__(
        self,
        handler: Handler[..., Any],
        lease: Mapping[str, Any],
        processes: Processes,
        listener: RunListener,
        middleware: Sequence[Middleware[Context]] = (),
        resources: Mapping[Resource[Any], Any] = MappingProxyType({}),
        variables: contextvars.Context | None = None,
        output: RunOutput | None = None,
        steps: WorkerSteps | None = None,
        large: LargeValues | None = None,
        threads: HandlerThreads | None = None,
    ) -> None:
        """The run gets its own copy of the context *variables*, by default of the current ones.

        Without *threads*, a plain handler gets a new thread.
        """
        self._handler = handler
        self._lease = lease
        self._processes = processes
        self._listener = listener
        self._middleware = middleware
        self._output = output
        self._steps = steps
        self._large = large
        self._threads = None if handler.new_thread else threads
        self._variables_before = contextvars.copy_context() if variables is None else variables
        self._variables = self._variables_before.copy()
        self._variables_of_call: contextvars.Context | None = None  # As the handler is called.
        self._loop = asyncio.get_running_loop() if threads is None else threads.loop
        self._reporter = reporter = Reporter(self._loop, listener, lease)
        self._work: asyncio.Future[Any] | None = None
        self.context = context_of(lease, reporter, resources, output)
        self._completed_before = completions[self.context.type]
        self.context._source = self
        self.context._secrets = secrets = RunSecrets()
        self._variables.run(current_run.set, self.context)
        self._variables.run(run_secrets.set, secrets)
        if output is not None and output.keeps_logs:
            self._variables.run(keep_logs, output.keep_line)

    def start(self) -> None:
        """Start the handler. The listener gets its outcome."""
        handler, context = self._handler, self.context
        if context.cancelled.reason is not None:
            self._listener.on_outcome(context.lease_token, STOPPED)
            return
        # Large data is fetched first. `_on_data` then calls this again, with `_work` set.
        if "data_bytes" in self._lease and self._large is not None and self._work is None:
            self._work = self._large.fetch_data(context.task_id)
            self._work.add_done_callback(self._on_data)
            return
        enter = partial(entered, self._middleware, context)
        if handler.in_process or handler.is_async:
            if self._steps is not None and (has_stalled := self._steps.shared.has_stalled):
                enter = partial(unless_stalled, has_stalled, enter)
            work = on_loop(enter, self._call, context)
            self._track(self._create_task(work))
            # Even a handler without a context may use steps, through `Context.current`.
            if self._steps is not None and not handler.in_process:
                # None means not known yet. Only a handler known to use no steps is not watched.
                uses = self._lease.get("steps") or self._steps.shared.uses_steps.get(handler.name)
                if uses is not False:
                    self._watch(expects_steps=bool(uses))
        else:
            call = partial(with_steps, self._call, context)
            self._start_on_thread(partial(on_thread, enter, call, context))

    def _create_task(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        """With an eager task factory, the handler would begin before its run is watched."""
        if not (self._loop.get_task_factory() and rules_of(self._lease).refuses_eager_tasks):
            return self._loop.create_task(work, context=self._variables)

        async def once_tracked() -> Any:
            if asyncio.current_task() is not self._work:
                await asyncio.sleep(0)
            return await work

        task = self._loop.create_task(once_tracked(), context=self._variables)
        task.add_done_callback(lambda _task: work.close())  # A cancel may come before it begins.
        return task

    def _start_on_thread(self, work: Callable[[], Any]) -> None:
        context, threads = self.context, self._threads
        try:
            thread = HandlerThread() if threads is None else threads.take(context)
        except RuntimeError as reason:  # No thread could be started.
            self._end_with(Failed(f"the handler could not be started: {reason}"))
            return
        self._thread = thread
        thread.name = f"{self._handler.name} {context.task_id}"
        future = self._loop.create_future()
        self._track(future)
        thread.call(
            Job(self._variables, work, self._end_on_thread, future, self._handler.keep_thread)
        )

    def _end_on_thread(self, result: Any) -> bool:
        """End a run that needs nothing of the event loop, so that its thread can start the next.

        Returns False if the result must go to `_on_end`.
        """
        threads, thread, output = self._threads, self._thread, self._output
        if type(result) is not Completed or result.size > PAYLOAD_BYTES_MAX:
            return False
        if self._handler.batching:  # Its outcome must first be split into those of the items.
            return False
        if threads is None or thread is None or self._reporter.has_reported or self._warning:
            return False
        if self.context.parent is not None and self._result_error(result) is not None:
            return False
        with threads.lock:
            if threads.is_closed or self._is_stopped or self._link is not None:
                return False
            if output is not None and not output.close_if_empty():
                return False
            self.context._source, self._thread, self._work = ENDED, None, None
            completions[self.context.type] += 1
            threads.keep(thread, self.context)
            threads.on_completed(self.context.lease_token, result)
        return True

    def _release_thread(self, thread: HandlerThread, work: asyncio.Future[Any]) -> None:
        """Reuse a clean thread, unless its run was cut short, and may have left work half done."""
        self._thread = None
        may_reuse = thread.is_clean and not self._is_stopped
        is_whole = may_reuse and (work.exception() is not None or type(work.result()) is Completed)
        if is_whole and self._threads is not None:
            self._threads.keep(thread, self.context)
        else:
            thread.end()

    def _watch(self, *, expects_steps: bool) -> None:
        """Watch an async handler from its start, because it may use steps."""
        if self._orders_branches:
            self._activity = self._new_activity(is_late=False)
            self._activity.expects_steps = expects_steps

    @property
    def _orders_branches(self) -> bool:
        may_watch = self._steps is not None and self._steps.shared.refusal is None
        return may_watch and rules_of(self._lease).orders_branches

    def _new_activity(self, *, is_late: bool) -> Activity:
        return Activity(self._loop, self.context, rules_of(self._lease), is_late=is_late)

    @property
    def sorts_sets(self) -> bool:
        """Whether the sets in the task's data must iterate in sorted order."""
        return rules_of(self._lease).sorts_sets

    @property
    def is_resumed(self) -> bool:
        """Whether the handler is running here, and an earlier run has reached a step."""
        return self._has_called and is_resumed(self._lease.get("steps"))

    @property
    def refused_effects(self) -> Sequence[str]:
        """What the handler must not send between its steps, once it has been called here."""
        return rules_of(self._lease).refused_effects if self._has_called else ()

    @property
    def _has_called(self) -> bool:
        return self._variables_of_call is not None and not self._handler.in_process

    def _on_data(self, fetching: asyncio.Future[Any]) -> None:
        if fetching.cancelled():
            self._end_with(STOPPED)
        elif (error := fetching.exception()) is not None:
            self._end_with(self._failure(NotStarted(f"the data could not be fetched: {error}")))
        else:
            self._lease = {**self._lease, "data": fetching.result()}
            self.start()

    def stop(self, reason: StopReason = "cancelled") -> None:
        """Ask the handler to stop. The listener still gets its outcome.

        Only the first call has an effect: a second cancellation would interrupt the handler's
        cleanup. A workflow that is cancelled goes on, so that it can undo its steps.
        """
        has_steps = self._lease.get("steps") or (self._link is not None and self._link.is_used)
        if reason != "cancelled" or not has_steps:
            self._stop(reason)
            return
        self._get_link().cancel()
        is_new = self._kill_timer is None and not self._lease.get("cancel_requested")
        if self._handler.in_process and is_new and rules_of(self._lease).protects_compensations:
            self._kill_timer = self._loop.call_later(KILL_SECONDS, self._kill_unless_spared)

    def time_out(self) -> None:
        """Ask the handler to stop, while the run keeps its lease. This may be called again."""
        if self._work is None or self._work.done() or self._is_uploading:
            return  # The handler has ended, and its outcome is on its way.
        engine = self.context._engine
        if engine is None or engine.time_out():
            self.context.cancelled.is_overdue = self._thread is not None
            self._interrupt("timeout", self._link if engine is None else None)

    @property
    def has_timed_out(self) -> bool:
        """Whether the task's own timeout has passed. The cluster knows of no step's."""
        return self._timed_out_at is not None

    @property
    def timed_out_at(self) -> float | None:
        """When the handler or a step timed out, if it still runs. By `monotonic_seconds`."""
        if (engine := self.context._engine) is None:
            return self._timed_out_at
        with engine.lock:
            return engine.attempts.timed_out_at() or self._timed_out_at

    @property
    def place(self) -> str | None:
        """The line at which a step or the handler stands. None for a handler in a process."""
        threads = []
        if (engine := self.context._engine) is not None:
            with engine.lock:
                threads = engine.attempts.threads()
        return place_of([*threads, self._thread, self._work])

    def stop_waiting(self, before: float) -> None:
        """Go on without the threads of the steps that timed out *before*."""
        if (engine := self.context._engine) is not None:
            with engine.lock:
                engine.attempts.stop_waiting(before)

    def _kill_unless_spared(self) -> None:
        """Kill a cancelled workflow's process that hangs. The task's next run compensates."""
        if not self._is_stopped and "spare" not in self._get_link().reports:
            self._is_killed = True
            self._stop("cancelled")

    def drain(self) -> None:
        """Let a workflow save its running steps, and leave the others to another worker."""
        self._get_link().notify("drain")

    def open_workflow(self, context: Context) -> Workflow:
        """Create the steps of the run, on any thread."""
        link = self._get_link()
        root = self._work if isinstance(self._work, asyncio.Task) else self._thread
        engine = Engine(context, link.lease, root, link, link.shared)
        if isinstance(root, asyncio.Task) and self._orders_branches:
            link.shared.uses_steps[self._handler.name] = True
            activity = self._activity = self._activity or self._new_activity(is_late=True)
            shell: Shell = AsyncioShell(engine, root, activity)
        else:
            shell = ThreadShell(engine)
        workflow = Workflow(context, shell, engine, self._lease.get("depends_on") or ())
        link.listen(engine.notify)
        if self._is_stopped:
            engine.notify("stop")
        return workflow

    def _get_link(self) -> RunLink:
        """Return the link of the run's steps, which the first call creates, on any thread."""
        assert self._steps is not None, "only a worker runs handlers with steps"
        lease, handler = self._lease, self._handler
        if handler.in_process or handler.match_steps or handler.renamed_steps:
            lease = {**lease, "in_process": handler.in_process, "match_steps": handler.match_steps}
            lease["renamed_steps"] = handler.renamed_steps
        if refusal := self._steps.shared.refusal:
            lease = {**lease, "refusal": refusal}
        with _LINK_LOCK:
            self._link = self._link or RunLink(self._steps, lease, self._output, self._stop)
        return self._link

    def _stop(self, reason: StopReason) -> None:
        if reason != "cancelled":  # The lease is over.
            self.context.cancelled.is_overdue = False
            if self._output is not None:
                self._output.discard()
            if self._warning is not None:
                self._warning.cancel()
        self._interrupt(reason, self._link)

    def _interrupt(self, reason: StopReason, link: RunLink | None) -> None:
        """Stop the handler, and with *link* its steps too."""
        if reason == "timeout" and self._timed_out_at is None:
            self._timed_out_at = monotonic_seconds()
        if self._is_stopped:
            return
        self.variables_for_logs().run(log_stop, self._handler, self._lease, self.context, reason)
        self._is_stopped = True
        self.context.cancelled.set(reason)
        self.context.cancelled.interrupt_threads()
        if link is not None:
            link.notify("stop")
        if isinstance(self._work, asyncio.Task):  # A thread cannot be cancelled.
            self._work.cancel()

    def variables_for_logs(self) -> contextvars.Context:
        """A copy of the run's context variables, with those that middleware has reset since."""
        return restored(self._variables_before, self._variables_of_call, self._variables)

    async def abandon(self) -> None:
        """Stop the handler and wait until it has ended. A thread is left to end by itself.

        An async handler that still runs after `END_SECONDS` is aborted at its next `await`.
        """
        self.stop("shutdown")
        if isinstance(self._work, asyncio.Task):
            await self._end(self._work)
        elif self._work is not None:
            self._work.cancel()
            await asyncio.wait([self._work])

    async def _end(self, work: asyncio.Task[Any]) -> None:
        _, running = await asyncio.wait([work], timeout=END_SECONDS)
        if not running:
            return
        log.warning("task %s did not stop when cancelled: aborting it", self.context.task_id)
        # Close the coroutine, because the handler might ignore a second cancellation too, which
        # would keep the event loop from closing.
        with contextlib.suppress(Exception):  # The lease is lost, so errors no longer matter.
            work.get_coro().close()
        work.cancel()
        await asyncio.wait([work], timeout=END_SECONDS)

    def _call(self) -> Any:
        """Call the handler with the task's data. Except on a thread, the result is awaitable."""
        self._variables_of_call = contextvars.copy_context()
        arguments = self._arguments()
        if self._handler.in_process:  # The handler's process converts its arguments itself.
            return self._in_process(arguments)
        return self._handler.call(self.context, arguments)

    def _arguments(self) -> dict[str, Any]:
        """Assign the data to the parameters. If that is ambiguous, the task gets a warning."""
        texts: list[str] = []
        ambiguities.set(texts)
        arguments = self._handler.bind(self._lease["data"], self._lease.get("argument"))
        # Only a task that has run before gets a later page of its steps.
        if texts and (self._lease.get("steps") or {}).get("after") is None:
            self.warn(*texts)
        return arguments

    def warn(self, *texts: str) -> None:
        """Give the task warnings, before its outcome is reported. Any thread may call this."""
        if self._steps is not None:
            sending = self._steps.warn(self._lease, texts)
            # In the run's context, the call would count as a branch of a workflow.
            outside = contextvars.Context()
            self._warning = outside.run(asyncio.run_coroutine_threadsafe, sending, self._loop)

    def _in_process(self, arguments: dict[str, Any]) -> Awaitable[Any]:
        return self._processes.run(
            self._handler,
            self.context,
            arguments,
            self._output,
            timeout_seconds=self._lease.get("timeout"),
            link=None if self._steps is None else self._get_link(),
        )

    def _track(self, work: asyncio.Future[Any]) -> None:
        self._work = work
        work.add_done_callback(self._on_end)

    def _on_end(self, work: asyncio.Future[Any]) -> None:
        outcome: Outcome
        if self._thread is not None:
            self._release_thread(self._thread, work)
        if work.cancelled():
            outcome = STOPPED
        elif (error := work.exception()) is not None:
            outcome = self._failure(error)
        elif isinstance(result := work.result(), Unfinished):
            self._continue(result)
            return
        else:
            # A handler that knew of its stop may have returned a part of its result.
            is_partial = self.context.cancelled.was_noticed and type(result) is not Suspended
            outcome = STOPPED if is_partial else result
            if self.context.parent is not None and isinstance(outcome, Completed):
                outcome = self._check_child_result(outcome)
        if self.context.cancelled.reason == "timeout" and type(outcome) is not Suspended:
            has_seen_stop = isinstance(work, asyncio.Task) or self.context.cancelled.was_noticed
            gives_up = self._handler.is_program and type(outcome) is Failed and not outcome.retry
            outcome = STOPPED if has_seen_stop and not gives_up else outcome
        if isinstance(outcome, Completed) and outcome.size > PAYLOAD_BYTES_MAX and self._large:
            self._is_uploading = True
            self._work = self._large.upload_result(self.context.task_id, outcome)
            self._work.add_done_callback(self._on_uploaded)
        else:
            self._end_with(outcome)

    def _on_uploaded(self, uploading: asyncio.Future[Any]) -> None:
        if uploading.cancelled():
            self._end_with(STOPPED)
        else:
            error = uploading.exception()
            self._end_with(uploading.result() if error is None else self._failure(error))

    def _end_with(self, outcome: Outcome) -> None:
        """Release all that the run holds, settle its outcome, and report that after its output."""
        # Break the reference cycles, which would keep the task's data and exception in memory.
        self.context._source, self._work = ENDED, None
        if outcome is STOPPED and self.context.cancelled.reason == "timeout":
            outcome = TIMED_OUT
        completions[self.context.type] += type(outcome) is Completed
        if self._activity is not None and self._steps is not None:
            self._activity.close()
            self._activity = None
            if isinstance(outcome, Completed):
                self._steps.shared.uses_steps.setdefault(self._handler.name, False)
        if self._kill_timer is not None:
            self._kill_timer.cancel()
            if self._is_killed and outcome is STOPPED:  # Give the task back, to compensate.
                outcome = Failed(STOPPED.error, is_returned=True)
        if self._link is not None:
            if "warning" in self._link.reports:
                self.warn(self._link.reports["warning"])
            self._link.close()
            self.context._workflow = None
            if isinstance(outcome, Completed):
                outcome.read = self._link.reports.get("read")
            # If `_stop` did not set the reason, the workflow has ended through its own cancel.
            if outcome is STOPPED and self.context.cancelled.reason and not self._is_stopped:
                outcome = CANCELLED
        if self._output is not None and (storing := self._output.close()) is not None:
            storing.add_done_callback(partial(self._on_stored, outcome))
        else:
            self._report(outcome)

    def _report(self, outcome: Outcome) -> None:
        """Report the outcome. Large garbage is freed first, as the slot's next run follows."""
        # A cancelled `await` leaves its job running in a pool, and no retry may overlap that.
        if outcome is TIMED_OUT and (job := unfinished_job(self.context)) is not None:
            self._timed_out_at = self._timed_out_at or monotonic_seconds()
            job.add_done_callback(lambda _job: call_on(self._loop, self._report, outcome))
            return
        # Wait for a warning that is being sent: it needs the lease, which the outcome ends.
        if self._warning is not None and not self._warning.done():
            asyncio.wrap_future(self._warning).add_done_callback(lambda _: self._report(outcome))
            return
        # Steps and batches catch exceptions, so they may leave cycles even if the run completes.
        may_have_raised = type(outcome) is not Completed or self._link or self._handler.batching
        if may_have_raised and not self._handler.in_process:
            GARBAGE.collect_later(self._loop)
            if GARBAGE.has_grown():  # The caller holds the exception until the loop's next turn.
                self._loop.call_soon(GARBAGE.collect_if_grown)
                self._loop.call_soon(self._listener.on_outcome, self.context.lease_token, outcome)
                return
        self._listener.on_outcome(self.context.lease_token, outcome)

    def _check_child_result(self, completed: Completed) -> Outcome:
        """Fail a child whose result does not fit its annotation. No replay could get past it."""
        error = self._result_error(completed)
        return completed if error is None else self._failure(UnreportableError(error))

    def _result_error(self, completed: Completed) -> Exception | None:
        try:
            self._handler.result_type.read(completed.result)
        except Exception as error:  # noqa: BLE001 - The user's class may raise any error.
            return error
        return None

    def _failure(self, error: BaseException) -> Failed:
        if isinstance(error, asyncio.CancelledError) and self.context.cancelled.reason:
            return STOPPED  # A handler on a thread has raised it.
        variables = self.variables_for_logs()
        advises = self.context.parent is None
        failed = judge_start(self._lease, variables.run(failure, error, advises=advises))
        failed = self._with_cause(failed, error)
        # Steps and batches count their own attempts, and a process has only one run at a time.
        if self._link is None and not (self._handler.batching or self._handler.in_process):
            failed = excused(failed, error, self.context, self._completed_before)
        variables.run(log_failed, self._lease, self.context, failed, error)
        after_failure_record(partial(free_variables, error))
        return failed

    def _with_cause(self, failed: Failed, error: BaseException) -> Failed:
        """Add which step failed, or that the process crashed, if steps count their attempts."""
        if self._link is None or not (failed.started and rules_of(self._lease).has_step_attempts):
            return failed
        if isinstance(error, ProcessFailedError) and failed.exception is None:
            return replace(failed, cause={"crashed": True}) if self._link.is_used else failed
        return replace(failed, cause=self._link.reports.get("blame"))

    def _on_stored(self, outcome: Outcome, storing: asyncio.Task[str | None]) -> None:
        """Report the outcome, now that the run's output is in the cluster."""
        if storing.cancelled():
            outcome = STOPPED
        elif isinstance(outcome, Completed) and (rejection := storing.result()):
            outcome = Failed(f"the output cannot be stored: {rejection}")
        elif isinstance(outcome, Completed) and self._output and self._output.is_incomplete:
            outcome = STOPPED  # The lease is lost, and a late result would hide the missing output.
        self._report(outcome)

    def _continue(self, unfinished: Unfinished) -> None:
        """Go on with a plain handler that has returned a coroutine, on the event loop."""
        finishing = unfinished.finish(self.context)
        work = self._create_task(finishing)
        work.add_done_callback(lambda _work: unfinished.close(), context=self._variables)
        self._track(work)
        if self._steps is not None:  # As in `start`.
            uses = self._lease.get("steps") or self._steps.shared.uses_steps.get(self._handler.name)
            if uses is not False:
                self._watch(expects_steps=bool(uses))
        if self.context.cancelled.reason is not None:
            work.cancel()


class _EndedRun:
    """Stops the threads and asyncio tasks that outlive their run at their next step."""

    is_resumed = sorts_sets = False
    refused_effects = ()

    def open_workflow(self, context: Context) -> NoReturn:
        raise asyncio.CancelledError(f"the run of task {context.task_id} has ended")

    def warn(self, text: str) -> None:
        """Drop the warning, because the lease has ended."""


ENDED = _EndedRun()
