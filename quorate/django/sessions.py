"""Passes a worker's connections to PostgreSQL on to later runs, after a reset of their sessions.

It never resets a session behind a pooler, which other clients may share, and which the pooler may
have set up. Django notices nothing. Each run connects as usual, and so gets Django's own set-up and
`connection_created`, but the driver's `connect` returns a connection that an earlier run has used.
"""

from __future__ import annotations

import atexit
import selectors
import threading
import time
from functools import cache
from typing import Any

from django.db import connections

from quorate.cluster.system.support import after_fork

IDLE_SECONDS = 1.0  # An idle worker holds no connection.
AGE_SECONDS_MAX = 60.0  # So that a failover or a revoked password takes effect.

# What Django or a task may set on a connection of psycopg 2 or 3. A reset restores these, in order.
_ATTRIBUTES = (
    "autocommit", "isolation_level", "read_only", "readonly", "deferrable", "cursor_factory",
    "row_factory", "prepare_threshold", "prepared_max",
)  # fmt: skip
# What a driver may set when it connects, and a reset would then lose.
_PARAMETERS = ("client_encoding", "DateStyle", "application_name")
# The driver's lists of a task's callbacks, and of notifications that the task has not read.
_LISTS = ("_notice_handlers", "_notify_handlers", "_notifies_backlog", "notifies")


@cache
def keep_sessions() -> None:
    """From now on, let `pass_on` keep this process's connections."""
    create = connections.create_connection
    connections.create_connection = lambda alias: _with_stand_in(create(alias))
    for database in connections.all(initialized_only=True):
        _with_stand_in(database)
    atexit.register(lambda: _idle.close_all())  # noqa: PLW0108 - A fork replaces the object.
    after_fork(_forget_in_fork)


def pass_on(database: Any) -> None:
    """Take the driver's connection from Django's *database* for a later run, if that is safe."""
    driver = getattr(database, "Database", None)  # A project without a database has no driver.
    if type(driver) is not _Driver or driver.session is None:
        return
    session, driver.session = driver.session, None
    is_sound = not (database.in_atomic_block or database.errors_occurred)
    if is_sound and session.connection is database.connection and session.reset():
        database.connection = None
        _idle.add(session)


def _with_stand_in(database: Any) -> Any:
    if database.vendor == "postgresql":  # A pool never calls `connect` here.
        database.Database = _Driver(database.Database)
    return database


class _Driver:
    """Stands for the driver's module in one of Django's connections."""

    def __init__(self, module: Any) -> None:
        self._module = module
        self.session: _Session | None = None  # The latest that `connect` has returned.

    def __getattr__(self, name: str) -> Any:
        return getattr(self._module, name)

    def connect(self, **parameters: Any) -> Any:
        """Return an idle connection that was made with the same *parameters*, or a new one."""
        idle = _idle.take(parameters)
        self.session = idle or _Session(self._module.connect(**parameters), parameters)
        return self.session.connection


class _Session:
    """A connection of the driver, and how it was when it was new."""

    def __init__(self, connection: Any, parameters: dict[str, Any]) -> None:
        self.connection = connection
        self.parameters = parameters
        self.idle_until = 0.0
        self._is_direct = False  # Until the server has confirmed it.
        self._too_old_at = time.monotonic() + AGE_SECONDS_MAX
        names = [name for name in _ATTRIBUTES if hasattr(connection, name)]
        self._attributes = [(name, getattr(connection, name)) for name in names]
        self._traits = self._read_traits()

    def reset(self) -> bool:
        """Make the session like a new one. Returns False if the caller must close it instead."""
        connection = self.connection
        if time.monotonic() >= self._too_old_at:
            return False
        try:
            if not connection.autocommit:
                connection.autocommit = True  # This fails in a transaction, as does the statement.
            if hasattr(connection, "_prepared"):  # Not each psycopg 3 notices `DISCARD ALL`.
                connection._prepared = type(connection._prepared)()
            with connection.cursor() as cursor:
                if not self._is_direct:  # A pooler tells the driver a process id of its own making.
                    cursor.execute("SELECT pg_backend_pid()")
                    if cursor.fetchone() != (connection.info.backend_pid,):
                        return False
                    self._is_direct = True
                cursor.execute("DISCARD ALL")
            for name, value in self._attributes:
                if getattr(connection, name) != value:
                    setattr(connection, name, value)
            return self._read_traits() == self._traits
        except Exception:  # noqa: BLE001 - The task has done its work, and must not fail now.
            return False

    def was_ended(self) -> bool:
        """Whether the server has written to the idle session, which it does only to end it."""
        with selectors.DefaultSelector() as selector:
            selector.register(self.connection, selectors.EVENT_READ)
            return bool(selector.select(0))

    def _read_traits(self) -> list[object]:
        """What a reset cannot restore. A session is passed on only if this has not changed."""
        status = self.connection.info.parameter_status
        lists: list[Any] = [getattr(self.connection, name, None) for name in _LISTS]
        sizes = [len(each) for each in lists if hasattr(each, "__len__")]
        return [*map(status, _PARAMETERS), *sizes]


class _Idle:
    """The sessions that wait for a run. A thread closes those that have waited too long."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._sessions: list[_Session] = []  # The one that has waited longest comes first.
        self._has_closer = False

    def add(self, session: _Session) -> None:
        with self._lock:
            session.idle_until = time.monotonic() + IDLE_SECONDS
            self._sessions.append(session)
            if self._has_closer:
                return
            self._has_closer = True
        try:
            threading.Thread(target=self._expire, name="quorate-sessions", daemon=True).start()
        except RuntimeError:  # No thread can be started, and the task must not fail now.
            self._has_closer = False
            self.close_all()

    def take(self, parameters: dict[str, Any]) -> _Session | None:
        """Take the newest session that fits, so that sessions which are not needed expire."""
        while True:
            with self._lock:
                newest_first = reversed(self._sessions)
                fitting = (each for each in newest_first if each.parameters == parameters)
                if (session := next(fitting, None)) is None:
                    return None
                self._sessions.remove(session)
            if not session.was_ended():
                return session
            session.connection.close()

    def close_all(self) -> None:
        with self._lock:
            while self._sessions:
                self._sessions.pop().connection.close()

    def _expire(self) -> None:
        while True:
            with self._lock:
                now = time.monotonic()
                while self._sessions and self._sessions[0].idle_until <= now:
                    self._sessions.pop(0).connection.close()
                if not self._sessions:
                    self._has_closer = False
                    return
                seconds = self._sessions[0].idle_until - now
            time.sleep(seconds)


_idle = _Idle()
_inherited: list[_Idle] = []  # If a fork freed these, a driver might end its parent's sessions.


def _forget_in_fork() -> None:
    global _idle
    _inherited.append(_idle)
    _idle = _Idle()
