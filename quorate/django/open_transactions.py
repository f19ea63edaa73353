"""Finds the transactions that a task has left open. Closing their connections rolls them back."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import Any

from quorate.worker.context import Context

_OPEN, _FAILED = 2, 3  # PQTRANS_INTRANS and PQTRANS_INERROR of libpq.


def warn_of_open_transactions(opened: Iterable[Any]) -> None:
    """Warn of uncommitted work. Call this when a task or step has returned, before closing."""
    for conn in opened:
        is_lost = conn.in_atomic_block or (is_in_transaction(conn) and not _has_only_read(conn))
        if is_lost and (context := Context.current()) and context._source is not None:
            text = (
                "the task or a step has returned inside an open transaction of the database"
                f" {conn.alias!r}, which is rolled back: commit it before returning"
            )
            context.log.warning(text)
            context._source.warn(text)


def is_in_transaction(connection: Any) -> bool:
    """Whether the driver knows of a transaction. The usual drivers for MySQL cannot tell."""
    if (driver := connection.connection) is None:
        return False
    if connection.vendor == "postgresql":
        return transaction_status(driver) in (_OPEN, _FAILED)
    with suppress(connection.Database.Error):
        return bool(getattr(driver, "in_transaction", False))
    return False


def transaction_status(driver: Any) -> int:
    """libpq's status of a connection. In psycopg 3, `info` would take 15 times as long."""
    status: int = (getattr(driver, "pgconn", None) or driver.info).transaction_status
    return status


def _has_only_read(connection: Any) -> bool:
    """Whether a transaction has no writes. Without autocommit, even a read begins one."""
    if connection.vendor == "postgresql":
        with suppress(connection.Database.Error), connection.connection.cursor() as cursor:
            cursor.execute("SELECT txid_current_if_assigned()")
            return cursor.fetchone()[0] is None
    return False
