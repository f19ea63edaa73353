"""The worker: receives tasks from any node, runs their handlers and reports the outcomes.

It only connects the parts: `session.py` decides what to do, `executor.py` runs a handler, and
`session_driver.py` talks to the nodes. Only the cluster decides that a lease has expired, never the
worker's clock.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import logging
import signal
import sys
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from quorate.base.errors import NoQuorum
from quorate.base.system import signals
from quorate.base.system.clocks import monotonic_seconds
from quorate.base.values.constants import ASYNC_SLOTS, OVERRUN_SECONDS_MAX, PLACES_MAX
from quorate.client.credentials import Credentials
from quorate.client.declarations import Declaration
from quorate.client.defaults import cluster_of_worker
from quorate.client.middleware import Middleware
from quorate.client.urls import parse_urls
from quorate.conversion.encryption import places
from quorate.logs import is_on_terminal
from quorate.runtime.event_loop import unless_set
from quorate.runtime.signals import stop_signal
from quorate.worker import burst
from quorate.worker.batch_run import BatchRun
from quorate.worker.context import Context
from quorate.worker.executor import HandlerRun
from quorate.worker.handler import Handler
from quorate.worker.loading import flask_context
from quorate.worker.loading.declared import settings_in
from quorate.worker.loading.handlers import by_type, on_thread
from quorate.worker.loading.missing_settings import create_missing, creations_of
from quorate.worker.middleware import RunMiddleware, in_running_order
from quorate.worker.outcomes import STOP_SIGNAL_SECONDS, Completed, Failed, Outcome
from quorate.worker.processes.process_exit import note_abandoned_run
from quorate.worker.processes.process_pool import Processes, ProcessSetup
from quorate.worker.processes.process_resources import open_where_needed
from quorate.worker.runs import hung_runs
from quorate.worker.runs.blocked_runs import BlockedRuns
from quorate.worker.runs.contexts import RunListener
from quorate.worker.runs.decimals import copy_decimal_context, has_decimal_context
from quorate.worker.runs.default_executor import with_more_threads
from quorate.worker.runs.handler_threads import HandlerThreads
from quorate.worker.runs.large_values import LargeValues, has_large_results, without_steps
from quorate.worker.runs.open_resources import Resources, WorkerResources, stop_requested
from quorate.worker.runs.places import LONG_RUN_SECONDS
from quorate.worker.runs.run_logs import LOGGER_HANDLE, log_end
from quorate.worker.runs.sentry_scopes import in_own_scopes, modules_that_set_up
from quorate.worker.runs.thread_pools import POOL_SUBMIT
from quorate.worker.runs.traces import traced
from quorate.worker.runs.waits import Waiting
from quorate.worker.session import watch_board
from quorate.worker.session.output import OutputSender, RunOutput
from quorate.worker.session.session_driver import SessionDriver
from quorate.worker.session.slots import Slots
from quorate.worker.settings import WorkerSettings, describe
from quorate.worker.steps.core.replay import Replay
from quorate.worker.steps.interpreter import compensation, self_check
from quorate.worker.steps.running.link import WorkerSteps
from quorate.worker.steps.running.saving import Shared

log = logging.getLogger(__name__)


class Worker:
    """Runs the tasks for which it has handlers, at most one per slot at a time.

    The command `quorate worker` runs one. This class runs one inside your own program.

    Examples:
        ```python
        worker = Worker([greet], WorkerSettings(urls="http://127.0.0.1:5000"))

        if __name__ == "__main__":
            asyncio.run(worker.run_until_signal())
        ```
    """

    def __init__(
        self,
        handlers: Iterable[Handler[..., Any]],
        settings: WorkerSettings,
        *,
        resources: Resources = (),
        middleware: Iterable[RunMiddleware] = (),
        limits: Iterable[Declaration] | None = None,
    ) -> None:
        """Create the worker. `run` starts it.

        Args:
            handlers: the functions that are decorated with `@task`.
            settings: the nodes' addresses, the number of slots and more.
            resources: the resources to open, in order. A mapping gives the value that replaces each
                one, or the resource to open for it.
            middleware: what runs around each handler. The first is the outermost.
            limits: limits and queues. The worker creates the missing ones, before it takes tasks.
                By default, those of the handlers.

        Raises:
            ConfigurationError: a URL or a limit is invalid, or two handlers have the same type.
        """
        self._runner = _Runner(handlers, settings, resources, middleware, limits)

    @property
    def wants_restart(self) -> bool:
        """Whether `run` has ended because `restart_when_blocked` slots are blocked."""
        return self._runner.wants_restart

    async def run(self) -> None:
        """Run tasks until `stop`, or until the cluster asks this worker to drain.

        If cancelled, it stops the running tasks and deregisters. The cluster requeues these tasks.

        Raises:
            RequestRefused: the cluster rejected the worker's registration.
            ResourceFailed: a resource could not be opened, or failed later.
            QuorateError: with `burst`, the cluster is unreachable or in maintenance mode.
        """
        await self._runner.run()

    async def run_until_signal(self) -> int:
        """Run until SIGTERM or SIGINT, and return the exit status.

        It is `run` in all other ways. Signals stop it only on the main thread.
        """
        signalled = asyncio.create_task(stop_signal().wait())
        signalled.add_done_callback(lambda _asked: self.stop())
        try:
            await self.run()
        finally:
            if signalled.done():  # A signal means stop, even if slots are blocked too.
                self._runner.wants_restart = False
                signals.restore(asyncio.get_running_loop(), signal.SIGTERM)  # The drain is over.
            signalled.cancel()
        return 0

    async def joined(self) -> None:
        """Wait until the worker is registered. If registration is rejected, `run` raises."""
        await self._runner.joined()

    def stop(self) -> None:
        """Accept no new tasks, let running ones finish within the drain time, and deregister.

        From another thread, pass this method to the loop's `call_soon_threadsafe`.
        """
        self._runner.stop()


class _Runner(SessionDriver):
    """Implements `Worker`. The connection, the heartbeats and the runs call its methods."""

    new_replay = Replay  # Crash tests replace it.

    def __init__(
        self,
        handlers: Iterable[Handler[..., Any]],
        settings: WorkerSettings,
        resources: Resources,
        middleware: Iterable[RunMiddleware],
        limits: Iterable[Declaration] | None,
    ) -> None:
        self._handlers = by_type(handlers if settings.uses_processes else map(on_thread, handlers))
        declared = settings_in(self._handlers.values() if limits is None else limits)
        self.creations = creations_of(declared)  # They run before it registers.
        self._settings = settings
        urls = parse_urls(settings.urls)
        credentials = Credentials.given(
            settings.token,
            settings.ca_file,
            settings.client_cert,
            settings.client_key,
            settings.token_file,
        )
        credentials.mask_as_own()
        super().__init__(describe(self._handlers, settings), urls, credentials)
        self._runs_max = self._slots + (ASYNC_SLOTS if self._async_types else 0)
        self._resources = WorkerResources(
            resources, on_failure=self.stop_by_itself, is_shared=self._runs_max > 1
        )
        self._user_middleware = in_running_order(middleware)
        self._processes = Processes(
            settings.name,
            runs_max=settings.process_runs_max,
            memory_bytes_max=settings.process_memory_bytes_max,
            setup=self._process_setup(),
        )
        self._runs: dict[int, HandlerRun] = {}  # The handlers that have not ended, by lease token.
        self._batches: dict[int, BatchRun] = {}  # The same for the items of batch handlers.
        self._is_stopping = asyncio.Event()  # Set once the drain has a time limit, for any reason.
        self._stop_requested = asyncio.Event()  # Set only if the program has called `stop`.
        self._blocked = BlockedRuns(settings.restart_when_blocked)
        self._timed_runs: watch_board.Rows | None = None  # Set by the first run with a timeout.
        self._hung: frozenset[int] = frozenset()  # The leases of the runs that hang.
        self.wants_restart = False  # `run` has ended because of blocked slots, or a run that hangs.

    def _process_setup(self) -> ProcessSetup:
        if not any(handler.in_process for handler in self._handlers.values()):
            return {}
        return {
            "modules": [*modules_that_set_up(), *flask_context.modules_that_push()],
            "middleware": [layer.place() for layer in self._user_middleware],
            "replaced": self._resources.replaced,
            "keeps_logs": self._settings.keep_logs,
            "replays": self._settings.replay,
        }

    def stop(self) -> None:
        """Begin to drain, because the program asks for it."""
        self._stop_requested.set()
        with self._lock:
            self._session.stop()
        self.stop_by_itself()

    def stop_by_itself(self) -> None:
        """Begin to drain. Nobody is about to kill the worker, so its loss still counts."""
        self._is_stopping.set()
        self._begin_drain()

    async def run(self) -> None:
        """Open the resources, create the limits, and work until the session has drained."""
        restarter = self._restarter = hung_runs.restarter.get()
        # A worker that can end a thread keeps its lease until then. Any other lets the retry go.
        self._overrun_seconds = OVERRUN_SECONDS_MAX if restarter else round(hung_runs.HUNG_SECONDS)
        restarts = (
            restarter.including(self._drain_to_restart) if restarter else contextlib.nullcontext()
        )
        with LOGGER_HANDLE, POOL_SUBMIT, restarts, with_more_threads(self._runs_max):
            await (self._run_burst() if self._settings.burst else self._run())

    async def _run_burst(self) -> None:
        watching = asyncio.create_task(self._drain_when_done())
        try:
            await self._run()
        finally:
            watching.cancel()
            (ended,) = await asyncio.gather(watching, return_exceptions=True)
        if isinstance(ended, Exception):
            raise ended

    def hold(self) -> None:
        """Take no tasks until `release`. Call it before `run`."""
        self._session.is_held = True

    def release(self) -> None:
        """Begin to take tasks."""
        with self._lock:
            self._session.release()
            self._act()

    def registered_id(self) -> str | None:
        """The worker's id, while it is registered. Only then does it have a heartbeat interval."""
        return self._session.worker_id if self._session.heartbeat_seconds else None

    async def _drain_when_done(self) -> None:
        session = self._session
        try:
            remaining = await burst.until_done(
                self._urls,
                self._credentials,
                worker_id=self.registered_id,
                is_idle=lambda: session.is_idle and not session.is_held,
            )
        except Exception as error:
            if session.is_draining:  # The worker is ending anyway.
                return
            # If the cluster can still take their results, the running tasks get all their time.
            if isinstance(error, NoQuorum) or not self._has_joined:
                self.stop_by_itself()
            self._begin_drain()
            raise
        log.info("no task is due; remaining: %s", remaining)
        self._begin_drain()

    def _begin_drain(self) -> None:
        """Drain. Unless `_is_stopping`, there is no time limit: a task may have just arrived."""
        with self._lock:
            self._session.drain()
            self._act()

    async def _run(self) -> None:
        self._loop = asyncio.get_running_loop()
        stop_requested.set(self._stop_requested)
        self._log_contents()
        self._end_level = logging.INFO if is_on_terminal() else logging.DEBUG
        # This wraps the wait for a handler's process. The program's middleware runs in the process.
        self._process_middleware: Sequence[Middleware[Context]] = (traced, in_own_scopes)
        self._middleware: Sequence[Middleware[Context]] = (
            *self._process_middleware,
            *([copy_decimal_context] if has_decimal_context() else []),
            *([flask_context.in_own_context] if flask_context.active() else []),
            *self._user_middleware,
        )
        # Each handler starts with a copy of these context variables.
        self._variables = contextvars.copy_context()
        self._variables.run(Waiting(Slots(self._slots, self._async_types)).watch)
        self._variables.run(compensation.of_program.set, sys.exception())
        self._shared = Shared(self._loop, self._settings.replay, await self_check.refusal())
        self._shared.new_replay = self.new_replay
        session = self._session
        self._shared.has_free_slot = lambda: session.slots.free > 0
        if self._async_types:
            self._shared.has_stalled = self._has_stalled
        if self._shared.refusal:
            log.warning("%s", self._shared.refusal)
        with cluster_of_worker(self._urls, self._credentials):
            async with self._resources, self._processes:
                handlers = self._handlers.values()
                opening = open_where_needed(self._resources, handlers, self._processes)
                await unless_set(self._is_stopping, opening)
                if self.creations:
                    creating = create_missing(self.creations, self._urls, self._credentials)
                    await unless_set(self._is_stopping, creating)
                if not self._is_stopping.is_set():
                    await self._work()

    def _log_contents(self) -> None:
        resources = self._resources.declared
        notes = dict.fromkeys(self._resources.deferred, " (at first use)")
        contents = {
            "task types": sorted(self._handlers),
            "resources": [r.name + notes.get(r, "") for r in resources if not r.is_outbox],
            "middleware": [layer.name for layer in self._user_middleware],
            "outboxes": [resource.name for resource in resources if resource.is_outbox],
        }
        parts = (f"{kind}: {', '.join(names) or 'none'}" for kind, names in contents.items())
        log.info("%s", "; ".join(parts))

    async def _work(self) -> None:
        keeps_logs = self._settings.keep_logs
        self._output = OutputSender(self._urls, self._credentials, keeps_logs=keeps_logs)
        self._large = LargeValues(self._urls, self._credentials, self._link.call)
        self._steps = WorkerSteps(self._large.call, self._shared)
        self._threads = HandlerThreads(
            self._slots, len(self._handlers), self._lock, self._on_completed_on_thread
        )
        await super()._work()

    async def _close_runs(self) -> None:
        self._threads.close()  # From now on, runs end only on the loop.
        runs: set[HandlerRun | BatchRun] = {*self._runs.values(), *self._batches.values()}
        if runs or places.is_in_use():  # A thread that outlives the worker must not log a secret.
            LOGGER_HANDLE.keep()
        if runs:
            note_abandoned_run()
        await asyncio.gather(*(run.abandon() for run in runs))
        await self._large.close()
        await self._output.close()
        await self._processes.close()

    async def _drain(self) -> None:
        """Wait for running tasks: after `stop`, for up to `drain_seconds`.

        The cluster requeues the tasks that have not finished.
        """
        session = self._session
        with self._lock:
            for run in self._runs.values():
                run.drain()

        def is_done() -> bool:
            return session.is_idle or session.has_left or self._is_blocked

        if not self._is_stopping.is_set():
            await unless_set(self._is_stopping, self._until(is_done))
        if self._restarter and not self._is_stopping.is_set():
            waiting = self._restarter.wait_for_others(self._drain_to_restart)
            await unless_set(self._is_stopping, waiting)
        if not is_done():
            log.info("waiting up to %g s for running tasks", self._settings.drain_seconds)
        try:
            async with asyncio.timeout(self._settings.drain_seconds):
                await self._until(is_done)
            if self._is_blocked:
                with self._lock:
                    self._give_up()
        except TimeoutError:
            with self._lock:
                unreported, unfinished = session.unreported, self._give_up()
            if unfinished:
                log.warning("tasks did not finish in time and are handed back: %d", len(unfinished))
            if unreported:
                log.warning(
                    "tasks were not reported in time and may run again: %d", len(unreported)
                )

    @property
    def _is_blocked(self) -> bool:
        """Whether only handlers that cannot be stopped are still running."""
        with self._lock:
            lasting = self._blocked.lasting
            # The drain waits for a run that has timed out and has its lease, unless it hangs.
            hopeless = lasting if self._blocked.is_restart_due else lasting & self._session.blocked
            return self._session.holds_only(hopeless | self._hung)

    def count_blocked_slots(self) -> int:
        """Return how many handlers run without a lease, or hang in a step. Restart if due."""
        with self._lock:
            blocked, timed_out = self._session.blocked, self._timed_out()
            self._blocked.update(blocked | self._session.leases.slots_of(timed_out))
            may_restart = self.wants_restart or not self._session.is_draining
            if self._blocked.is_restart_due and may_restart and not self._is_stopping.is_set():
                log.warning("too many slots are blocked: the worker restarts")
                self.wants_restart = True
                self.stop_by_itself()
            self._handle_hung_runs(timed_out)
            self._changed.set()
            hung = self._hung & self._runs.keys() if self.wants_restart else ()
            return len(blocked | {token for token in hung if not self._runs[token].has_timed_out})

    def find_places(self) -> dict[str, str]:
        """Return where a run of each type stands: a blocked one, or else the oldest long one."""
        with self._lock:
            runs, leases = self._all_runs(), self._session.leases
            old = [t for t in leases.running() if leases.seconds_run(t) >= LONG_RUN_SECONDS]
            by_type: dict[str, HandlerRun] = {}
            for token in (*self._blocked.lasting, *old):
                if (run := runs.get(token)) and len(by_type) < PLACES_MAX:
                    by_type.setdefault(run.context.type, run)
            return {type_: place for type_, run in by_type.items() if (place := run.place)}

    def _all_runs(self) -> dict[int, HandlerRun]:
        batches = {token: batch.run for token, batch in self._batches.items() if batch.run}
        return self._runs | batches

    def _timed_out(self) -> dict[int, float]:
        """For each lease whose handler or step goes on after a timeout, the time of that."""
        times = {token: run.timed_out_at for token, run in self._all_runs().items()}
        return {token: at for token, at in times.items() if at is not None}

    def _handle_hung_runs(self, timed_out: Mapping[int, float]) -> None:
        before = monotonic_seconds() - hung_runs.HUNG_SECONDS
        hung = self._session.leases.slots_of(t for t, at in timed_out.items() if at <= before)
        for token in hung - self._hung:
            if run := self._all_runs().get(token):
                hung_runs.report(run.context, run.place, can_restart=self._restarter is not None)
        self._hung = hung
        if self._restarter is None:
            for token in hung & self._runs.keys():
                self._runs[token].stop_waiting(before)
        elif hung and not self._session.is_draining:
            self._restarter.restart()

    def _give_up(self) -> tuple[int, ...]:
        return self._session.give_up(self._timed_out())

    def _drain_to_restart(self) -> None:
        self.wants_restart = True
        self._begin_drain()

    # The methods of `RunListener`.

    def on_progress(self, token: int, value: Any) -> None:
        with self._lock:
            self._session.progressed(token, value)
            self._act()

    def on_outcome(self, token: int, outcome: Outcome) -> None:
        if self._timed_runs is not None:
            self._timed_runs.discard(token)
        run = self._runs.pop(token, None)
        if run is None:
            self._batches.pop(token, None)
        elif log.isEnabledFor(self._end_level):
            self._log_end(run, outcome)
        if isinstance(outcome, Failed) and outcome.interrupted and not self._session.is_draining:
            # The signal that has ended its subprocess may be about to reach the worker too.
            self._loop.call_later(STOP_SIGNAL_SECONDS, self._finish, token, outcome)
        else:
            self._finish(token, outcome)

    def _on_completed_on_thread(self, token: int, completed: Completed) -> None:
        if self._timed_runs is not None:
            self._timed_runs.discard(token)
        run = self._runs.pop(token)
        if log.isEnabledFor(self._end_level):
            self._log_end(run, completed)
        self._finish_on_thread(token, completed, self._needs_loop)

    def _needs_loop(self, lease: Mapping[str, Any]) -> bool:
        """Whether only the event loop can start this task.

        It also starts all threads, because a new one inherits its creator's priority and cores.
        """
        if "data_bytes" in lease:
            return True
        type_ = lease["type"]
        has_idle = self._threads.has_idle(type_, lease.get("tenant"))
        return not has_idle or bool(self._handlers[type_].batching)

    def _log_end(self, run: HandlerRun, outcome: Outcome) -> None:
        seconds = self._session.leases.seconds_run(run.context.lease_token)
        run.variables_for_logs().run(log_end, self._end_level, run.context, outcome, seconds)

    def _stop(self, token: int) -> None:
        if token not in self._runs and token not in self._batches:
            return
        reason = self._session.stop_reason(token)
        if reason == "shutdown":
            note_abandoned_run()
        if run := self._runs.get(token):
            run.stop(reason)
        else:
            self._batches[token].stop(token, reason)

    def _time_out(self, token: int) -> None:
        if run := self._runs.get(token):
            run.time_out()
        elif batch := self._batches.get(token):
            batch.time_out(token)

    def _publish_timeout(self, lease: Mapping[str, Any]) -> None:
        if board := watch_board.current:
            self._timed_runs = board.timed_runs
            board.add_run(lease)

    def _start_batch(self, leases: Sequence[Mapping[str, Any]]) -> None:
        handler = self._handlers[leases[0]["type"]]
        # The lines are kept with the first item, whose tenant must not get those of another.
        keeps_logs = len({lease["tenant"] for lease in leases}) == 1

        def new_run(lease: Mapping[str, Any], listener: RunListener) -> HandlerRun:
            if lease["timeout"]:
                self._publish_timeout(lease)
            output = RunOutput(self._output, lease["id"], lease["lease_token"], None)
            return HandlerRun(
                handler,
                lease,
                self._processes,
                listener,
                self._process_middleware if handler.in_process else self._middleware,
                self._resources.values,
                self._variables,
                output if keeps_logs else None,
                threads=self._threads,
            )

        log.log(
            self._end_level, "starting a batch of %d tasks of type %s", len(leases), handler.name
        )
        batch = BatchRun(leases, new_run, self, self._large)
        self._batches.update({lease["lease_token"]: batch for lease in leases})

    def _start(self, lease: Mapping[str, Any]) -> None:
        token = lease["lease_token"]
        handler = self._handlers.get(lease["type"])
        if handler is None:
            error = f"worker {self._settings.name} has no handler for type {lease['type']!r}"
            self.on_outcome(token, Failed(error, started=False))
            return
        if handler.batching:
            self._start_batch([lease])
            return
        if lease.get("steps") and has_large_results(lease["steps"]):
            lease = without_steps(lease)
        if lease["timeout"]:
            self._publish_timeout(lease)
        run = self._runs[token] = HandlerRun(  # Keyword arguments would be slower.
            handler,
            lease,
            self._processes,
            self,
            self._process_middleware if handler.in_process else self._middleware,
            self._resources.values,
            self._variables,
            RunOutput(self._output, lease["id"], token, lease.get("steps")),
            self._steps,
            self._large,
            self._threads,
        )
        run.start()
