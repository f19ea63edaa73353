"""Transactions and `on_commit`, for a connection in any mode.

With autocommit off, Django refuses `on_commit` callbacks or never calls them. This module then
wraps the connection's `commit`, and calls the callbacks that were registered here, but no others.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from django.db import connections, transaction


def awaited_databases(own: str) -> list[str]:
    """The databases in which this thread's writes wait for a commit. *own* is that of the outbox.

    Under a `TestCase` there are none, because no commit will come. Nor need one come in another
    database without autocommit, if the thread has only read from it.
    """
    if is_in_test_case():
        return []
    return [
        each.alias
        for each in connections.all(initialized_only=True)
        if each.in_atomic_block
        or (
            each.connection is not None
            and not each.autocommit
            and (each.alias == own or _may_have_written(each))
        )
    ]


def is_in_test_case() -> bool:
    """Whether this thread is inside the transaction of a `TestCase`."""
    opened = connections.all(initialized_only=True)
    return any(block._from_testcase for each in opened for block in each.atomic_blocks)


def after_all_commits(callback: Callable[[], object], databases: Sequence[str]) -> None:
    """Call *callback* when the current transaction of each of the *databases* has committed."""
    waiting = set(databases)

    def count(database: str) -> None:
        waiting.remove(database)
        if not waiting:
            callback()

    for database in databases:
        on_commit(partial(count, database), database)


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


def _may_have_written(connection: Any) -> bool:
    from quorate.django.open_transactions import has_open_writes  # noqa: PLC0415 - Few need it.

    can_tell = connection.vendor in ("postgresql", "sqlite")
    return not can_tell or has_open_writes(connection)
