"""Runs work in a forked child process, which sees a copy of the memory while the parent continues.

The child closes all inherited descriptors first, so that no port and no lock stays open after the
parent was killed. The child ends when the parent dies.
"""

from __future__ import annotations

import asyncio
import gc
import os
import signal
import sys
import traceback
import warnings
from collections.abc import Callable

from quorate.base.errors import StorageError
from quorate.base.system import limits
from quorate.base.system.processes import end_with_parent

_NICENESS = 10  # With SCHED_IDLE, a busy host might never finish a snapshot.
_STANDARD_ERROR = 2
_FIRST_DESCRIPTOR_TO_CLOSE = 3  # 0, 1 and 2 are standard input, output and error.
_POLL_SECONDS = 0.02
_OS_ERROR = 100  # The child's exit status after an OSError is this number plus its `errno`.

if sys.platform != "win32":

    async def run(work: Callable[[], None], *, what: str) -> None:
        """Run *work* in a child process and wait for it to exit. If cancelled, kill the child.

        Raises:
            StorageError: the child failed; the message names *what* it was writing.
        """
        parent = os.getpid()
        with warnings.catch_warnings():
            # Python warns about forks with threads. This fork is safe, because the child uses no
            # lock that another thread may hold.
            warnings.simplefilter("ignore", DeprecationWarning)
            try:
                child = os.fork()
            except OSError as error:
                raise StorageError(f"cannot write {what}: {error.strerror}") from error
        if child == 0:
            _run_in_child(work, parent)
        try:
            status = await _wait_for_exit(child)
        except BaseException:
            _kill(child)
            raise
        if status != 0:
            reason = f"the child process exited with status {status}"
            if status > _OS_ERROR:
                reason = os.strerror(status - _OS_ERROR)
            raise StorageError(f"cannot write {what}: {reason}")

    async def _wait_for_exit(child: int) -> int:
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
            os.closerange(_FIRST_DESCRIPTOR_TO_CLOSE, limits.descriptors_max())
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

else:

    async def run(work: Callable[[], None], *, what: str) -> None:
        """Windows cannot fork. The memory must not change, so the event loop waits for *work*."""
        try:
            work()
        except OSError as error:
            raise StorageError(f"cannot write {what}: {error.strerror}") from error
