"""A network namespace without a route out, for tests that listen beyond the loopback address."""

import contextlib
import ctypes
import os
import shutil
import subprocess
from pathlib import Path

_CLONE_NEWNET = 0x40000000  # linux/sched.h


def why_no_network():
    """Why `own_network` cannot work here; empty if it can."""
    if not (shutil.which("ip") and shutil.which("unshare")):
        return "ip and unshare are not installed"
    tried = subprocess.run(
        ["unshare", "--net", "true"], capture_output=True, text=True, check=False
    )
    return tried.stderr if tried.returncode else ""


@contextlib.contextmanager
def own_network(commands):
    """Move this thread, and the threads and processes that it starts, to a new network.

    *commands* are lines for `ip -batch`.
    """
    libc = ctypes.CDLL(None, use_errno=True)
    with Path("/proc/thread-self/ns/net").open("rb") as former:
        assert libc.unshare(_CLONE_NEWNET) == 0, os.strerror(ctypes.get_errno())
        try:
            batch = f"link set lo up\n{commands}\n"
            subprocess.run(["ip", "-batch", "-"], input=batch, text=True, check=True)
            yield
        finally:
            assert libc.setns(former.fileno(), _CLONE_NEWNET) == 0, os.strerror(ctypes.get_errno())
