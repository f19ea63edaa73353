"""The open connections of this process, so that a program need not close its clients.

`asyncio.run` cancels a connection's task, which then closes it. This module is for the *orphans*:
connections whose loop was closed or stopped without cancelling them. It touches no running loop.
"""

from __future__ import annotations

import asyncio
import atexit
import threading
from typing import TYPE_CHECKING

from quorate.runtime import forks
from quorate.runtime.thread_frames import current_frames

if TYPE_CHECKING:
    from quorate.client.connection import Connection

# For each loop, its connections and the threads that opened them.
_open: dict[asyncio.AbstractEventLoop, dict[Connection, int]] = {}
_of_parent: list[object] = []  # What was open when this process was forked.


def add(loop: asyncio.AbstractEventLoop, connection: Connection) -> None:
    """Record that *connection* was opened on *loop*."""
    forks.notice()
    _open.setdefault(loop, {})[connection] = threading.get_ident()


def remove(loop: asyncio.AbstractEventLoop, connection: Connection) -> bool:
    """Record that *connection* has ended. Returns False if it was already removed."""
    connections = _open.get(loop, {})
    was_open = connections.pop(connection, None) is not None
    if not connections:
        _open.pop(loop, None)
    return was_open


def are_on(loop: asyncio.AbstractEventLoop) -> bool:
    """Whether *loop* has open connections."""
    return loop in _open


def abandon_orphans() -> None:
    """Free the connections of closed loops.

    In a loop that is only stopped, free the idle connections that were opened by this thread, or by
    a thread that has ended.
    """
    for loop, connections in _open.copy().items():
        if loop.is_running():
            continue
        other_threads = current_frames().keys() - {threading.get_ident()}
        for connection, thread in connections.copy().items():
            is_orphan = loop.is_closed() or (connection.is_idle and thread not in other_threads)
            if is_orphan and remove(loop, connection):
                connection.abandon()


@atexit.register
def _at_exit() -> None:
    forks.notice()
    for loop, connections in _open.copy().items():
        for connection in connections.copy():
            if not loop.is_running() and remove(loop, connection):
                connection.abandon()
    if _of_parent:
        import ctypes  # noqa: PLC0415 - Few programs need it.

        # Python must never free these objects. Their destructors would warn, and would remove the
        # sockets from the selector that this process shares with its parent.
        ctypes.pythonapi.Py_IncRef(ctypes.py_object(_of_parent))


@forks.in_child
def _leave_to_parent() -> None:
    _of_parent.extend(_open.values())
    _open.clear()
