"""Finds the transactions that are open on this thread. Closing a connection rolls its own back."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from django.db import connections
from django.db.transaction import TransactionManagementError

_OPEN, _FAILED = 2, 3  # PQTRANS_INTRANS and PQTRANS_INERROR of libpq.


def check_committed() -> None:
    """Fail a task or step that has just returned on this thread, if it has left writes open."""
    if (conn := _uncommitted()) is None:
        return
    from quorate.django.leftovers import close_cursors  # noqa: PLC0415 - Only workers need it.

    close_cursors(conn)
    conn.close()
    if conn.in_atomic_block:  # Django would never connect again.
        del connections[conn.alias]
    raise TransactionManagementError(
        f"the task or a step has returned inside an open transaction of the database"
        f" {conn.alias!r}, which is rolled back: commit it before returning"
    )


def mistake_of_step() -> str | None:
    """Why this thread may not begin a step now, if it may not."""
    if (conn := _uncommitted()) is None:
        return None
    return (
        f"is inside a transaction of the database {conn.alias!r}. A wait or a crash would roll that"
        " back, although the step is saved as completed: put `transaction.atomic` inside the"
        " step's function"
    )


def is_in_transaction(connection: Any) -> bool:
    """Whether the driver knows of a transaction. The usual drivers for MySQL cannot tell."""
    if (driver := connection.connection) is None:
        return False
    if connection.vendor == "postgresql":
        return transaction_status(driver) in (_OPEN, _FAILED)
    with suppress(connection.Database.Error):
        return bool(getattr(driver, "in_transaction", False))
    return False


def has_failed(connection: Any) -> bool:
    """Whether PostgreSQL refuses all statements of the transaction, and will roll it back."""
    driver = connection.connection
    is_connected = connection.vendor == "postgresql" and driver is not None
    return is_connected and transaction_status(driver) == _FAILED


def has_open_writes(connection: Any) -> bool:
    """Whether the driver knows of writes that wait for a commit."""
    return is_in_transaction(connection) and not _has_only_read(connection)


def transaction_status(driver: Any) -> int:
    """libpq's status of a connection. In psycopg 3, `info` would take 15 times as long."""
    status: int = (getattr(driver, "pgconn", None) or driver.info).transaction_status
    return status


def _uncommitted() -> Any:
    """A connection that has an `atomic` block, or writes that wait for a commit, or None."""
    for conn in connections.all(initialized_only=True):
        if conn.in_atomic_block or has_open_writes(conn):
            return conn
    return None


def _has_only_read(connection: Any) -> bool:
    """Whether a transaction has no writes. Without autocommit, even a read begins one."""
    if connection.vendor == "postgresql":
        with suppress(connection.Database.Error), connection.connection.cursor() as cursor:
            cursor.execute("SELECT txid_current_if_assigned()")
            return cursor.fetchone()[0] is None
    return False
