"""What a run holds that a kill frees: locks in memory, and open transactions.

It runs none of the project's cleanup. A crash keeps the process, so without this module the next
run would wait for ever for a `threading.Lock`, or commit what the dead run has left half done.
"""

from __future__ import annotations

import asyncio
import inspect
import io
import threading
from collections.abc import Awaitable
from contextlib import closing, nullcontext, suppress
from typing import Any

LOCK_METHODS = ("acquire", "release")
DATABASE_METHODS = ("cursor", "execute", "executemany")
_LOCKS = (
    type(threading.Lock()), type(threading.RLock()), threading.Semaphore, threading.Condition,
    asyncio.Lock, asyncio.Semaphore, asyncio.Condition,
)  # fmt: skip
# The modules whose context managers leave nothing behind in a kill, besides locks and connections.
_HARMLESS = (
    "aiofiles", "aiosqlite", "asyncio", "asyncpg", "bz2", "concurrent.futures",
    "django.core.files", "django.db", "psycopg", "psycopg2", "psycopg_pool", "quorate",
    "sqlalchemy", "sqlite3", "tarfile", "zipfile",
)  # fmt: skip


class Holdings:
    """The locks and connections of one run, each with the thread that has taken it."""

    def __init__(self) -> None:
        self._locks: list[tuple[Any, int]] = []
        self._freed: list[Any] = []
        self._connections: dict[tuple[int, int], Any] = {}  # By their ids and their threads.

    def watch(self, receiver: Any, method: str) -> Any:
        """Return what the run should call *method* on, in place of *receiver*."""
        if method in LOCK_METHODS:
            is_lock = issubclass(type(receiver), _LOCKS)
            return _Lock(receiver, self._locks, self._freed) if is_lock else receiver
        is_cursor = method != "cursor" and hasattr(type(receiver), "fetchone")
        connection: Any = getattr(receiver, "connection", None) if is_cursor else receiver
        if _is_connection(connection) and not inspect.iscoroutinefunction(connection.rollback):
            self._connections[id(connection), threading.get_ident()] = connection
        return receiver

    def free_locks(self) -> None:
        """Release the locks of the caller's thread. Some kinds allow no other thread to do so."""
        for lock, thread in self._locks[::-1]:
            if thread == threading.get_ident():
                self._locks.remove((lock, thread))
                self._freed.append(lock)
                with suppress(RuntimeError, ValueError):  # A library has released it.
                    lock.release()

    def leave_connections(self, *, is_dead: bool) -> None:
        """Forget the connections of the caller's thread, and roll them back if the run is dead."""
        for key in [key for key in list(self._connections) if key[1] == threading.get_ident()]:
            connection = self._connections.pop(key)
            if is_dead:
                with suppress(Exception):  # It is closed. Each driver has its own error for that.
                    connection.rollback()


def is_harmless(manager: object) -> bool:
    """Whether a kill has the same outcome as the exit of this context manager."""
    kind = type(manager)
    if issubclass(kind, closing):
        return is_harmless(vars(manager)["thing"])
    if issubclass(kind, (*_LOCKS, io.IOBase, suppress, nullcontext)) or _is_connection(manager):
        return True
    frame = generator_frame(manager)
    module = kind.__module__ if frame is None else frame.f_globals.get("__name__")
    return any(f"{module}.".startswith(f"{name}.") for name in _HARMLESS)


def generator_frame(manager: object) -> Any:
    """The frame behind a manager from `contextmanager` or `asynccontextmanager`, or else None."""
    generator = getattr(manager, "gen", None) if type(manager).__module__ == "contextlib" else None
    return getattr(generator, "gi_frame", None) or getattr(generator, "ag_frame", None)


def _is_connection(value: object) -> bool:
    """Whether it is a connection to a database, as PEP 249 defines it."""
    return all(hasattr(type(value), name) for name in ("cursor", "commit", "rollback"))


class _Lock:
    """Stands for a lock in a call of `acquire` or `release`, and keeps the list *held*."""

    def __init__(self, lock: Any, held: list[tuple[Any, int]], freed: list[Any]) -> None:
        self._lock, self._held, self._freed = lock, held, freed

    def acquire(self, *args: Any, **kwargs: Any) -> Any:
        result = self._lock.acquire(*args, **kwargs)
        return self._awaited(result) if inspect.isawaitable(result) else self._noted(result)

    def release(self, *args: Any, **kwargs: Any) -> None:
        entries = [entry for entry in self._held if entry[0] is self._lock]
        if entries:
            own = self._lock, threading.get_ident()
            self._held.remove(own if own in entries else entries[0])
        elif self._lock in self._freed:  # An `ExitStack` calls this after the crash.
            return
        self._lock.release(*args, **kwargs)

    async def _awaited(self, result: Awaitable[bool]) -> bool:
        return self._noted(await result)

    def _noted(self, is_acquired: bool) -> bool:
        if is_acquired:
            self._held.append((self._lock, threading.get_ident()))
        return is_acquired
