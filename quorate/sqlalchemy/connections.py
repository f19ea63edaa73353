"""The database connection of an outbox's relay, which comes from a copy of the engine's pool.

The relay never waits for the application's pool, because the callers of `deliver` may have
exhausted it. Only an in-memory database is reached through the application's pool.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import os
import threading
from collections.abc import Callable
from functools import partial
from typing import TypeVar

import sqlalchemy as sa
from sqlalchemy.exc import DBAPIError
from sqlalchemy.util import greenlet_spawn

from quorate.client.outbox.courier import portal

T = TypeVar("T")

BLOCKED_SECONDS = 1.0  # The application's loop counts as blocked if a callback waits this long.


class Connections:
    """Runs work on a connection. Its methods block, and any thread may call them.

    An async engine is used on the outbox's event loop. But a *connector*, which is the engine's
    `async_creator`, may work only on the application's loop, which is therefore preferred.
    """

    def __init__(self, engine: sa.Engine) -> None:
        self.is_private = _is_in_memory(engine.url)
        self._engine = engine
        self._pool = None if self.is_private else engine.pool.recreate()
        self._lock = threading.Lock()  # So that the pool needs only one connection.
        self._loop_pool: _LoopPool | None = None
        self._process = os.getpid()
        sa.event.listen(engine, "engine_disposed", self._on_disposal)

    def note_loop(self) -> None:
        """Remember the running event loop as the application's, if a connector needs it."""
        if self.is_private or not has_connector(self._engine):
            return
        if self._loop_pool is None or not self._loop_pool.loop.is_running():
            self._loop_pool = _LoopPool(self._engine.pool.recreate())

    def run(self, work: Callable[[sa.Connection], T]) -> T:
        """Call *work* with a connection. If the application's loop stalls, it may run twice."""
        connected = partial(self._run_connected, work)
        if self._loop_pool is not None:
            with contextlib.suppress(_LoopUnavailable):
                return self._loop_pool.run(connected)
        return self._run(partial(connected, self._pool or self._engine.pool))

    def close(self) -> None:
        """Close the connection. Later calls open another one."""
        if self._pool is not None:
            self._run(self._pool.dispose)
        if self._loop_pool is not None:
            with contextlib.suppress(_LoopUnavailable):
                self._loop_pool.run(lambda pool: pool.dispose())

    def _run(self, work: Callable[[], T]) -> T:
        with self._lock:
            return portal.run(greenlet_spawn(work)) if self._engine.dialect.is_async else work()

    def _run_connected(self, work: Callable[[sa.Connection], T], pool: sa.Pool) -> T:
        dialect = self._engine.dialect
        try:
            raw_connection = pool.connect()
        except dialect.loaded_dbapi.Error as error:
            raise DBAPIError.instance(
                None, None, error, dialect.loaded_dbapi.Error, dialect=dialect
            ) from error
        # Bind it to the application's engine, so that it has the engine's options and listeners.
        with sa.Connection(self._engine, raw_connection) as connection:
            return work(connection)

    def _on_disposal(self, _engine: sa.Engine) -> None:
        """Close the connection now: the application may drop its database or end its loop next."""
        if self._process != os.getpid():  # A fork must not close its parent's connection.
            return
        if not self._engine.dialect.is_async:
            self.close()
        elif self._loop_pool is not None and self._loop_pool.is_current:
            self._loop_pool.pool.dispose()


def has_connector(engine: sa.Engine) -> bool:
    """Whether the engine is async, and the application's own code opens its connections.

    SQLAlchemy has no public way to ask this, and neither answer is safe to assume: a connector may
    fail on the outbox's loop, and other engines must deliver while the application's loop is
    blocked. So this reads the pool's function, which `create_engine` defines unless it gets one.
    """
    if not engine.dialect.is_async:
        return False
    return getattr(engine.pool._creator, "__module__", None) != "sqlalchemy.engine.create"


class _LoopUnavailable(Exception):
    """The application's event loop has ended or is blocked, perhaps by waiting for the outbox."""


class _LoopPool:
    """A pool that is used only on the event loop that was running when the pool was made."""

    def __init__(self, pool: sa.Pool) -> None:
        self.pool = pool
        self.loop = asyncio.get_running_loop()
        self._thread = threading.get_ident()
        self._lock = asyncio.Lock()

    @property
    def is_current(self) -> bool:
        return self.loop.is_running() and self._thread == threading.get_ident()

    def run(self, work: Callable[[sa.Pool], T]) -> T:
        async def locked() -> T:
            async with self._lock:
                return await greenlet_spawn(work, self.pool)

        self._check_responsive()
        future = asyncio.run_coroutine_threadsafe(locked(), self.loop)
        while not future.done():
            if not concurrent.futures.wait([future], BLOCKED_SECONDS).done:
                self._check_responsive()
        if future.cancelled():
            raise _LoopUnavailable
        return future.result()

    def _check_responsive(self) -> None:
        if self.is_current or not self.loop.is_running():
            raise _LoopUnavailable
        has_run = threading.Event()
        self.loop.call_soon_threadsafe(has_run.set)
        if not has_run.wait(BLOCKED_SECONDS):
            raise _LoopUnavailable


def _is_in_memory(url: sa.URL) -> bool:
    is_memory = not url.database or ":memory:" in url.database or url.query.get("mode") == "memory"
    return url.get_backend_name() == "sqlite" and is_memory
