"""Finds the transactions that a task has left open. Closing their connections rolls them back."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from django.db import connections

from quorate.worker.context import Context

_OPEN, _FAILED = 2, 3  # PQTRANS_INTRANS and PQTRANS_INERROR of libpq.


def warn_of_open_transactions() -> None:
    """Call this on the thread of a task or step that has returned, before its connections close."""
    for each in connections.all(initialized_only=True):
        is_lost = each.in_atomic_block or (is_in_transaction(each) and not _has_only_read(each))
        if is_lost and (context := Context.current()) and context._source is not None:
            text = (
                "the task or a step has returned inside an open transaction of the database"
                f" {each.alias!r}, which is rolled back: commit it before returning"
            )
            context.log.warning(text)
            context._source.warn(text)


def is_in_transaction(connection: Any) -> bool:
    """Whether the driver knows of a transaction. The usual drivers for MySQL cannot tell."""
    if (driver := connection.connection) is not None:
        with suppress(connection.Database.Error):
            if connection.vendor == "postgresql":
                return driver.info.transaction_status in {_OPEN, _FAILED}
            return bool(getattr(driver, "in_transaction", False))
    return False


def _has_only_read(connection: Any) -> bool:
    """Without autocommit, each query of PostgreSQL begins a transaction."""
    if connection.vendor == "postgresql":
        with suppress(connection.Database.Error), connection.connection.cursor() as cursor:
            cursor.execute("SELECT txid_current_if_assigned()")
            return cursor.fetchone()[0] is None
    return False
