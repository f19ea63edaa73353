"""Resets the session of a connection to PostgreSQL, so that `reuse.py` can pass it on.

It never resets a session behind a pooler, which other clients may share, and which the pooler may
have set up. Django notices nothing. Each run connects as usual, and so gets Django's own set-up and
`connection_created`, but the driver's `connect` returns a connection that an earlier run has used.
"""

from __future__ import annotations

import selectors
import time
from typing import Any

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


def watch(database: Any) -> Any:
    """Let Django's *database* note its next session, so that this can be reset. Returns it."""
    if database.vendor == "postgresql":  # A pool never calls `connect` here.
        database.Database = _Driver(database.Database)
    return database


def reset(database: Any) -> bool:
    """Reset the session, and keep it for the next `connect`. False: it must be closed instead."""
    if (session := _session_of(database)) is None:
        return False
    if not session.is_reset and session.connection is database.connection and session.reset():
        session.is_reset, database.connection = True, None
    return session.is_reset and not session.is_too_old


def moved(source: Any, target: Any) -> Any:
    """Move the session of *source* to the new connection *target*, and return that."""
    watch(target).Database.session = removed(source)
    return target


def removed(database: Any) -> _Session | None:
    """Take the session away from *database*, without closing it."""
    if (session := _session_of(database)) is not None:
        database.Database.session = None
    return session


def close(database: Any) -> None:
    """Close a session that waits for the next `connect`, of which Django knows nothing."""
    if (session := removed(database)) is not None and session.is_reset:
        session.connection.close()


def _session_of(database: Any) -> _Session | None:
    driver = getattr(database, "Database", None)  # A project without a database has no driver.
    return driver.session if type(driver) is _Driver else None


class _Driver:
    """Stands for the driver's module in one of Django's connections."""

    def __init__(self, module: Any) -> None:
        self._module = module
        self.session: _Session | None = None  # The latest that `connect` has returned.

    def __getattr__(self, name: str) -> Any:
        return getattr(self._module, name)

    def connect(self, **parameters: Any) -> Any:
        """Return the reset connection if it was made with the same *parameters*, or a new one."""
        if (session := self.session) is not None and session.is_reset:
            session.is_reset = False
            if session.parameters == parameters and not session.was_ended():
                return session.connection
            session.connection.close()
        self.session = _Session(self._module.connect(**parameters), parameters)
        return self.session.connection


class _Session:
    """A connection of the driver, and how it was when it was new."""

    def __init__(self, connection: Any, parameters: dict[str, Any]) -> None:
        self.connection = connection
        self.parameters = parameters
        self.is_reset = False  # Whether it waits for the next `connect`.
        self._is_direct = False  # Until the server has confirmed it.
        self._too_old_at = time.monotonic() + AGE_SECONDS_MAX
        names = [name for name in _ATTRIBUTES if hasattr(connection, name)]
        self._attributes = [(name, getattr(connection, name)) for name in names]
        self._traits = self._read_traits()

    @property
    def is_too_old(self) -> bool:
        return time.monotonic() >= self._too_old_at

    def reset(self) -> bool:
        """Make the session like a new one. Returns False if the caller must close it instead."""
        connection = self.connection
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
