"""Signals and ends processes, on each system."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from functools import partial
from time import sleep  # By name, so that gevent does not replace it later.

from quorate.base.system.process_status import children_by_parent, has_parent

_PR_SET_PDEATHSIG = 1  # prctl(2)
_PARENT_POLL_SECONDS = 0.1

if sys.platform == "linux":
    import ctypes

    _libc = ctypes.CDLL(None, use_errno=True)  # Loading it after a fork could wait for ever.
elif sys.platform == "win32":
    from quorate.base.system import windows


def end_with_parent(parent: int) -> None:
    """End this process at once when *parent* dies, even by SIGKILL, or if it has died already.

    On Linux the kernel does this. Elsewhere a thread does, as soon as it can run.
    """
    if sys.platform == "linux":
        _libc.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
    else:
        threading.Thread(target=_watch, args=(parent,), name="parent", daemon=True).start()
    if not has_parent(parent):
        os._exit(1)


def end_descendants_at_exit() -> None:
    """On Windows, let all later descendants end with this process. See also `descendants.py`."""
    if sys.platform == "win32":
        windows.Job(os.getpid())


def reap(pid: int) -> None:
    """Discard the exit status of a child, if it has ended."""
    if sys.platform != "win32":
        with contextlib.suppress(ChildProcessError):
            os.waitpid(pid, os.WNOHANG)


@contextlib.contextmanager
def signal_sender(pid: int) -> Iterator[Callable[[int], None]]:
    """Yield a function that signals the process. On Linux, it is safe against reuse of the id.

    Raises:
        ProcessLookupError: the process has ended.
    """
    with contextlib.ExitStack() as stack:
        send: Callable[[int], None] = partial(os.kill, pid)
        # Some builds of Python for Linux lack the function too.
        if sys.platform == "linux" and hasattr(os, "pidfd_open"):
            descriptor = os.pidfd_open(pid)
            stack.callback(os.close, descriptor)
            send = partial(signal.pidfd_send_signal, descriptor)
        yield send


def kill_tree(root: int) -> None:
    """Kill parents before their children, so that no script continues with its next command."""
    if sys.platform == "win32":
        command = ("taskkill", "/F", "/T", "/PID", str(root))
        subprocess.run(command, capture_output=True, check=False)  # noqa: S603 - A fixed command.
    else:
        children = children_by_parent()
        left = [root]
        while left:
            pid = left.pop()
            left += children.pop(pid, ())
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.kill(pid, signal.SIGKILL)


def _watch(parent: int) -> None:
    while has_parent(parent):
        sleep(_PARENT_POLL_SECONDS)
    os._exit(1)
