"""Passes Django's database connections from one run of a worker to a later one.

Django creates a connection when a thread first asks for it. On the thread of a run, it then gets
one that an earlier run has passed on, so there are never more than were in use at once. No
connection stays on a thread, so the worker can reuse its threads too.

By default, the session is reset first (`sessions.py`), and Django connects to it as to a new one.
With `"reuse_connections": True`, the connection stays open, as it does between requests.
"""

from __future__ import annotations

import atexit
import threading
import time
from collections import defaultdict
from contextlib import suppress
from typing import Any, NamedTuple

from django.db import Error, connections

from quorate.base.system.support import after_fork
from quorate.django import sessions
from quorate.django.open_transactions import is_in_transaction, transaction_status

IDLE_SECONDS = 1.0  # A session that was reset is then closed, so an idle worker holds none.
# Without `CONN_HEALTH_CHECKS`, open connections are still checked this often. After a restart of
# the database, each attempt of a task could otherwise get another broken one.
CHECK_SECONDS = 0.5
_NO_TRANSACTION = 0  # PQTRANS_IDLE of libpq.

_reuse: _Reuse | None = None
_inherited: list[object] = []  # If a fork freed these, a driver might end its parent's sessions.


def reuse_connections(option: bool | None) -> None:
    """From now on, pass this process's connections on as the backend's *option* says."""
    global _reuse
    if _reuse is None and option is not False:
        _reuse = _Reuse(resets=option is None)
        connections.create_connection = _reuse.take
        atexit.register(_reuse.close_idle)
        after_fork(_reuse.forget_in_fork)


def begin(*, is_step: bool = False) -> None:
    """Let this thread get the connections of earlier runs, until `end`."""
    # A run may have any number of steps on threads, and only reset sessions are closed when idle.
    if _reuse is not None and (_reuse.resets or not is_step):
        _reuse.threads.add(threading.get_ident())


def end() -> bool:
    """Undo `begin`. Returns whether this thread may pass its connections on."""
    if _reuse is None or (thread := threading.get_ident()) not in _reuse.threads:
        return False
    _reuse.threads.remove(thread)
    return True


def pass_on(database: Any) -> bool:
    """Take *database* from this thread for a later run. If not, the caller must close it."""
    assert _reuse is not None
    if database.in_atomic_block or database.run_on_commit or database.errors_occurred:
        return False
    with suppress(Error):  # The task has done its work, and must not fail now.
        if sessions.reset(database) if _reuse.resets else _end_request(database):
            del connections[database.alias]
            _reuse.add(database)
            return True
    return False


def _end_request(database: Any) -> bool:
    """Clean up as Django does after a request. Returns False if a transaction is open."""
    if is_in_transaction(database):
        return False
    if database.health_check_done:
        database.health_check_enabled = database.settings_dict["CONN_HEALTH_CHECKS"]
    database.close_if_unusable_or_obsolete()
    if database.connection is None:
        return True
    # Django does not know of a transaction that SQL has begun, or that lacks only its commit.
    if database.vendor != "postgresql":
        database.rollback()  # Not all drivers can tell. Closing would have the same effect.
    elif transaction_status(database.connection) != _NO_TRANSACTION:
        return False
    # Nor does it know of `SET autocommit=0`, after which the next run would commit nothing.
    if database.vendor != "postgresql" or database.connection.autocommit != database.autocommit:
        database._set_autocommit(database.autocommit)
    return True


def _begin_request(database: Any) -> None:
    """Prepare an open connection as Django does for a request."""
    if (now := time.monotonic()) >= getattr(database, "quorate_check_at", 0):
        database.quorate_check_at = now + CHECK_SECONDS
        database.health_check_enabled = True  # `_end_request` resets it.
    database.close_if_unusable_or_obsolete()


class _Idle(NamedTuple):
    database: Any
    since: float


class _Reuse:
    """The connections that wait for a run."""

    def __init__(self, *, resets: bool) -> None:
        self.resets = resets
        self.threads: set[int] = set()  # Those between `begin` and `end`.
        self._create = connections.create_connection
        self._lock = threading.Lock()
        self._idle: dict[str, list[_Idle]] = defaultdict(list)  # By alias, the oldest first.
        self._has_closer = False
        if resets:
            for database in connections.all(initialized_only=True):
                sessions.watch(database)

    def take(self, alias: str) -> Any:
        """Return the newest idle connection, so that unneeded ones expire, or else a new one."""
        thread = threading.get_ident()
        with self._lock:
            idle = self._idle[alias]
            database = idle.pop().database if idle and thread in self.threads else None
        if database is None:
            return sessions.watch(self._create(alias)) if self.resets else self._create(alias)
        database._thread_ident = thread
        if not self.resets:
            _begin_request(database)
        return database

    def add(self, database: Any) -> None:
        database._thread_ident = None  # Django then refuses it to code that has kept it.
        database.queries_log.clear()
        # Only the session goes on. But a task's process keeps what its apps have set up.
        if self.resets and threading.current_thread() is not threading.main_thread():
            database = sessions.moved(database, self._create(database.alias))
        with self._lock:
            self._idle[database.alias].append(_Idle(database, time.monotonic()))
            if self._has_closer or not self.resets:
                return
            self._has_closer = True
        try:
            threading.Thread(target=self._expire, name="quorate-sessions", daemon=True).start()
        except RuntimeError:  # No thread can be started, and the task must not fail now.
            self._has_closer = False
            self.close_idle()

    def close_idle(self) -> None:
        """Close the idle connections, because some databases log a warning for each dropped one."""
        with self._lock, suppress(Error):
            for database, _ in self._all_idle():
                sessions.close(database)
                database.inc_thread_sharing()
                database.close()
                database.dec_thread_sharing()

    def forget_in_fork(self) -> None:
        """Let a fork connect anew. Its task may have a connection without having made any query."""
        _inherited.append(self._idle)
        self._lock, self._idle, self._has_closer = threading.Lock(), defaultdict(list), False
        for database in connections.all():
            pools = getattr(database, "_connection_pools", {})
            _inherited.extend((database.connection, pools.pop(database.alias, None)))
            _inherited.append(sessions.removed(database))
            if not database.in_atomic_block:
                database.connection = None

    def _all_idle(self) -> list[_Idle]:
        return [each for of_alias in self._idle.values() for each in of_alias]

    def _expire(self) -> None:
        while True:
            with self._lock:
                too_old = time.monotonic() - IDLE_SECONDS
                for database, since in self._all_idle():
                    if since <= too_old:
                        sessions.close(database)
                newer = [each.since for each in self._all_idle() if each.since > too_old]
                if not newer:
                    self._has_closer = False
                    return
            time.sleep(min(newer) - too_old)
