"""A real cluster with one node in this process, for tests of programs that use Quorate.

Replica, gateway and workers are the real ones and run on background threads, so tests need no
event loop. Only the disk is replaced by memory. `pytest_plugin.py` has the fixture.
"""

from __future__ import annotations

import asyncio
import logging
import math
import sys
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager
from pathlib import Path
from types import ModuleType, TracebackType
from typing import Any, Protocol, Self, TypeVar

from aiohttp import web

from quorate.base.system.support import IS_POSIX
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.client.declarations import Declaration
from quorate.client.defaults import cluster_of_test
from quorate.client.known_cluster import forget_clusters
from quorate.client.outbox.relays import flush_relays, stop_relays
from quorate.client.portal import Portal
from quorate.cluster.replica import Replica
from quorate.cluster.settings import ReplicaSettings
from quorate.cluster.state_machine.archive.records import ArchiveSettings
from quorate.cluster.state_machine.commands import Command, RaiseVersion
from quorate.gateway.access.authenticator import Authenticator
from quorate.gateway.app import create_app, open_app
from quorate.gateway.server.listener import serve
from quorate.gateway.server.submit_defaults import SubmitDefaults
from quorate.protocol.wire.timestamps import Duration, in_seconds, seconds_to_wait
from quorate.runtime.django_tests import is_under_test
from quorate.runtime.once import forget_marks
from quorate.testing.clock import Clock
from quorate.testing.crashes.runs import WatchedReplay
from quorate.testing.crashes.trial import Trial
from quorate.testing.declared import Deployments, create_schedules, require_encryption
from quorate.testing.history import History, SubmittedTask
from quorate.testing.idleness import Idleness
from quorate.testing.memory_host import MemoryHost
from quorate.testing.node import Node
from quorate.testing.raised import keep_exception, raised
from quorate.worker.handler import Handler
from quorate.worker.loading.declared import declarations_in
from quorate.worker.loading.handlers import (
    by_type,
    handlers_in,
    objects_of,
    on_thread,
    surroundings_in,
)
from quorate.worker.middleware import RunMiddleware
from quorate.worker.runs.open_resources import Resources
from quorate.worker.settings import WorkerSettings
from quorate.worker.steps.running.attempts import on_pause
from quorate.worker.webhook_pace import is_paced
from quorate.worker.worker import Worker

R = TypeVar("R")

HOST = "127.0.0.1"
PORT = 0  # Any free one.
REPLAYED_STEPS = 50  # The time for the replays grows with the square of this.
DRAIN_SECONDS = 1.0  # How long the end of a test waits for running handlers.
LEAVE_SECONDS = 0.1  # How long the end of a test waits for clients to disconnect.
IDLE_SECONDS = 60.0  # How long a test waits for an idle cluster.
SKIP_SECONDS = 0.02  # The time between two retries that a wait for a result skips.
_UNCOMMITTED = (
    "This test runs inside a database transaction. Tasks run on other threads, which neither see"
    " its rows nor get its locks, and `on_commit` never submits a task. Use"
    " `@pytest.mark.django_db(transaction=True)` in place of `db`, or `TransactionTestCase`."
)


class _DjangoTask(Protocol):
    @property
    def module_path(self) -> str: ...


class MemoryCluster:
    """One node and the workers started with `serve`. Leaving the context manager stops them.

    Until then, it is the default cluster of this process. Its methods block, also in async tests.
    """

    def __init__(self, *, tokens_file: Path | None = None) -> None:
        """With a *tokens_file*, clients and workers need tokens, as with a real node."""
        self._authenticator = Authenticator(tokens_file)
        self._node_portal = Portal("quorate-cluster")
        # The workers have a thread of their own, so that a handler cannot block the node.
        self._workers_portal = Portal("quorate-workers")
        self._workers: list[tuple[Worker, asyncio.Task[None]]] = []
        self._names: list[str] = []  # Of the running workers. `Idleness` shares this very list.
        self._unscheduled: list[Handler[..., Any]] = []  # Their schedules may not exist yet.
        self._deployments = Deployments()

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            node = AsyncExitStack()
            at_end = stack.enter_context(ExitStack())  # Its callbacks run after all the others.
            at_end.callback(forget_marks)
            stack.callback(self._node_portal.close, _nothing())
            stack.callback(lambda: self._node_portal.run(node.aclose()))
            self._node_portal.run(self._start(node))
            at_end.callback(forget_clusters, self.url)  # Only when nothing can connect.
            stack.enter_context(cluster_of_test(self.url, on_wait=self._on_wait))
            stack.callback(stop_relays)
            stack.callback(self._workers_portal.close, _nothing())
            stack.callback(self.stop_workers)
            self._stack = stack.pop_all()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        with self._stack:
            if error is not None:
                self._explain(error)
            if (trial := Trial.current) is not None and trial.dead_letter is None:
                trial.dead_letter = self._node_portal.run(self._history.take_failure())

    def serve(
        self,
        *served: Handler[..., Any] | _DjangoTask | ModuleType | str,
        slots: int = 4,
        tags: Sequence[str] = (),
        name: str | None = None,
        resources: Resources = (),
        middleware: Iterable[RunMiddleware] | None = None,
        processes: bool = IS_POSIX,
        replay: bool | None = None,
    ) -> None:
        """Start a worker for these handlers, and for those of these modules.

        A module may be given by its name, and "shop.*" names all modules of a package.

        It serves the default queue and the handlers' queues. Without a *name*, workers are called
        `worker1`, `worker2` and so on. Without *processes*, which is true by default except on
        Windows, all plain handlers run on threads. They always do in Django's tests, where a new
        process would use the real databases.

        A workflow is replayed after each of its first 50 steps, except in a crash test. If *replay*
        is true, it is replayed after every step. If it is false, only where any worker would.

        The worker has the resources and the middleware of the handlers' modules. *resources* lists
        further ones, or maps resources to their replacements. *middleware* replaces the modules'.

        Raises:
            RequestRefused: the cluster rejected the worker's registration.
            ResourceFailed: a resource could not be opened.
        """
        settings = WorkerSettings(
            urls=self.url,
            name=name or f"worker{len(self._workers) + 1}",
            slots=slots,
            tags=tags,
            drain_seconds=DRAIN_SECONDS,
            replay=(0 if Trial.current else REPLAYED_STEPS) if replay is None else replay,
        )
        modules = [item for item in served if isinstance(item, ModuleType | str)]
        named = [_as_handler(item) for item in served if not isinstance(item, ModuleType | str)]
        handlers = list(dict.fromkeys(by_type([*named, *handlers_in(modules).values()]).values()))
        if not processes or Trial.current is not None or is_under_test():
            handlers = [on_thread(handler) for handler in handlers]
        names = [module if isinstance(module, str) else module.__name__ for module in modules]
        surroundings = surroundings_in(names, handlers)
        chosen: Iterable[Any] = [*surroundings.resources, *resources]
        if isinstance(resources, Mapping):
            chosen = {item.__quorate_resource__(): item for item in chosen} | dict(resources)
        around = [keep_exception, *(surroundings.middleware if middleware is None else middleware)]
        if Trial.current is not None:
            node = Node(self._node_portal, self._replica, self._clock)
            # Inside `keep_exception`, but outside the program's middleware, which may commit.
            around.insert(1, Trial.current.watch(handlers, node))
        objects = [value for module in modules for value in objects_of(module)]
        declared = list(declarations_in([*objects, *handlers]))
        work = self._work(handlers, settings, declared, resources=chosen, middleware=around)
        self._workers.append(self._workers_portal.run(work))
        self._names.append(settings.name)
        types = by_type(handlers)
        self._unscheduled = [*(h for h in self._unscheduled if h.name not in types), *handlers]

    def stop_workers(self) -> None:
        """Stop all workers. To test a deployment, `serve` the new code afterwards."""
        workers, self._workers = self._workers, []
        self._names.clear()

        async def stop() -> None:
            for worker, _running in workers:
                worker.stop()
            await asyncio.gather(*(running for _worker, running in workers))

        if workers:
            self._workers_portal.run(stop())

    def submitted(self, handler: Handler[..., R] | _DjangoTask) -> list[SubmittedTask[R]]:
        """Return all tasks of *handler* so far, oldest first. It need not be served."""
        handler = _as_handler(handler)
        by_type([handler])  # Raises if it is not a handler.
        flush_relays()
        return self._node_portal.run(self._history.submitted(handler))

    def run_until_idle(
        self, *, raise_failures: bool = True, timeout: Duration | None = IDLE_SECONDS
    ) -> None:
        """Wait until the served handlers have run all tasks that are due, and their retries.

        To skip the wait for a retry, the cluster's clock moves forward as in `advance`.

        Raises:
            Exception: with *raise_failures*, that of the first task that has become a dead letter
                or has paused since the last call. If no handler in this process raised one, it is
                `TaskFailed`, or `RuntimeError` for a pause.
            RuntimeError: a task has run 1,000 times.
            TimeoutError: the cluster is still busy after *timeout* seconds.
        """
        __tracebackhide__ = True
        on_node = self._node_portal.run
        seconds = None if timeout is None else seconds_to_wait("timeout", timeout)
        until = on_node(self._begin_waiting(seconds))
        changes = self._settle(until, skips_long_runs=False)
        while on_node(self._skip_towards_retry(changes)):
            changes = self._settle(until, skips_long_runs=False)
        failure = on_node(self._history.take_failure())
        is_expected = Trial.current is not None and Trial.current.has_caused(failure)
        if raise_failures and failure is not None and not is_expected:
            raise failure

    def advance(self, seconds: Duration) -> None:
        """Let time pass for the cluster, so that delays, sleeps, retries and schedules become due.

        The clock stops at each deadline until the served handlers have run what is due. It waits
        half a minute for a run of a workflow or of a child, and five seconds for any other. Then it
        goes on without that run, and logs a warning. No lease expires, and no run times out.

        The schedules of served handlers begin with the first call.

        Raises:
            RuntimeError, TimeoutError: as in `run_until_idle`, at one deadline.
        """
        duration = in_seconds(seconds)
        if not isinstance(duration, int | float) or not 0 <= duration < math.inf:
            raise ValueError(f"seconds must be a number or timedelta from 0 up, not {seconds!r}")
        on_node = self._node_portal.run
        handlers, self._unscheduled = self._unscheduled, []
        on_node(create_schedules(self.url, handlers))
        changes = self._settle(on_node(self._begin_waiting(IDLE_SECONDS)), skips_long_runs=True)
        until_ms = on_node(self._clock.tick()) + math.ceil(duration * 1000)
        while on_node(self._skip_if_idle(until_ms, changes)):
            changes = self._settle(on_node(self._begin_waiting(IDLE_SECONDS)), skips_long_runs=True)

    def _explain(self, error: BaseException) -> None:
        """Add a note to the *error* of a test, if Django's test transaction may be its cause."""
        database = sys.modules.get("django.db")
        if self._names and database and sys.modules["django.conf"].settings.configured:
            opened = database.connections.all(initialized_only=True)
            if any(block._from_testcase for db in opened for block in db.atomic_blocks):
                error.add_note(_UNCOMMITTED)

    def _on_wait(self, task_id: str) -> float | None:
        """Keep a wait for a result from lasting for ever: see `ClientSettings.on_wait`."""
        __tracebackhide__ = True
        error, is_skipping = self._node_portal.run(self._skip_towards_pause(task_id))
        if error is not None:
            raise error
        return SKIP_SECONDS if is_skipping else None

    def _settle(self, until: float, *, skips_long_runs: bool) -> int:
        """Wait until the workers are idle, and no outbox has a task. Returns `History.changes`."""
        # A task may add rows to an outbox, so repeat until a round submits and leases nothing.
        changes: int | None = None
        while True:
            flush_relays()  # Some databases can be read only on the test's thread.
            waiting = self._idleness.wait(until, skips_long_runs=skips_long_runs)
            before, changes = changes, self._node_portal.run(waiting)
            if changes == before:
                return changes

    # These run on the background threads.

    async def _work(
        self,
        handlers: Sequence[Handler[..., Any]],
        settings: WorkerSettings,
        declared: Sequence[Declaration],
        **around: Any,
    ) -> tuple[Worker, asyncio.Task[None]]:
        """Start a worker, and return it with its asyncio task once it has joined the cluster."""
        raised.set(self._history.raised)
        on_pause.set(self._history.keep_pause)
        is_paced.set(False)
        await self._deployments.replace(self.url, handlers, declared)
        if any(handler.require_encryption for handler in handlers):
            await require_encryption(self.url, handlers)
        worker = Worker(handlers, settings, limits=declared, **around)
        if Trial.current is not None:
            worker._runner.new_replay = WatchedReplay
        running = asyncio.create_task(worker.run())
        joining = asyncio.create_task(worker.joined())
        await asyncio.wait((running, joining), return_when=asyncio.FIRST_COMPLETED)
        if running.done():  # The worker has failed to start: raise its error.
            joining.cancel()
            await running
        return worker, running

    async def _start(self, stack: AsyncExitStack) -> None:
        host = MemoryHost()
        self._replica, port = await stack.enter_async_context(_node(host, self._authenticator))
        self.url = f"http://{HOST}:{port}"
        self._history = History(self._replica.machine)
        stack.callback(self._history.clear)
        stack.enter_context(self._replica.subscribed(self._history))
        self._clock = Clock(self._replica, host)
        self._idleness = Idleness(self._replica, self._clock, self._history, self._names)

    async def _begin_waiting(self, seconds: float | None) -> float:
        """Count runs from zero. Returns the loop time at which the wait must end."""
        self._history.runs.clear()
        return math.inf if seconds is None else asyncio.get_running_loop().time() + seconds

    async def _skip_towards_retry(self, changes: int) -> bool:
        """Returns False if no task waits for a retry, and the cluster has stayed idle."""
        if changes != self._history.changes:
            return True
        due_ms = self._clock.next_retry_ms(self._history.retried())
        if due_ms is not None:
            await self._skip_if_idle(due_ms, changes)
        return due_ms is not None

    async def _skip_towards_pause(self, task_id: str) -> tuple[Exception | None, bool]:
        """Returns the error of the task's pause, and whether a step is still on its way to one."""
        changes, error = self._history.changes, self._history.pause_in(task_id)
        if error is not None and self._idleness.has_lasted(changes):
            return error, False
        tasks = self._history.about_to_pause()
        if tasks and (due_ms := self._clock.next_retry_ms(tasks)) is not None:
            await self._skip_if_idle(due_ms, changes)
        return None, bool(tasks)

    async def _skip_if_idle(self, until_ms: int, changes: int) -> bool:
        """`Clock.skip_towards`, unless work has begun since `_settle` returned *changes*."""
        return await self._clock.skip_towards(
            until_ms, may_skip=lambda: self._idleness.has_lasted(changes)
        )


@asynccontextmanager
async def _node(
    host: MemoryHost, authenticator: Authenticator
) -> AsyncIterator[tuple[Replica, int]]:
    """Run a node. Yields its replica and its HTTP port."""
    app = create_app(defaults=SubmitDefaults(), authenticator=authenticator)
    gateway = await serve(app, HOST, PORT)
    settings = ReplicaSettings(
        node_id="node1",
        members={"node1": f"{HOST}:0"},
        data=Path("memory"),
        http=HOST,
        archive=ArchiveSettings(block_rows=0),  # Its removals would lag behind the test's clock.
    )
    try:
        replica = await Replica.start(settings, host)
    except BaseException:
        await gateway.cleanup()
        raise
    watching = asyncio.create_task(_report_failure(replica))
    try:
        # Enable all features now. Otherwise the leader would enable them only after a delay.
        await propose_first(replica, RaiseVersion(NEWEST_VERSION))
        open_app(app, replica)
        yield replica, gateway.addresses[0][1]
    finally:
        watching.cancel()
        await _close(gateway)
        await replica.stop()
        replica.free_state()


async def propose_first(replica: Replica, command: Command[Any]) -> None:
    """Commit the first *command* of a single node, without waiting for an election's timers."""
    driver = replica._parts.driver
    proposing = asyncio.ensure_future(replica.propose(command))
    driver.engine.set_election_deadline(0)
    while not proposing.done():
        driver.turn()
        await asyncio.sleep(0)
    await proposing


async def _report_failure(replica: Replica) -> None:
    """Log why the node has failed, because requests would only say that it is stopping."""
    error = await replica.wait_failed()
    logging.getLogger("quorate.cluster").error("the test's node has stopped", exc_info=error)


async def _close(gateway: web.AppRunner) -> None:
    """Close the gateway. A client whose event loop is not running cannot disconnect by itself."""
    server = gateway.server
    closing = asyncio.create_task(gateway.cleanup())
    _, running = await asyncio.wait([closing], timeout=LEAVE_SECONDS)
    if running and server is not None:
        for connection in server.connections:
            if connection.transport is not None:
                connection.transport.abort()
    await closing


async def _nothing() -> None:
    """Do nothing: `Portal.close` expects a cleanup, and none is necessary."""


def _as_handler(item: Any) -> Handler[..., Any]:
    handler: Handler[..., Any] = getattr(item, "__quorate_handler__", lambda: item)()
    return handler
