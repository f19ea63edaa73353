"""Cleans up the cursors and connections that would otherwise harm a worker's later tasks.

- The cursor of an unfinished `QuerySet.iterator` is closed whenever Python collects it. If another
  task has the session by then, that aborts its transaction, and its commit silently rolls back.
- A thread that a task has started never returns its connection to the pool.
- A thread of `asyncio.to_thread` keeps a broken connection for ever.
"""

from __future__ import annotations

import threading
import weakref
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from django.db import connections
from django.db.backends.signals import connection_created

from quorate.worker.runs.handler_threads import HandlerThread
from quorate.worker.runs.thread_pools import after_each_job

_thread_local = threading.local()  # Python frees its values when their thread ends.


def watch_connections() -> None:
    """Track the cursors of each connection that this process opens from now on, and clean up."""
    connection_created.connect(_on_connected)
    after_each_job.add(close_broken)


def close_cursors(connection: Any) -> None:
    """Close the cursors of *connection*. Call this before another run can get its session."""
    for wrapper in connection.execute_wrappers:
        if type(wrapper) is not _Cursors:
            continue
        while wrapper.in_use:
            with suppress(KeyError, connection.Database.Error):  # It was collected, or is closed.
                wrapper.in_use.pop().close()


def close_broken() -> None:
    """Close this thread's broken connections, so that a step's next attempt can reconnect."""
    for conn in connections.all(initialized_only=True):
        is_suspect = conn.errors_occurred and conn.connection and not conn.in_atomic_block
        if is_suspect and not conn.is_usable():
            conn.close()


def _on_connected(connection: Any, **_others: object) -> None:
    if _Cursors not in map(type, connection.execute_wrappers):
        connection.execute_wrappers.insert(0, _Cursors())  # Django removes wrappers from the end.
    thread = threading.current_thread()
    is_ours = isinstance(thread, HandlerThread) or thread is threading.main_thread()
    if not is_ours and connection.settings_dict["OPTIONS"].get("pool"):
        vars(_thread_local).setdefault("closer", _Closer()).connections.add(connection)


class _Cursors:
    """An `execute_wrapper` that notes each cursor."""

    def __init__(self) -> None:
        self.in_use: weakref.WeakSet[Any] = weakref.WeakSet()

    def __call__(
        self, execute: Callable[..., Any], sql: Any, params: Any, many: bool, context: Any
    ) -> Any:
        self.in_use.add(context["cursor"])
        return execute(sql, params, many, context)


class _Closer:
    """Closes a thread's pooled connections when the thread ends and frees its local values."""

    def __init__(self) -> None:
        self.connections: set[Any] = set()

    def __del__(self) -> None:
        for conn in self.connections:
            # Another thread may own it by now. A fork also frees the values of all other threads.
            if conn._thread_ident == threading.get_ident() and not conn.allow_thread_sharing:
                close_cursors(conn)
                conn.close()
