"""Stops the running query of a task on PostgreSQL, when the task times out or is cancelled.

It stops no later query, because that may belong to a cleanup, and no query of a compensation.
"""

from __future__ import annotations

import asyncio
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from django.db import OperationalError
from django.db.backends.signals import connection_created

from quorate.base.system.libpq import cancel_query
from quorate.base.system.support import IS_POSIX
from quorate.worker.cancellation import Cancellation, after_interrupt
from quorate.worker.context import Context
from quorate.worker.steps import adapters

# Lets the server check twice a second that its client is still there. The process ids differ behind
# a pooler, where other clients may share the session.
_WATCH_CLIENT = (
    "SELECT set_config('client_connection_check_interval', '500', false)"
    " WHERE pg_backend_pid() = %s"
    " AND current_setting('client_connection_check_interval', true) = '0'"
)

_running: dict[_Query, Cancellation] = {}


def watch_queries() -> None:
    """Make the queries of each connection stoppable that this process opens from now on."""
    connection_created.connect(_make_stoppable)
    after_interrupt.add(_stop_queries)


def end_queries_with_process() -> None:
    """Let the server stop a query when this process is killed, which leaves no time to ask."""
    connection_created.connect(_watch_client)


def _watch_client(connection: Any, **_others: object) -> None:
    if connection.vendor == "postgresql":
        driver = connection.connection
        # A server on Windows refuses the setting, and one before version 14 does not have it.
        with suppress(connection.Database.Error), driver.cursor() as cursor:
            cursor.execute(_WATCH_CLIENT, [driver.info.backend_pid])
        driver.commit()  # Without autocommit, the statement has begun a transaction.


def _make_stoppable(connection: Any, **_others: object) -> None:
    if connection.vendor == "postgresql" and _execute not in connection.execute_wrappers:
        connection.execute_wrappers.insert(0, _execute)  # Django removes wrappers from the end.


def _execute(execute: Callable[..., Any], sql: Any, params: Any, many: bool, call: Any) -> Any:
    if (context := Context.current()) is None or adapters.is_in_compensation():
        return execute(sql, params, many, call)
    query = _Query(call["connection"].connection)
    cancelled = _running[query] = context.cancelled
    try:
        return execute(sql, params, many, call)
    except OperationalError as error:
        if query.is_stopped and cancelled.is_set():
            raise asyncio.CancelledError from error
        raise
    finally:
        with query.lock:  # A request that is on its way must not hit the next query.
            del _running[query]


def _stop_queries(cancelled: Cancellation) -> None:
    if cancelled.reason in ("timeout", "cancelled"):
        for query in [query for query, its in _running.copy().items() if its is cancelled]:
            with suppress(RuntimeError):  # No thread can be started, and the worker must go on.
                threading.Thread(target=query.stop, name="quorate-cancel", daemon=True).start()


class _Query:
    def __init__(self, driver: Any) -> None:
        self.lock = threading.Lock()
        self.is_stopped = False
        self._driver = driver

    def stop(self) -> None:
        """Ask the server to cancel the query, if it still runs. This blocks."""
        with self.lock, suppress(Exception):  # Each driver has its own errors.
            if self in _running:
                self.is_stopped = True
                _cancel(self._driver)


def _cancel(driver: Any) -> None:
    """Cancel without the GIL, which the C code of both drivers holds in libpq's `PQcancel`."""
    is_third = hasattr(driver, "pgconn")
    psycopg = sys.modules["psycopg" if is_third else "psycopg2"]
    if hasattr(driver, "cancel_safe") and psycopg.capabilities.has_cancel_safe():
        driver.cancel_safe()
    elif not IS_POSIX or (is_third and psycopg.pq.__impl__ == "python"):
        driver.cancel()  # On Windows, a module does not offer the functions of its libraries.
    elif is_third:
        cancel_query(sys.modules[type(driver.pgconn).__module__], driver.pgconn.pgconn_ptr)
    else:
        cancel_query(psycopg._psycopg, driver.pgconn_ptr)
