"""Transactions and `on_commit`, for a connection in any mode.

A callback of this module is called if and only if the writes beside it are committed. Django's own
are not called without autocommit or under a `TestCase`, and survive a manual savepoint's rollback
and a commit that PostgreSQL turns into a rollback. So `_Watch` wraps these methods of a connection.
It leaves the callbacks of the project alone.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import nullcontext
from functools import partial
from itertools import count
from typing import Any

from django.db import connections, transaction

from quorate.django.open_transactions import has_failed, has_open_writes

_numbers = count(1)  # Orders the callbacks and the savepoints.


def awaited_databases(own: str) -> list[str]:
    """The databases in which this thread's writes wait for a commit. *own* is that of the outbox.

    Under a `TestCase`, the end of the outermost block inside the test's own counts as the commit.
    No commit need come in another database without autocommit, if the thread has only read from it.
    """
    if is_in_test_case():
        opened = connections.all(initialized_only=True)
        return [each.alias for each in opened if _has_own_block(each)]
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

    def note(database: str) -> None:
        is_last = waiting == {database}
        waiting.discard(database)  # A test's `captureOnCommitCallbacks` may have called it already.
        if is_last:
            callback()

    for database in databases:
        on_commit(partial(note, database), database)


def on_commit(
    callback: Callable[[], object], database: str, on_rollback: Callable[[], object] | None = None
) -> None:
    """Call *callback* when the current transaction has committed, or at once if there is none."""
    connection = connections[database]
    # Inside `atomic`, autocommit is always off, and `commit_on_exit` says whether it was on before.
    is_atomic = connection.in_atomic_block
    has_autocommit = connection.commit_on_exit if is_atomic else connection.get_autocommit()
    if has_autocommit and not is_atomic:
        callback()
        return
    if "_quorate_watch" not in vars(connection):
        connection._quorate_watch = _Watch(connection)
    entry = _Callback(callback)
    entry.number, entry.on_rollback = next(_numbers), on_rollback
    entry.needs_call = not has_autocommit or (is_in_test_case() and _has_own_block(connection))
    # Django keeps the callback, and so drops it when the connection is closed.
    with nullcontext() if is_atomic else transaction.atomic(database, savepoint=False):
        connection.on_commit(entry)


class _Callback(partial[object]):
    """A function that this file has given to a connection."""

    number: int
    on_rollback: Callable[[], object] | None
    needs_call: bool  # Whether Django would never call it.


class _Watch:
    """Calls or drops the callbacks of one connection when a transaction or a savepoint ends."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._savepoints: dict[str, int] = {}  # The number of each that is open.
        for name in ("commit", "rollback", "savepoint", "savepoint_commit", "savepoint_rollback"):
            setattr(connection, name, getattr(self, name))

    def commit(self) -> None:
        is_rollback = has_failed(self._connection)
        self._original("commit")
        self._savepoints.clear()
        if is_rollback:
            self._drop(self._connection.run_on_commit, after=0)
        self._call()

    def rollback(self) -> None:
        self._connection.validate_no_atomic_block()
        entries = self._connection.run_on_commit
        try:
            self._original("rollback")
        finally:  # If it fails, the connection is broken, which rolls back too.
            self._savepoints.clear()
            self._drop(entries, after=0)

    def savepoint(self) -> Any:
        sid = self._original("savepoint")
        self._savepoints[sid] = next(_numbers)
        return sid

    def savepoint_commit(self, sid: str) -> None:
        self._original("savepoint_commit", sid)
        self._savepoints.pop(sid, None)
        blocks = self._connection.atomic_blocks
        if blocks and blocks[0]._from_testcase and not _has_own_block(self._connection):
            self._call()

    def savepoint_rollback(self, sid: str | None) -> None:
        entries = self._connection.run_on_commit
        self._original("savepoint_rollback", sid)
        if sid is not None:  # An unknown savepoint is older than this object and its callbacks.
            self._drop(entries, after=self._savepoints.get(sid, 0))

    def _original(self, name: str, *arguments: object) -> Any:
        return getattr(type(self._connection), name)(self._connection, *arguments)

    def _call(self) -> None:
        for callback in self._take(self._connection.run_on_commit, lambda each: each.needs_call):
            callback()

    def _drop(self, entries: list[Any], *, after: int) -> None:
        for callback in self._take(entries, lambda each: each.number > after):
            if callback.on_rollback is not None:
                callback.on_rollback()

    def _take(self, entries: list[Any], is_due: Callable[[_Callback], bool]) -> list[_Callback]:
        """Return the due callbacks among *entries*, and remove them from the connection."""
        # Each entry is a tuple that begins with the savepoint ids and the callback.
        due = [entry[1] for entry in entries if type(entry[1]) is _Callback and is_due(entry[1])]
        if taken := set(due):
            self._connection.run_on_commit = [
                entry
                for entry in self._connection.run_on_commit
                if type(entry[1]) is not _Callback or entry[1] not in taken
            ]
        return due


def _has_own_block(connection: Any) -> bool:
    """Whether a block is open inside that of a `TestCase`. One without a savepoint ends unseen."""
    return any(each.savepoint and not each._from_testcase for each in connection.atomic_blocks)


def _may_have_written(connection: Any) -> bool:
    can_tell = connection.vendor in ("postgresql", "sqlite")
    return not can_tell or has_open_writes(connection)
