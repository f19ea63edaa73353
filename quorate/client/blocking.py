"""The blocking client: `Client` for programs without an event loop.

Each call runs the async client's method on an event loop in a background thread. All callers share
that loop, so concurrent calls from many threads are sent together. Only `submit` usually stays on
the caller's thread (`blocking_submissions.py`).
"""

from __future__ import annotations

import asyncio
import atexit
import sys
import threading
import weakref
from collections.abc import Callable, Coroutine, Iterable, Iterator
from contextlib import nullcontext
from pathlib import Path
from types import TracebackType
from typing import (
    TYPE_CHECKING,
    Any,
    Generic,
    Literal,
    ParamSpec,
    Self,
    TypeVar,
    Unpack,
    cast,
    overload,
)

from quorate.client.blocking_methods import blocking, iterating
from quorate.client.client import Client, many_tasks, one_message, one_task
from quorate.client.following import OnGap, OnRestart, OnRewind
from quorate.client.handles import Handle, refuse_attribute
from quorate.client.items import Items
from quorate.client.locks import BUCKET, TTL_SECONDS, BlockingLock
from quorate.client.map_window import Window
from quorate.client.maps import Results, counting
from quorate.client.middleware import entered
from quorate.client.portal import Portal
from quorate.client.schedules import BlockingSchedules
from quorate.client.signals import Signal
from quorate.client.store import BlockingBucket
from quorate.client.submissions import (
    MapOptions,
    Submission,
    SubmitOptions,
    Submittable,
    submission_of,
)
from quorate.client.topics import Message
from quorate.protocol import types
from quorate.protocol.wire.timestamps import Duration
from quorate.runtime import once
from quorate.runtime.mistakes import warn

if TYPE_CHECKING:
    from quorate.client.sendable import Sendable

P = ParamSpec("P")
T = TypeVar("T")
R = TypeVar("R")

_BLOCKS_LOOP = (
    "a blocking call of Quorate stops the running event loop until it returns:"
    " use `await handler.asubmit(...)` or `Client` in async code"
)


class BlockingHandle(Generic[R]):
    """`Handle` with blocking methods."""

    __slots__ = ("_client", "_original")

    def __init__(self, original: Handle[R], client: BlockingClient) -> None:
        self._original = original
        self._client = client  # Keeps the client alive while one of its handles is in use.

    def __repr__(self) -> str:
        return repr(self._original)

    def __getstate__(self) -> tuple[Handle[R], BlockingClient]:
        return self._original, self._client

    def __setstate__(self, state: tuple[Handle[R], BlockingClient]) -> None:
        self._original, self._client = state
        self._original._client = self._client._original  # The default client is not copied.

    if not TYPE_CHECKING:  # A type checker would accept every name.
        __getattr__ = refuse_attribute

    @property
    def _portal(self) -> Portal:
        return self._client._portal

    @property
    def id(self) -> str:
        """The task's id."""
        return self._original.id

    @property
    def is_duplicate(self) -> bool:
        """Whether the id or idempotency key was already known, so that no new task was created."""
        return self._original.is_duplicate

    def result(self, timeout: Duration | None = None) -> R:
        """Wait until the task has ended and return its result, as `Handle.result` does."""
        return self._portal.run(self._original.result(timeout=timeout))

    @overload
    def step(
        self,
        name: str,
        annotation: type[T],
        *,
        timeout: Duration | None = None,
        newer: bool = False,
    ) -> T: ...
    @overload
    def step(
        self,
        name: str,
        annotation: object = ...,
        *,
        timeout: Duration | None = None,
        newer: bool = False,
    ) -> Any: ...
    def step(
        self,
        name: str,
        annotation: object = Any,
        *,
        timeout: Duration | None = None,
        newer: bool = False,
    ) -> Any:
        """Return the newest result of the steps of this name, as `Handle.step` does."""
        return self._portal.run(self._original.step(name, annotation, timeout=timeout, newer=newer))

    def output(
        self,
        *,
        on_restart: OnRestart | None = None,
        on_gap: OnGap | None = None,
        on_rewind: OnRewind | None = None,
    ) -> Iterator[Any]:
        """Yield the values that the handler emits, as `Handle.output` does.

        Plain functions run on the reader's thread, and async ones on the client's event loop.
        """
        pages = self._original._output_pages(rewinds=on_rewind is not None)
        for page in self._portal.iterate(pages):
            for notice in page.notices(on_restart, on_gap, on_rewind):
                self._portal.finish(notice())
            yield from page.values

    @overload
    def signal(
        self, name: str, data: Sendable = None, *, id: str | None = None
    ) -> types.Signalled: ...
    @overload
    def signal(self, name: Signal[None], *, id: str | None = None) -> types.Signalled: ...
    @overload
    def signal(self, name: Signal[T], data: T, *, id: str | None = None) -> types.Signalled: ...
    def signal(
        self,
        name: Signal[Any] | str,
        data: Any = None,
        *,
        id: str | None = None,  # noqa: A002 - The field's own name.
    ) -> types.Signalled:
        """Send a signal to the task, as `Client.signal` does."""
        return self._client.signal(self.id, name, data, id=id)

    watch = iterating(Handle.watch)
    ended = blocking(Handle.ended)
    task = blocking(Handle.task)
    status = blocking(Handle.status)
    steps = blocking(Handle.steps)
    cancel = blocking(Handle.cancel)
    resume = blocking(Handle.resume)
    resume_preview = blocking(Handle.resume_preview)
    retry = blocking(Handle.retry)
    wake = blocking(Handle.wake)
    later_signals = blocking(Handle.later_signals)


class BlockingClient(BlockingSchedules):
    """`Client` with blocking methods. Threads can share a client, and a forked process can use it.

    In an async program, use `Client` instead: a `BlockingClient` would block the event loop.

    Examples:
        ```python
        with BlockingClient() as client:
            print(client.submit(greet, "World").result(timeout=60))
        ```
    """

    def __init__(
        self,
        urls: str | Iterable[str] | None = None,
        *,
        patience_seconds: Duration | None = None,
        traceparent: Callable[[], str | None] | None = None,
        token: str | None = None,
        token_file: str | Path | None = None,
        ca_file: str | Path | None = None,
        client_cert: str | Path | None = None,
        client_key: str | Path | None = None,
    ) -> None:
        """Create a client for the cluster with nodes at *urls*, as `Client` does."""
        client = Client(
            urls,
            patience_seconds=patience_seconds,
            traceparent=traceparent,
            token=token,
            token_file=token_file,
            ca_file=ca_file,
            client_cert=client_cert,
            client_key=client_key,
        )
        self.__setstate__(client)

    def __getstate__(self) -> Client:
        return self._original

    def __setstate__(self, client: Client) -> None:
        self._original: Client = client
        self._portal: _WarningPortal = _WarningPortal("quorate-client")
        self._finalizer = weakref.finalize(self, _close, self._original, self._portal)
        # Otherwise the finalizer would close the client before the program's own exit hooks run.
        self._finalizer.atexit = False
        _clients.add(self)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()

    def close(self) -> None:
        """Close the connections and stop the thread.

        Later calls raise RuntimeError, and so do calls that are still in progress on other threads.
        """
        self._finalizer.detach()
        _close(self._original, self._portal)

    @overload
    def submit(
        self, task: Submittable[P, R], /, *args: P.args, **kwargs: P.kwargs
    ) -> BlockingHandle[R]: ...

    @overload
    def submit(
        self, task: str, data: Sendable = None, /, **options: Unpack[SubmitOptions]
    ) -> BlockingHandle[Any]: ...

    def submit(
        self, task: Submittable[..., Any] | str, /, *args: Any, **kwargs: Any
    ) -> BlockingHandle[Any]:
        """Submit a task, as `Client.submit` does."""
        submission, client = submission_of(task, args, kwargs), self._original
        outgoing, callers = one_task(submission), client._callers.current()
        with entered(callers.middleware, outgoing):
            # Try the fast path on this thread. If that fails, the event loop takes over.
            caller = callers.of_loop(self._portal.loop_elsewhere())
            sent = caller.submit_directly(outgoing.tasks[0], outgoing.headers) if caller else None
            if sent and (reply := sent.success):
                return self._wrap(client._handle_of(reply, outgoing))
            with sent or nullcontext():
                return self._wrap(self._portal.run(client._send_one(outgoing, sent)))

    def submit_many(self, submissions: Iterable[Submission[R]]) -> list[BlockingHandle[R]]:
        """Submit up to 1,000 tasks atomically, as `Client.submit_many` does."""
        outgoing = many_tasks(submissions)
        if not outgoing.tasks:
            return []
        with self._original._middleware(outgoing):
            handles = self._portal.run(self._original._send_many(outgoing))
        return [self._wrap(handle) for handle in handles]

    @overload
    def map(
        self,
        task: Submittable[..., R] | str,
        /,
        *iterables: Iterable[Any],
        return_exceptions: Literal[False] = False,
        **options: Unpack[MapOptions],
    ) -> Results[R]: ...
    @overload
    def map(
        self,
        task: Submittable[..., R] | str,
        /,
        *iterables: Iterable[Any],
        return_exceptions: bool,
        **options: Unpack[MapOptions],
    ) -> Results[R | Exception]: ...
    def map(
        self, task: Submittable[..., R] | str, /, *iterables: Iterable[Any], **options: Any
    ) -> Results[Any]:
        """Run a task for each item, and yield the results, as `Client.map` does."""
        return Results(self, Items(task, iterables), Window.of(self._original, options))

    def submit_each(
        self, task: Submittable[..., R] | str, /, *iterables: Iterable[Any]
    ) -> list[BlockingHandle[R]]:
        """Submit a task for each of any number of items, as `Client.submit_each` does."""
        items = Items(task, iterables)
        handles: list[BlockingHandle[R]] = []
        with counting(items, handles):
            while not items.has_ended:
                handles += self.submit_many(items.take())
        return handles

    @overload
    def send(
        self, task: Submission[R], name: str, data: Sendable = None, *, id: str | None = None
    ) -> BlockingHandle[R]: ...
    @overload
    def send(
        self, task: Submission[R], name: Signal[None], *, id: str | None = None
    ) -> BlockingHandle[R]: ...
    @overload
    def send(
        self, task: Submission[R], name: Signal[T], data: T, *, id: str | None = None
    ) -> BlockingHandle[R]: ...
    def send(
        self,
        task: Submission[R],
        name: Signal[Any] | str,
        data: Any = None,
        *,
        id: str | None = None,  # noqa: A002 - The field's own name.
    ) -> BlockingHandle[R]:
        """Send a message to a unique task, as `Client.send` does."""
        outgoing, message = one_message(task, name, data, id)
        with self._original._middleware(outgoing):
            return self._wrap(self._portal.run(self._original._send_message(outgoing, message)))

    @overload
    def handle(self, task_id: str) -> BlockingHandle[Any]: ...

    @overload
    def handle(self, task_id: str, task: Submittable[..., R]) -> BlockingHandle[R]: ...

    def handle(
        self, task_id: str, task: Submittable[..., Any] | None = None
    ) -> BlockingHandle[Any]:
        """Return a handle for a task that was submitted earlier, as `Client.handle` does."""
        return self._wrap(self._original.handle(task_id, cast("Submittable[..., Any]", task)))

    @overload
    def signal(
        self, task_id: str, name: str, data: Sendable = None, *, id: str | None = None
    ) -> types.Signalled: ...
    @overload
    def signal(
        self, task_id: str, name: Signal[None], *, id: str | None = None
    ) -> types.Signalled: ...
    @overload
    def signal(
        self, task_id: str, name: Signal[T], data: T, *, id: str | None = None
    ) -> types.Signalled: ...
    def signal(
        self,
        task_id: str,
        name: Signal[Any] | str,
        data: Any = None,
        *,
        id: str | None = None,  # noqa: A002 - The field's own name.
    ) -> types.Signalled:
        """Send a signal to a task, as `Client.signal` does."""
        return self._portal.run(self._original.signal(task_id, name, data, id=id))

    def bucket(self, name: str) -> BlockingBucket:
        """Return a bucket of the store, as `Client.bucket` does."""
        return BlockingBucket(self._original.bucket(name), self._portal, self)

    def lock(
        self,
        name: str,
        *,
        ttl: Duration = TTL_SECONDS,
        timeout: Duration | None = None,
        bucket: str = BUCKET,
    ) -> BlockingLock:
        """Return a lock for one `with` block, as `Client.lock` does."""
        lock = self._original.lock(name, ttl=ttl, timeout=timeout, bucket=bucket)
        return BlockingLock(lock, self._portal, self)

    def subscribe(
        self, prefix: str = "", *, on_gap: Callable[[], object] | None = None
    ) -> Iterator[Message]:
        """Return the messages from now on, as `Client.subscribe` does."""
        subscription = self._portal.run(self._original.subscribe(prefix, on_gap=on_gap))
        # The lambda keeps this client alive, because a client closes when it is freed.
        return iter(lambda: subscription._next_through(self._portal), None)

    call = blocking(Client.call)
    publish = blocking(Client.publish)
    buckets = blocking(Client.buckets)
    task = blocking(Client.task)
    tasks = iterating(Client.tasks)
    data = blocking(Client.data)
    result = blocking(Client.result)
    tasks_page = blocking(Client.tasks_page)
    task_events = blocking(Client.task_events)
    cancel = blocking(Client.cancel)
    resume = blocking(Client.resume)
    resume_preview = blocking(Client.resume_preview)
    resume_tasks = blocking(Client.resume_tasks)
    retry = blocking(Client.retry)
    wake = blocking(Client.wake)
    later_signals = blocking(Client.later_signals)
    steps = blocking(Client.steps)
    steps_page = blocking(Client.steps_page)
    retry_tasks = blocking(Client.retry_tasks)
    waits = blocking(Client.waits)
    error_groups = blocking(Client.error_groups)
    run_now = blocking(Client.run_now)
    run_tasks_now = blocking(Client.run_tasks_now)
    copy_tasks = blocking(Client.copy_tasks)
    wake_tasks = blocking(Client.wake_tasks)
    cancel_tasks = blocking(Client.cancel_tasks)
    delete_task = blocking(Client.delete_task)
    delete_tasks = blocking(Client.delete_tasks)
    count_tasks = blocking(Client.count_tasks)
    preview = blocking(Client.preview)
    workers = blocking(Client.workers)
    worker = blocking(Client.worker)
    health = blocking(Client.health)
    cluster = blocking(Client.cluster)
    backup = blocking(Client.backup)
    events = iterating(Client.events)
    drain = blocking(Client.drain)
    queues = blocking(Client.queues)
    queue = blocking(Client.queue)
    pause_queue = blocking(Client.pause_queue)
    resume_queue = blocking(Client.resume_queue)
    purge_queue = blocking(Client.purge_queue)
    dead_letters_page = blocking(Client.dead_letters_page)
    dead_letters = iterating(Client.dead_letters)
    retry_dead_letter = blocking(Client.retry_dead_letter)
    delete_dead_letter = blocking(Client.delete_dead_letter)
    retry_dead_letters = blocking(Client.retry_dead_letters)
    operation = blocking(Client.operation)
    operations = blocking(Client.operations)
    cancel_operation = blocking(Client.cancel_operation)
    audit = iterating(Client.audit)
    audit_page = blocking(Client.audit_page)
    set_audit_retention = blocking(Client.set_audit_retention)
    maintenance = blocking(Client.maintenance)
    signal_in_maintenance = blocking(Client.signal_in_maintenance)
    begin_maintenance = blocking(Client.begin_maintenance)
    end_maintenance = blocking(Client.end_maintenance)
    erase_tenant = blocking(Client.erase_tenant)
    erasure = blocking(Client.erasure)
    refuse_type = blocking(Client.refuse_type)
    accept_type = blocking(Client.accept_type)
    set_queue = blocking(Client.set_queue)
    statistics = blocking(Client.statistics)
    type_statistics = blocking(Client.type_statistics)
    tenant_statistics = blocking(Client.tenant_statistics)
    queue_statistics = blocking(Client.queue_statistics)
    symptoms = blocking(Client.symptoms)
    problems = blocking(Client.problems)
    waiting_tasks = blocking(Client.waiting_tasks)
    set_limit = blocking(Client.set_limit)
    limits = blocking(Client.limits)
    limit = blocking(Client.limit)
    resume_limit = blocking(Client.resume_limit)
    delete_limit = blocking(Client.delete_limit)
    register = blocking(Client.register)
    lease = blocking(Client.lease)
    heartbeat = blocking(Client.heartbeat)
    complete = blocking(Client.complete)
    fail = blocking(Client.fail)
    release = blocking(Client.release)
    progress = blocking(Client.progress)
    add_steps = blocking(Client.add_steps)
    suspend = blocking(Client.suspend)
    restart = blocking(Client.restart)
    leave = blocking(Client.leave)

    def _wrap(self, handle: Handle[R]) -> BlockingHandle[R]:
        return BlockingHandle(handle, self)


def keep_open_at_exit(client: BlockingClient) -> None:
    """Leave *client* open when the program exits, so that every exit hook can use it."""
    _clients.discard(client)


class _WarningPortal(Portal):
    """Warns when a call first blocks a running event loop, and ends daemon threads at exit."""

    is_exiting = False

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self._warned: set[str] = set()

    def run(self, work: Coroutine[Any, Any, R]) -> R:
        if (
            asyncio._get_running_loop() is not None
            and not _is_in_notebook()
            and once.mark(self._warned, _BLOCKS_LOOP)
        ):
            try:
                warn(_BLOCKS_LOOP, RuntimeWarning)
            except RuntimeWarning:  # The program has turned warnings into errors.
                work.close()
                raise
        try:
            return super().run(work)
        except Exception:
            if self.is_exiting and threading.current_thread().daemon:
                raise SystemExit from None  # This ends a thread without a traceback.
            raise


def _is_in_notebook() -> bool:
    """Jupyter runs every cell inside an event loop, and expects cells to block it."""
    return (
        "ipykernel.kernelapp" in sys.modules
        and threading.current_thread() is threading.main_thread()
    )


def _close(client: Client, portal: Portal) -> None:
    portal.close(client.close())


_clients: weakref.WeakSet[BlockingClient] = weakref.WeakSet()


@atexit.register
def _close_all() -> None:
    """Close the clients that are still open when the program exits.

    Exit hooks run in reverse order of registration. Hooks that a program registers after importing
    this module therefore run first, and can still use their clients.
    """
    for client in list(_clients):
        client._portal.is_exiting = True
        client.close()
