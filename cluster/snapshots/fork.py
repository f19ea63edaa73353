"""Runs work in a forked child process, which sees a copy of the memory while the parent continues.

The child closes all inherited descriptors first, so that no port and no lock stays open after the
parent was killed. The child ends when the parent dies.
"""

from __future__ import annotations

import asyncio
import gc
import mmap
import os
import signal
import time
import traceback
import warnings
from collections.abc import Callable

from quorate.cluster.errors import StorageError
from quorate.cluster.system.limits import descriptors_max
from quorate.cluster.system.processes import end_with_parent

PACED_SHARE = 0.25  # The fraction of one CPU core that a throttled child process may use.
UNPACED_SECONDS = 0.25  # A child may use this much CPU time before throttling begins.
_NICENESS = 10
_STANDARD_ERROR = 2
_FIRST_OWN_DESCRIPTOR = 3  # 0, 1 and 2 are standard input, output and error.
_POLL_SECONDS = 0.02
_OS_ERROR = 100  # The child's exit status after an OSError is this number plus its `errno`.


class Pace:
    """Throttles a child process until the parent needs the result.

    Giving the child a low scheduling priority is not enough, because priorities do not apply
    between processes in different sessions or containers. The child also competes for CPU caches
    and the disk. And every memory page that it reads is copied, because Python writes reference
    counts to the page.
    """

    def __init__(self) -> None:
        self._parent = os.getpid()
        self._started = time.monotonic()
        self._is_urgent = mmap.mmap(-1, 1)  # Parent and child share this byte.

    def hurry(self) -> None:
        """In the parent: let the child continue at full speed."""
        self._is_urgent[0] = 1

    def pause(self) -> None:
        """Sleep while the child process is over its CPU budget. Does nothing in the parent."""
        while self.is_ahead(time.process_time()):
            time.sleep(_POLL_SECONDS)

    def is_ahead(self, cpu_seconds: float) -> bool:
        """Whether this process must pause after it has used *cpu_seconds*."""
        if self._is_urgent[0] or os.getpid() == self._parent:
            return False
        return cpu_seconds > UNPACED_SECONDS + (time.monotonic() - self._started) * PACED_SHARE


async def run(work: Callable[[], None], *, what: str) -> None:
    """Run *work* in a child process and wait for it to exit. If cancelled, kill the child.

    Raises:
        StorageError: the child failed; the message names *what* it was writing.
    """
    parent = os.getpid()
    with warnings.catch_warnings():
        # Python warns about forks with threads. This fork is safe, because the child uses no lock
        # that another thread may hold.
        warnings.simplefilter("ignore", DeprecationWarning)
        try:
            child = os.fork()
        except OSError as error:
            raise StorageError(f"cannot write {what}: {error.strerror}") from error
    if child == 0:
        _run_in_child(work, parent)
    try:
        status = await _ended(child)
    except BaseException:
        _kill(child)
        raise
    if status != 0:
        reason = f"the child process exited with status {status}"
        if status > _OS_ERROR:
            reason = os.strerror(status - _OS_ERROR)
        raise StorageError(f"cannot write {what}: {reason}")


async def _ended(child: int) -> int:
    """Wait for the child and return its exit status."""
    while (status := _status(child)) is None:  # noqa: ASYNC110 - macOS has no pidfd to wait for.
        await asyncio.sleep(_POLL_SECONDS)
    return status


def _status(child: int) -> int | None:
    """Return the child's exit status, or None while it runs."""
    ended, status = os.waitpid(child, os.WNOHANG)
    return os.waitstatus_to_exitcode(status) if ended else None


def _kill(child: int) -> None:
    os.kill(child, signal.SIGKILL)
    os.waitpid(child, 0)


def _run_in_child(work: Callable[[], None], parent: int) -> None:
    status = 1
    try:
        end_with_parent(parent)
        os.closerange(_FIRST_OWN_DESCRIPTOR, descriptors_max())
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, signal.SIG_DFL)
        os.nice(_NICENESS)
        gc.disable()
        work()
        status = 0
    except OSError as error:
        status = _OS_ERROR + (error.errno or 0)
    except Exception as error:  # noqa: BLE001 - The status cannot carry it.
        text = "".join([*traceback.format_tb(error.__traceback__), ascii(error), "\n"])
        # Not through `logging`, whose stream another thread may have locked before the fork.
        os.write(_STANDARD_ERROR, text.encode(errors="backslashreplace"))
    finally:
        os._exit(status)
