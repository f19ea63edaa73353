"""What the system knows about another process. Linux has it in /proc, and macOS in `ps`.

It imports no library, because a worker's heartbeat process uses it.
"""

import contextlib
import os
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

# Fields of /proc/PID/stat after the command's name (proc(5)).
_STATE, _PARENT, _STARTED, _PAGES = 0, 1, 19, 21
_PS = ("/bin/ps", "-o", "state=", "-o", "rss=", "-o", "lstart=", "-p")
_PS_ALL = ("/bin/ps", "-A", "-o", "pid=", "-o", "ppid=")


class Status(NamedTuple):
    """A process at one moment."""

    state: str  # A letter, as in ps(1).
    started: int  # Distinguishes it from other processes that had its id. The unit varies.
    resident_bytes: int

    @property
    def has_ended(self) -> bool:
        """Whether only its exit status is left."""
        return self.state in {"Z", "X"}


def is_suspended(pid: int) -> bool:
    """Whether a signal or a debugger has stopped the process."""
    status = status_of(pid)
    return status is not None and status.state in {"T", "t"}


def has_parent(pid: int) -> bool:
    """Whether the parent of this process, which had this id, still runs."""
    if sys.platform == "win32":  # There, an orphan keeps its parent's id.
        is_running = not windows.has_ended(pid)
    else:
        is_running = os.getppid() == pid
    return is_running


def resident_bytes(pid: int) -> int:
    """The process's resident memory, or 0 if it has ended."""
    status = status_of(pid)
    return 0 if status is None else status.resident_bytes


def status_of(pid: int) -> Status | None:
    """Return None if there is no such process, or the system does not show it."""
    try:
        return _read(pid)
    except OSError:
        return None


def children_by_parent(is_wanted: Callable[[int], bool] = bool) -> dict[int, list[int]]:
    """Map process ids to the ids of their wanted children, as far as the system shows them.

    By default, all are wanted but process 0, which is the kernel on macOS.
    """
    children: dict[int, list[int]] = {}
    with contextlib.suppress(OSError):
        for pid, parent in _parents(is_wanted):
            children.setdefault(parent, []).append(pid)
    return children


if sys.platform == "linux":

    def _fields(pid: int) -> list[bytes]:
        # The command's name is in parentheses, and may itself contain spaces and parentheses.
        return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()

    def _parents(is_wanted: Callable[[int], bool]) -> Iterator[tuple[int, int]]:
        pids = map(int, filter(str.isdecimal, os.listdir("/proc")))  # noqa: PTH208 - Paths are slow.
        for pid in filter(is_wanted, pids):
            with contextlib.suppress(OSError, IndexError):  # It has ended meanwhile.
                yield pid, int(_fields(pid)[_PARENT])

    def _read(pid: int) -> Status | None:
        fields = _fields(pid)
        size = int(fields[_PAGES]) * os.sysconf("SC_PAGE_SIZE")
        return Status(fields[_STATE].decode(), int(fields[_STARTED]), size)

elif sys.platform == "win32":
    from quorate.base.system import windows

    def _parents(_is_wanted: Callable[[int], bool]) -> Iterator[tuple[int, int]]:
        """Nothing needs them here, because jobs keep track of descendants (`children.py`)."""
        return iter(())

    def _read(pid: int) -> Status | None:
        is_running, started, size = windows.process_status(pid)
        return Status("R" if is_running else "Z", started, size)

else:
    import subprocess
    import zlib

    def _parents(is_wanted: Callable[[int], bool]) -> Iterator[tuple[int, int]]:
        listed = subprocess.run(_PS_ALL, capture_output=True, check=False)  # noqa: S603 - A fixed command.
        for line in listed.stdout.splitlines():
            pid, parent = map(int, line.split())
            if is_wanted(pid):
                yield pid, parent

    def _read(pid: int) -> Status | None:
        listed = subprocess.run(  # noqa: S603 - A fixed command.
            (*_PS, str(pid)), env={"LC_ALL": "C", "TZ": "UTC"}, capture_output=True, check=False
        )
        if not listed.stdout.strip():
            return None
        state, kibibytes, *date = listed.stdout.split()
        started = zlib.crc32(b" ".join(date))  # It is only compared, so it need not be parsed.
        return Status(state[:1].decode(), started, resident_bytes=int(kibibytes) << 10)
