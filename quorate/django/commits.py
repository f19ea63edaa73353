"""Transactions and `on_commit`, for a connection in any mode.

With autocommit off, Django refuses `on_commit` callbacks or never calls them. This module then
wraps the connection's `commit`, and calls the callbacks that were registered here, but no others.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from django.db import connections, transaction


def is_in_transaction() -> bool:
    """Whether this thread's writes wait for a commit. A `TestCase`'s own blocks do not count."""
    for connection in connections.all(initialized_only=True):
        if connection.in_atomic_block:
            if not all(block._from_testcase for block in connection.atomic_blocks):
                return True
        elif connection.connection is not None and not connection.autocommit:
            return True
    return False


def on_commit(callback: Callable[[], object], database: str) -> None:
    """Call *callback* when the current transaction has committed, or at once if there is none."""
    connection = connections[database]
    # Inside `atomic`, autocommit is always off, and `commit_on_exit` says whether it was on before.
    is_atomic = connection.in_atomic_block
    has_autocommit = connection.commit_on_exit if is_atomic else connection.get_autocommit()
    if has_autocommit:
        connection.on_commit(callback)
        return
    if not isinstance(connection.commit, _Marked):
        connection.commit = _Marked(_commit_and_call, connection, connection.commit)
    # Django keeps the callback, and so drops it when its savepoint or transaction is rolled back.
    with transaction.atomic(database, savepoint=False):
        connection.on_commit(_Marked(callback))


class _Marked(partial[object]):
    """Marks a function that this file has given to a connection."""


def _commit_and_call(connection: Any, commit: Callable[[], None]) -> None:
    commit()
    entries = connection.run_on_commit
    # Each entry is a tuple that begins with the savepoint ids and the callback.
    connection.run_on_commit = [entry for entry in entries if not isinstance(entry[1], _Marked)]
    for _savepoints, callback, *_ in entries:
        if isinstance(callback, _Marked):
            callback()
