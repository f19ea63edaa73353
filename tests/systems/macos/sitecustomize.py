"""Imitates macOS in each Python that has this folder on its path.

The calls that only Linux has are gone. Quorate sees the platform `darwin`, and no /proc. Libraries
still see Linux, because their code for macOS cannot run here.
"""

import errno
import fcntl
import os
import select
import signal
import socket
import sys
import time
from types import ModuleType

ONLY_LINUX = {
    os: "fdatasync pidfd_open sched_getaffinity sched_setaffinity posix_fallocate posix_fadvise"
    " memfd_create eventfd splice getrandom pipe2 O_DIRECT O_TMPFILE",
    select: "epoll",
    signal: "pidfd_send_signal sigtimedwait sigwaitinfo",
    socket: "TCP_USER_TIMEOUT TCP_KEEPIDLE TCP_QUICKACK TCP_CORK",
    time: "CLOCK_BOOTTIME",
}


def is_called_by_quorate():
    frame = sys._getframe(2)
    while frame.f_globals.get("__name__", "").startswith("pathlib"):
        frame = frame.f_back
    return frame.f_globals.get("__name__", "").startswith("quorate.")


class System(ModuleType):
    def __getattribute__(self, name):
        if name == "platform" and is_called_by_quorate():
            return "darwin"
        return super().__getattribute__(name)


def hide_proc(event, arguments):
    if event == "open" and str(arguments[0]).startswith("/proc/") and is_called_by_quorate():
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), arguments[0])


if sys.platform == "linux":
    for module, names in ONLY_LINUX.items():
        for name in names.split():
            vars(module).pop(name, None)
    fcntl.F_FULLFSYNC = 51  # Linux refuses it, as do some file systems on macOS.
    sys.__class__ = System
    sys.addaudithook(hide_proc)
