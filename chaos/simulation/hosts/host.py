"""A simulated host with a disk, a wall clock and a random generator.

It implements `cluster.host.Host`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from concurrent.futures import Executor, Future
from pathlib import Path
from typing import Any, TypeVar

from quorate.base.errors import StorageError
from quorate.chaos.simulation.hosts.clock import Rng, World
from quorate.chaos.simulation.hosts.disk import Disk, SimulatedStorage
from quorate.cluster.histogram import Distribution
from quorate.cluster.raft.storage import Storage

T = TypeVar("T")

EPOCH_MS = 1_800_000_000_000  # The correct wall clock time when a simulation starts.


class SimulatedHost:
    """The parts of a host that a replica uses."""

    def __init__(self, world: World, name: str, rng: Rng, disk: Disk) -> None:
        self.name = name
        self.disk = disk
        # The histogram of sync times stays empty, because syncs of a simulated disk are not
        # measured.
        self.sync_seconds = Distribution()
        self.skew_ms = 0  # The error of the wall clock.
        self._world = world
        self._rng = rng

    def open_storage(self, path: Path) -> Storage:  # noqa: ARG002 - a host has one directory here
        return SimulatedStorage(self.disk, self.name)

    def open_log_thread(self) -> Executor:
        return NoThread()

    async def save(
        self, storage: Storage, name: str, frames: Callable[[], Iterable[bytes]]
    ) -> None:
        """Save a snapshot: capture the state now, as a fork would, then write it frame by frame."""
        draft = storage.open_draft()
        for frame in list(frames()):
            await asyncio.sleep(self.disk.work_seconds())
            draft.add(frame)
        loop = asyncio.get_running_loop()
        try:
            await loop.run_in_executor(None, draft.commit, name)
        except OSError as error:
            raise StorageError(f"{storage.path(name)} cannot be written: {error}") from error

    def random(self) -> float:
        return self._rng.random()

    def token(self) -> str:
        return f"{self._rng.getrandbits(64):016x}"

    def wall_ms(self) -> int:
        return EPOCH_MS + self._world.real_ms + self.skew_ms

    def uptime_ms(self) -> int:
        return self._world.real_ms


class NoThread(Executor):
    """A stand-in for the log writer thread. The simulated event loop runs that thread's work."""

    def submit(self, fn: Callable[..., T], /, *args: Any, **kwargs: Any) -> Future[T]:
        raise AssertionError(f"{fn} must be submitted through the event loop: {args} {kwargs}")
