"""An asyncio event loop for one simulated process. All loops of a simulation share its clock.

A killed process's loop simply never runs again: no task is cancelled and no `finally` block runs,
as with SIGKILL. If the process is killed while its own code runs, the exception `Died` is raised to
abort that code. The process's sockets and disk are disabled first, so cleanup code cannot write to
them.

A call submitted to an executor runs after a delay, and itself takes no virtual time. If the process
is killed during this delay, the loop never runs the call.
"""

from __future__ import annotations

import asyncio
import inspect
import socket
from collections.abc import Callable, Coroutine
from contextvars import Context
from functools import partial
from typing import Any, Protocol, TypeVar, cast

from quorate.chaos.simulation.hosts.clock import Died, Event, World

T = TypeVar("T")

RESOLVE_SECONDS = 0.001
WORK_SECONDS = 0.001
TASKS_KEPT = 1_000  # When a loop holds this many tasks, it drops the finished ones.
NOT_STARTED = inspect.CORO_CREATED


class Sockets(Protocol):
    """The methods of the simulated network that event loops call."""

    def listen(self, process: SimulatedLoop, factory: Any, port: int) -> asyncio.Server:
        """Accept connections to *port* of this process's host.

        Raises:
            OSError: the port is in use.
        """

    async def dial(
        self, process: SimulatedLoop, factory: Any, host: str, port: int
    ) -> tuple[asyncio.Transport, Any]:
        """Connect, and return the transport and its protocol once the other side has accepted.

        Raises:
            ConnectionRefusedError: nothing listens there.
        """


class SimulatedLoop:
    """The event loop of one process on *host*.

    It implements only those methods of `AbstractEventLoop` that the product uses.
    """

    def __init__(
        self,
        world: World,
        host: str,
        *,
        sockets: Sockets | None = None,
        work_seconds: Callable[[], float] = lambda: WORK_SECONDS,
        on_error: Callable[[dict[str, Any]], None] | None = None,
    ) -> None:
        self.world = world
        self.host = host
        self.as_asyncio = cast("asyncio.AbstractEventLoop", self)
        self.can_run = True
        self.is_dead = False
        # The calls that are currently running in an executor.
        self.working: dict[Event, Callable[..., object]] = {}
        # When each executor becomes free. The keys are `id(executor)` and differ between runs, so
        # nothing may depend on their values.
        self._busy_until: dict[int, float] = {}
        self._sockets = sockets
        self._work_seconds = work_seconds
        self._on_error = on_error
        self._postponed: list[Event] = []
        # Keep references to tasks, even after the process has died. Otherwise the garbage collector
        # would run their `finally` blocks.
        self._tasks: list[asyncio.Task[Any]] = []
        world.processes.append(self)

    def __repr__(self) -> str:
        state = "dead" if self.is_dead else "running" if self.can_run else "paused"
        return f"<SimulatedLoop of {self.host}, {state}>"

    # Process control.

    def kill(self) -> None:
        """End the process: none of its code runs again."""
        self.is_dead = True
        self.can_run = False
        self._postponed.clear()
        for task in self._tasks:
            _close_unstarted(task.get_coro())

    def pause(self) -> None:
        """Stop the process as SIGSTOP does; its sockets still receive data."""
        self.can_run = False

    def resume(self) -> None:
        """Continue the process. Like a real event loop, it handles received data before timers."""
        if self.is_dead or self.can_run:
            return
        self.can_run = True
        postponed, self._postponed = self._postponed, []
        for event in sorted(postponed, key=lambda event: event.is_timer):
            self.world.push(self.world.now, event)

    def postpone(self, event: Event) -> None:
        """Save a due event until the paused process resumes. If the process is dead, drop it."""
        if not self.is_dead:
            self._postponed.append(event)

    # Time and callbacks, as asyncio needs them.

    def time(self) -> float:
        return self.world.read_clock()

    def call_soon(
        self, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> asyncio.Handle:
        event = Event(self, callback, args, context)
        if not self.is_dead:
            self.world.push(self.world.now, event)
        return event

    call_soon_threadsafe = call_soon

    def call_later(
        self,
        delay: float,
        callback: Callable[..., object],
        *args: Any,
        context: Context | None = None,
    ) -> asyncio.TimerHandle:
        return self.call_at(self.world.now + delay, callback, *args, context=context)

    def call_at(
        self,
        when: float,
        callback: Callable[..., object],
        *args: Any,
        context: Context | None = None,
    ) -> asyncio.TimerHandle:
        event = Event(self, callback, args, context)
        event.is_timer = True
        event.due_at = when
        if not self.is_dead:
            self.world.push(when, event)
        return event

    def create_future(self) -> asyncio.Future[Any]:
        return asyncio.Future(loop=self.as_asyncio)

    def create_task(
        self, coro: Any, *, name: str | None = None, context: Context | None = None
    ) -> asyncio.Task[Any]:
        task: asyncio.Task[Any] = asyncio.Task(
            coro, loop=self.as_asyncio, name=name, context=context
        )
        if self.is_dead:
            _close_unstarted(coro)
        if len(self._tasks) >= TASKS_KEPT:
            self.sweep_tasks()
        self._tasks.append(task)
        return task

    def sweep_tasks(self) -> None:
        """Drop finished tasks, and report exceptions that nobody retrieved.

        asyncio reports such an exception when the task is garbage-collected, but that does not
        happen while this loop holds a reference to the task.
        """
        done = [task for task in self._tasks if task.done()]
        self._tasks = [task for task in self._tasks if not task.done()]
        for task in done:
            if getattr(task, "_log_traceback", False):  # Set while nobody has retrieved the error.
                error = task.exception()
                self.call_exception_handler({"message": "a task failed", "exception": error})

    def get_task_factory(self) -> None:
        """It has none."""

    def set_default_executor(self, _executor: object) -> None:
        """Ignore the pool, because the default executor is never busy."""

    def run_in_executor(
        self, executor: object, func: Callable[..., T], *args: Any
    ) -> asyncio.Future[T]:
        """Run *func* at a later virtual time; each executor runs one call at a time."""
        future: asyncio.Future[T] = self.create_future()
        # The event belongs to no process, because a thread goes on while the loop is paused.
        event = Event(process=None, call=self._work, args=(), context=None)
        event.args = (event, future, func, args)
        self.working[event] = partial(func, *args)
        done_at = max(self.world.now, self._busy_until.get(id(executor), 0.0))
        done_at += self._work_seconds()
        if executor is not None:  # The default executor has many threads, so it is never busy.
            self._busy_until[id(executor)] = done_at
        self.world.push(done_at, event)
        return future

    def busy_until(self) -> float:
        """When the executors will have run all calls that they have now."""
        return max([self.world.now, *self._busy_until.values()])

    def _work(
        self, event: Event, future: asyncio.Future[T], func: Callable[..., T], args: Any
    ) -> None:
        """Run a call that was submitted to an executor, even if the event loop is paused."""
        if self.working.pop(event, None) is None or self.is_dead:
            return
        self.world.acting = self
        try:
            result = func(*args)
        except Died:
            return
        except Exception as error:  # noqa: BLE001 - the future reports it.
            self.call_soon(_fail, future, error)
        else:
            self.call_soon(_succeed, future, result)

    # Sockets.

    async def create_server(
        self, protocol_factory: Any, _host: str, port: int, **_: Any
    ) -> asyncio.Server:
        assert self._sockets is not None, f"{self.host} has no network"
        return self._sockets.listen(self, protocol_factory, port)

    async def create_connection(
        self, protocol_factory: Any, host: str, port: int, **_: Any
    ) -> tuple[asyncio.Transport, Any]:
        assert self._sockets is not None, f"{self.host} has no network"
        return await self._sockets.dial(self, protocol_factory, host, port)

    async def getaddrinfo(self, host: str, port: int, **_: Any) -> list[tuple[Any, ...]]:
        await asyncio.sleep(RESOLVE_SECONDS)
        return [(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", (host, port))]

    # Other methods that asyncio needs.

    def is_running(self) -> bool:
        return self.can_run

    def is_closed(self) -> bool:
        return self.is_dead

    def get_debug(self) -> bool:
        return False

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        if not self.is_dead and self._on_error is not None:
            self._on_error(context)

    def default_exception_handler(self, context: dict[str, Any]) -> None:
        self.call_exception_handler(context)

    def start(self, main: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        """Schedule *main* as the process's main task. It starts once the simulation is running."""
        return self.create_task(main)


def _close_unstarted(coroutine: object) -> None:
    """Close a coroutine that will never start, so that Python does not warn about it."""
    if inspect.iscoroutine(coroutine) and inspect.getcoroutinestate(coroutine) == NOT_STARTED:
        coroutine.close()


def _succeed(future: asyncio.Future[T], result: T) -> None:
    if not future.done():
        future.set_result(result)


def _fail(future: asyncio.Future[Any], error: BaseException) -> None:
    if not future.done():
        future.set_exception(error)
