"""The host of a test's cluster: its disk is memory, and a test can move its clock forward."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Executor
from pathlib import Path

from quorate.cluster.host import Frames, RealHost
from quorate.cluster.raft.log_thread import Done, LogThread
from quorate.cluster.raft.storage import Storage


class MemoryHost(RealHost):
    """A `RealHost` that stores its data in memory instead of on disk.

    When a test moves the wall clock forward, the host behaves as if it had slept, so delays end.
    """

    def __init__(self) -> None:
        super().__init__()
        self._last_wall_ms = super().wall_ms()
        self._skipped_ms = 0  # The sum of all skips.
        self._advanced_ms = 0  # The sum of all forward moves of the wall clock, skips included.

    def skip(self, duration_ms: int) -> None:
        """Move the wall clock forward."""
        self._skipped_ms += duration_ms
        self.wall_ms()  # This adds the skip to the uptime.

    def wall_ms(self) -> int:
        before_ms, self._last_wall_ms = self._last_wall_ms, super().wall_ms() + self._skipped_ms
        self._advanced_ms += max(0, self._last_wall_ms - before_ms)
        return self._last_wall_ms

    def uptime_ms(self) -> int:
        return super().uptime_ms() + self._advanced_ms

    def open_storage(self, path: Path) -> Storage:
        return MemoryStorage(path)

    def open_log_thread(self) -> Executor:
        return _WithoutThread()

    async def save(self, storage: Storage, name: str, frames: Frames) -> None:
        draft = storage.open_draft()
        for frame in frames():
            draft.add(frame)
        draft.commit(name)


class MemoryStorage:
    """A directory in memory."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._files: dict[str, bytearray] = {}

    def names(self) -> list[str]:
        return sorted(self._files)

    def read(self, name: str) -> bytes:
        return bytes(self._files[name])

    def size(self, name: str) -> int:
        return len(self._files[name])

    def read_at(self, name: str, offset: int, size: int) -> bytes:
        return bytes(self._files[name][offset : offset + size])

    def open_append(self, name: str) -> _Growing:
        return _Growing(self._files.setdefault(name, bytearray()))

    def open_draft(self) -> _Draft:
        return _Draft(self._files)

    def remove(self, name: str) -> None:
        self._files.pop(name, None)

    def drop_cached(self, name: str) -> None:
        """Do nothing: there is no disk behind the memory."""

    def path(self, name: str) -> str:
        return f"{self._path / name} (in memory)"

    def close(self) -> None:
        self._files.clear()


class _WithoutThread(LogThread):
    """Does each job on the event loop. Memory never blocks, and a thread would only cost time."""

    def run(self, work: Callable[[], object], done: Done) -> None:
        try:
            work()
        except Exception as error:  # noqa: BLE001 - The job's callback gets it.
            self._loop.call_soon(done, error)
        else:
            self._loop.call_soon(done, None)


class _Growing:
    def __init__(self, content: bytearray) -> None:
        self._content = content

    def append(self, content: bytes) -> None:
        self._content += content

    def close(self) -> None:
        """Do nothing: there is no file to close."""


class _Draft:
    def __init__(self, files: dict[str, bytearray]) -> None:
        self._files = files
        self._content = bytearray()

    def add(self, content: bytes) -> None:
        self._content += content

    def commit(self, name: str) -> None:
        self._files[name] = self._content

    def discard(self) -> None:
        """Do nothing: there is no file to delete."""
