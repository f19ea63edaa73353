"""Passes work from the I/O thread to the thread or greenlet that drains a kombu connection."""

from __future__ import annotations

import socket
import time
import weakref
from collections import deque
from collections.abc import Callable
from contextlib import suppress

from quorate.base.system.sockets import socket_pair

Work = Callable[[], object]

# After this time, Celery's loop gets a turn. The solo pool runs a whole task in one delivery.
TURN_SECONDS = 0.005


class Inbox:
    """A queue whose socket is readable while it has work. It takes no locks, because of gevent."""

    def __init__(self) -> None:
        self.tasks: deque[Work] = deque()
        self.urgent: deque[Work] = deque()
        self._reader, self._writer = socket_pair()
        self._is_signalled = False
        # There is no `close`: the I/O thread may write for as long as it refers to this object.
        for sock in (self._reader, self._writer):
            weakref.finalize(self, sock.close).atexit = False

    def fileno(self) -> int:
        return self._reader.fileno()

    def put_urgent(self, work: Work) -> None:
        """Add work that goes before all tasks."""
        self.urgent.append(work)
        self.signal()

    def signal(self) -> None:
        """Make the socket readable. Call it after adding to `tasks`."""
        if not self._is_signalled:
            self._is_signalled = True
            self._writer.send(b".")

    def run_some(self) -> None:
        """Do the work of one turn, without waiting."""
        until = time.monotonic() + TURN_SECONDS
        while time.monotonic() < until and (work := self._take()):
            work()

    def run_one(self, timeout_seconds: float | None) -> None:
        """Wait for one piece of work, and do it. Raises TimeoutError if there is none."""
        while (work := self._take()) is None:
            self._reader.settimeout(None if timeout_seconds is None else max(timeout_seconds, 0))
            try:
                self._reader.recv(1, socket.MSG_PEEK)
            except BlockingIOError:
                raise TimeoutError from None
        work()

    def _take(self) -> Work | None:
        """Return the next work. If there is none, make the socket unreadable, and return None."""
        if waiting := self.urgent or self.tasks:
            return waiting.popleft()
        if self._reader.gettimeout() != 0:
            self._reader.settimeout(0)
        with suppress(BlockingIOError):
            self._reader.recv(1_024)
        # Clear the flag first and check again afterwards, or a concurrent signal could be lost.
        self._is_signalled = False
        if len(self.urgent) + len(self.tasks):  # Work has arrived meanwhile.
            self.signal()
        return None
