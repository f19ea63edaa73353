"""The host that a node runs on: disk, wall clock and random generator.

Network and timers come from the asyncio loop. The simulator runs the same code with a simulated
host and a simulated event loop.
"""

from __future__ import annotations

import random
import secrets
import time
from collections.abc import Callable, Iterable
from concurrent.futures import Executor
from pathlib import Path
from typing import Protocol

from quorate.base.system import fork
from quorate.base.system.clocks import uptime_ms
from quorate.base.system.files import sync_data
from quorate.cluster.histogram import Distribution
from quorate.cluster.raft.log_thread import LogThread
from quorate.cluster.raft.storage import Directory, Storage

Frames = Callable[[], Iterable[bytes]]


class Host(Protocol):
    """What a replica needs from its host, besides the event loop."""

    sync_seconds: Distribution  # Durations of the log's fsyncs.

    def open_storage(self, path: Path) -> Storage:
        """Open the data directory at *path* and lock it for this process.

        Raises:
            StorageError: the directory cannot be used, or another process uses it.
        """

    def open_log_thread(self) -> Executor:
        """Start the thread that writes the log, one batch at a time."""

    async def save(self, storage: Storage, name: str, frames: Frames) -> None:
        """Write a snapshot of the current state, as *frames* yields it, to the file *name*.

        The event loop and writes to the log continue meanwhile, and the state may change.

        Raises:
            StorageError: writing failed; no file *name* was created.
        """

    def random(self) -> float:
        """A random number in [0, 1), which makes election timeouts differ between nodes."""

    def token(self) -> str:
        """A new unique string, used as the id of a disk, a connection or a node's process."""

    def wall_ms(self) -> int:
        """Milliseconds since 1970 by this host's wall clock, which may be wrong."""

    def uptime_ms(self) -> int:
        """Milliseconds by a clock that nobody can set, and that runs on while the host sleeps."""


class RealHost:
    """The real host."""

    def __init__(self) -> None:
        self._random = random.Random(secrets.randbits(64))  # noqa: S311 - for timeouts only.
        self.sync_seconds = Distribution()

    def open_storage(self, path: Path) -> Storage:
        return Directory(path, sync=self._sync)

    def open_log_thread(self) -> Executor:
        return LogThread()

    async def save(self, storage: Storage, name: str, frames: Frames) -> None:
        await fork.run(lambda: _save(storage, name, frames), what=storage.path(name))

    def random(self) -> float:
        return self._random.random()

    def token(self) -> str:
        return secrets.token_hex(8)

    def wall_ms(self) -> int:
        return time.time_ns() // 1_000_000

    def uptime_ms(self) -> int:
        return uptime_ms()

    def _sync(self, descriptor: int) -> None:
        started = time.perf_counter()
        sync_data(descriptor)
        self.sync_seconds.add(time.perf_counter() - started)


def _save(storage: Storage, name: str, frames: Frames) -> None:
    """Write the file, in the child process."""
    draft = storage.open_draft()
    try:
        for frame in frames():
            draft.add(frame)
        draft.commit(name)
    finally:
        draft.discard()
