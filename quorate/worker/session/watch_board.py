"""The *board*: shared memory in which a worker command publishes its state for `watchdog.py`.

The heartbeat process imports it, so it needs only the standard library and `quorate/base/system`.
"""

from __future__ import annotations

import contextlib
import mmap
import os
import struct
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from quorate.base.system.clocks import monotonic_seconds

TICK_SECONDS = 0.5
_ROWS_MAX = 2_048  # Django's command may run two workers, each with up to 1,000 slots.
_TICK = struct.Struct("Q")
_PROCESS = struct.Struct("Q")
_RUN = struct.Struct("Qdd232p")  # The fields of `TimedRun`.
_PROGRAMS_AT = _TICK.size + _ROWS_MAX * _PROCESS.size
_RUNS_AT = _PROGRAMS_AT + _ROWS_MAX * _PROCESS.size
BOARD_BYTES = _RUNS_AT + _ROWS_MAX * _RUN.size


class Watch(NamedTuple):
    """The settings of a watchdog."""

    descriptor: int  # The file of the board.
    name: str  # The worker's name in the log.
    logs_json: bool
    kills_when_frozen: bool
    liveness_file: str | None
    spared: list[int]  # The descendants that are older than the command.


class TimedRun(NamedTuple):
    """A run that has a timeout."""

    token: int
    deadline: float  # By `monotonic_seconds`. The steps of a workflow may have moved it since.
    timeout_seconds: float
    description: bytes


class Rows:
    """A table in shared memory. Each row begins with its key, which is never 0."""

    def __init__(self, memory: mmap.mmap, offset: int, row: struct.Struct) -> None:
        self._memory = memoryview(memory)[offset : offset + _ROWS_MAX * row.size]
        self._row = row
        self._offsets: dict[int, int] = {}
        self._free = list(range(0, len(self._memory), row.size))

    def __iter__(self) -> Iterator[tuple[Any, ...]]:
        return (row for row in self._row.iter_unpack(self._memory) if row[0])

    def add(self, key: int, *values: object) -> None:
        """Add a row, unless the table is full."""
        with contextlib.suppress(IndexError):
            offset = self._offsets[key] = self._free.pop()
            self._row.pack_into(self._memory, offset, key, *values)

    def discard(self, key: int) -> None:
        """Remove a row if it is there."""
        offset = self._offsets.pop(key, None)
        if offset is not None:
            self._memory[offset : offset + self._row.size] = bytes(self._row.size)
            self._free.append(offset)


class WatchBoard:
    """The worker's process writes it, and its heartbeat processes read it."""

    def __init__(self, watch: Watch) -> None:
        self.watch = watch
        self._memory = mmap.mmap(watch.descriptor, BOARD_BYTES)
        self.handler_processes = Rows(self._memory, _TICK.size, _PROCESS)
        # Those of `--exec`. Unlike a handler's process, they do not end with their worker.
        self.programs = Rows(self._memory, _PROGRAMS_AT, _PROCESS)
        self.timed_runs = Rows(self._memory, _RUNS_AT, _RUN)

    @property
    def ticks(self) -> int:
        """A number that grows while the event loop responds."""
        return int(_TICK.unpack_from(self._memory)[0])

    @property
    def has_second_signal(self) -> bool:
        """Whether the worker must end at once. It says so by appending to the file."""
        return self._memory.size() > BOARD_BYTES

    def tick(self) -> None:
        """The event loop calls this at intervals of `TICK_SECONDS`."""
        _TICK.pack_into(self._memory, 0, self.ticks + 1)

    def add_run(self, lease: Mapping[str, Any]) -> None:
        """Show a run that has a timeout, and starts now."""
        timeout = lease["timeout"]
        description = f"task {lease['id']} of type {lease['type']}".encode("unicode_escape")
        self.timed_runs.add(
            lease["lease_token"], monotonic_seconds() + timeout, timeout, description
        )

    def roots(self, worker_pid: int) -> list[int]:
        """The processes in which handlers run."""
        return [worker_pid, *(pid for (pid,) in (*self.handler_processes, *self.programs))]


# None unless this is the process of a worker command. A `Worker` in another program does not own
# its process, so it must not kill that process or its descendants.
current: WatchBoard | None = None


def open_board(watch: Watch) -> WatchBoard:
    """Make an empty file the board of this process."""
    global current
    os.truncate(watch.descriptor, BOARD_BYTES)
    os.lseek(watch.descriptor, 0, os.SEEK_END)
    current = WatchBoard(watch)
    return current
