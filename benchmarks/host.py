"""What the benchmarks need from a Linux host: ports, a directory, and processor and disk times."""

from __future__ import annotations

import atexit
import itertools
import os
import tempfile
import time
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager, suppress
from pathlib import Path
from statistics import median

from quorate.node.local.ports import reserved_ports

DATA = Path(__file__).resolve().parents[1] / "data"  # Git ignores this directory.
APPEND_BYTES = 200  # The size of a small command in the log.
_FIRST_PORT = 10_000

_reservations = ExitStack()
atexit.register(_reservations.close)


def free_ports(count: int) -> list[int]:
    """Return *count* free ports that no other benchmark gets while this process runs.

    The ports are below the range that the kernel assigns to other sockets.
    """
    return list(itertools.islice(reserved_ports(_FIRST_PORT, _reservations), count))


@asynccontextmanager
async def scratch_directory() -> AsyncIterator[Path]:
    """A temporary directory on the repository's disk, because /tmp may be a RAM disk."""
    DATA.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="benchmark-", dir=DATA) as directory:
        yield Path(directory)


def fdatasync_p50_ms(directory: Path, appends: int) -> float:
    """The disk's own latency: the median time to append 200 bytes and sync them."""
    waits = []
    with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
        for _ in range(appends):
            start = time.perf_counter()
            file.write(bytes(APPEND_BYTES))
            os.fdatasync(file.fileno())
            waits.append(time.perf_counter() - start)
    return median(waits) * 1e3


def cpu_seconds_of(pid: int) -> float:
    """Processor time of all threads of a process so far."""
    return time.clock_gettime(~pid << 3 | 2)  # What clock_getcpuclockid(3) returns on Linux.


def has_children(pid: int) -> bool:
    """Whether a process has child processes. A node has a child while it writes a snapshot."""
    return bool(children_of(pid))


def children_of(pid: int) -> list[int]:
    """The ids of the child processes of a process."""
    children = []
    for file in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):  # The process may have exited since /proc was listed.
            if int(file.read_text().rpartition(")")[2].split()[1]) == pid:
                children.append(int(file.parent.name))
    return children
