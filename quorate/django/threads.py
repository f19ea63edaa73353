"""Django's state on the threads of a run: each sees the run's values, and has its own connections.

The values of an `asgiref.Local`, such as the language or a tenant, are in context variables. But
newer versions of asgiref hide them on another thread, unless asgiref has moved them there. It has
no public way to ask for that, so this module uses a private one.
"""

from __future__ import annotations

import asyncio
import contextvars
import threading
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import Executor, Future
from contextlib import asynccontextmanager, contextmanager

import asgiref.sync
from asgiref.sync import AsyncToSync, SyncToAsync, ThreadSensitiveContext
from django.core.cache import caches, close_caches
from django.db import connections

from quorate.base.errors import ConfigurationError
from quorate.django import reuse, sessions
from quorate.django.leftovers import close_broken, close_cursors
from quorate.django.open_transactions import check_committed, mistake_of_step
from quorate.django.tenants import forget_tenant_of_connection
from quorate.worker.context import Context, found_mistake


def check_asgiref() -> None:
    """Raise `ConfigurationError` if tasks cannot run with this asgiref."""
    if not hasattr(asgiref.sync, "_restore_context"):
        raise ConfigurationError(
            f"cannot run Django's tasks with asgiref {asgiref.__version__}, which has no"
            " `sync._restore_context`: upgrade Quorate, or install an older asgiref"
        )


class DatabaseThread:
    """The thread on which the async code of one run uses databases, as for an async request.

    The task and its async steps share it, so that a thousand steps need one connection. It starts
    at its first use. It ends with its last user, which may be a step that outlives the task.
    """

    def __init__(self) -> None:
        self._key = ThreadSensitiveContext()  # asgiref keeps a thread for each of these.
        self._lock = threading.Lock()
        self._users = 0

    def __enter__(self) -> None:
        """Begin one use of the thread. A plain task runs inside this context manager."""
        SyncToAsync.thread_sensitive_context.set(self._key)
        with self._lock:
            self._users += 1

    def __exit__(self, *_raised: object) -> None:
        if (closing := self._leave()) is not None:
            closing.result()

    @asynccontextmanager
    async def around_async_task(self, context: Context) -> AsyncIterator[None]:
        """Wrap an async task."""
        self.__enter__()
        is_sound = False
        try:
            yield
            is_sound = context.cancelled.reason is None
        finally:
            if (closing := self._leave(is_sound=is_sound)) is not None:
                await asyncio.shield(asyncio.wrap_future(closing))

    @contextmanager
    def around_step(self, *, is_moved: bool) -> Iterator[None]:
        """Wrap a step's function. *is_moved* is false if the step runs where its caller waits."""
        if not is_moved:
            if mistake := mistake_of_step():  # It was made before the transaction began.
                raise found_mistake(f"the step {mistake}")
            try:
                yield
                check_committed()
            finally:
                close_broken()
            return
        self.__enter__()
        try:
            with MovedHere(is_step=True):
                AsyncToSync.executors.current = None  # That thread may be waiting for this step.
                yield
        finally:
            self._leave()

    def _leave(self, *, is_sound: bool = False) -> Future[None] | None:
        """End one use of the thread. After the last one, close its connections and stop it.

        Returns the future of that closing, if it happens. If the run *is_sound*, later runs may get
        the connections.
        """
        with self._lock:
            self._users -= 1
            thread: Executor | None = SyncToAsync.context_to_thread_executor.get(self._key)
            if thread is None:
                return None
            if self._users:
                thread.submit(close_broken)
                return None
            del SyncToAsync.context_to_thread_executor[self._key]
        closing = thread.submit(_close_all, is_sound=is_sound)
        thread.shutdown(wait=False)
        return closing


class MovedHere:
    """Makes the run's context values visible on this thread or task, but not its connections."""

    __slots__ = ("_has_connections", "_is_step")

    def __init__(self, *, is_step: bool = False) -> None:
        self._is_step = is_step
        # Async code has them on another thread.
        self._has_connections = asyncio._get_running_loop() is None

    def __enter__(self) -> None:
        asgiref.sync._restore_context(contextvars.copy_context())
        for alias in caches:
            # Deleting alone would miss another thread's cache, which `sync_to_async` brings back.
            caches[alias] = None
            del caches[alias]
        if self._has_connections:
            reuse.begin(is_step=self._is_step)

    def __exit__(self, kind: object, *_raised: object) -> None:
        if not self._has_connections:
            close_caches()
            return
        is_sound = False
        try:
            if kind is None:
                check_committed()
                context = Context.current()
                is_sound = context is not None and context.cancelled.reason is None
        finally:
            close_caches()
            _close_all(is_sound=is_sound)


def _close_all(*, is_sound: bool) -> None:
    """Close this thread's connections, or pass them on. The next run may have the same thread."""
    may_pass_on = reuse.end() and is_sound
    for database in connections.all(initialized_only=True):
        close_cursors(database)
        forget_tenant_of_connection(database)
        if may_pass_on and reuse.pass_on(database):
            continue
        sessions.close(database)
        database.close()
        # A task's process keeps what its apps have set up, unless Django would never reconnect.
        if database.in_atomic_block or threading.current_thread() is not threading.main_thread():
            del connections[database.alias]
        if database.errors_occurred and database.vendor == "postgresql" and database.pool:
            database.pool.check()  # After a restart of the database, the others are broken too.
