"""Passes database connections from one run to the next, for `"reuse_connections": True`.

A run takes one idle `ConnectionSet` and returns at most one, so there are never more sets than the
worker has slots. No connection stays on a thread, so the worker can reuse its threads too.
"""

from __future__ import annotations

import _thread
import asyncio
import atexit
import time
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from contextvars import ContextVar
from functools import cache
from typing import Any

from django.db import Error, connections

from quorate.cluster.system.support import after_fork
from quorate.django.leftovers import close_cursors
from quorate.django.open_transactions import is_in_transaction, transaction_status
from quorate.django.tenants import forget_tenant_of_connection
from quorate.worker.context import Context
from quorate.worker.middleware import middleware

# Without `CONN_HEALTH_CHECKS`, connections are still checked this often. After a restart of the
# database, each attempt of a task could otherwise get another broken one.
CHECK_SECONDS = 0.5
_NO_TRANSACTION = 0  # PQTRANS_IDLE of libpq.

is_reusing: ContextVar[bool] = ContextVar("quorate.django.is_reusing", default=False)
_idle: deque[ConnectionSet] = deque()
_inherited: list[object] = []  # If a fork freed these, a driver might end its parent's sessions.


@middleware
def reused_connections(context: Context) -> Iterator[None]:
    """Lend a run the connections of an earlier one. It must be inside `own_connections`."""
    if asyncio._get_running_loop() is not None:
        is_reusing.set(True)  # An async task uses databases on its `DatabaseThread`.
        yield
        return
    taken = ConnectionSet.take()
    yield
    if context.cancelled.reason is None:
        taken.pass_on()


class ConnectionSet:
    """The connections that one run has used: at most one for each database."""

    def __init__(self) -> None:
        self._connections: list[Any] = []
        self._check_at = 0.0

    @staticmethod
    def take() -> ConnectionSet:
        """Give this thread an idle set, and prepare it as Django does for a request."""
        try:
            taken = _idle.pop()
        except IndexError:
            _watch_process()
            return ConnectionSet()
        now = time.monotonic()
        if is_check_due := now >= taken._check_at:
            taken._check_at = now + CHECK_SECONDS
        for connection in taken._connections:
            connection._thread_ident = _thread.get_ident()
            connections[connection.alias] = connection
            connection.health_check_enabled |= is_check_due  # `_make_reusable` resets it.
            connection.close_if_unusable_or_obsolete()
        return taken

    def pass_on(self) -> None:
        """Take this thread's connections away for a later run. The caller must close the rest."""
        self._connections = []
        for connection in connections.all(initialized_only=True):
            with suppress(Error):  # The task has done its work, and must not fail now.
                if _make_reusable(connection):
                    del connections[connection.alias]
                    connection._thread_ident = None  # Django then refuses it to code that kept it.
                    self._connections.append(connection)
        if self._connections:
            _idle.append(self)


def _make_reusable(connection: Any) -> bool:
    """Clean up as Django does after a request. Returns False if a transaction is open."""
    if connection.in_atomic_block or connection.run_on_commit or connection.errors_occurred:
        return False
    if is_in_transaction(connection):  # It must stay open until the task has failed.
        return False
    close_cursors(connection)
    if connection.health_check_done:
        connection.health_check_enabled = connection.settings_dict["CONN_HEALTH_CHECKS"]
    connection.close_if_unusable_or_obsolete()
    connection.queries_log.clear()
    forget_tenant_of_connection(connection)
    if connection.connection is None:
        return True
    # Django does not know of a transaction that SQL has begun, or that lacks only its commit.
    if connection.vendor != "postgresql":
        connection.rollback()  # Not all drivers can tell. Closing would have the same effect.
    elif transaction_status(connection.connection) != _NO_TRANSACTION:
        return False
    # Nor does it know of `SET autocommit=0`, after which the next run would commit nothing.
    connection._set_autocommit(connection.autocommit)
    return True


@cache
def _watch_process() -> None:
    atexit.register(_close_idle)
    after_fork(_forget_in_fork)


def _forget_in_fork() -> None:
    """Let a fork connect anew. Its task may have a connection without having made any query."""
    _inherited.extend(_idle)
    _idle.clear()
    for connection in connections.all():
        pools = getattr(connection, "_connection_pools", {})
        _inherited.extend((connection.connection, pools.pop(connection.alias, None)))
        if not connection.in_atomic_block:
            connection.connection = None


def _close_idle() -> None:
    """Close the idle connections, because some databases log a warning for each dropped one."""
    with suppress(IndexError, Error):
        while True:
            for connection in _idle.pop()._connections:
                connection.inc_thread_sharing()
                connection.close()
