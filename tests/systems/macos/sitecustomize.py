"""Imitates macOS in each Python that has this folder on its path.

The calls and the files that only Linux has are gone, for all code. Quorate and its tests see the
platform `darwin`. Libraries still see Linux, because their code for macOS cannot run here.
"""

import errno
import fcntl
import mmap
import os
import re
import resource
import select
import selectors
import signal
import socket
import sys
import time
from types import ModuleType

# Patterns for the names that typeshed declares for Linux and not for macOS, without exotic ones.
ONLY_LINUX = {
    os: "fdatasync pidfd_open P_PIDFD sched_[gs]et(affinity|param|scheduler) SCHED_(BATCH|IDLE)"
    " posix_fallocate posix_fadvise POSIX_FADV_.* memfd_create MFD_.* eventfd.* timerfd_.* splice"
    " copy_file_range getrandom pipe2 [gs]etres[ug]id .*xattr setns unshare CLONE_.*"
    " O_(DIRECT|TMPFILE|PATH|NOATIME)" + (" waitid" if sys.version_info < (3, 13) else ""),
    select: "epoll EPOLL.* POLLRDHUP",
    signal: "pidfd_send_signal sigtimedwait sigwaitinfo SIG(CLD|POLL|PWR|RTMIN|RTMAX|STKFLT)",
    socket: "TCP_(USER_TIMEOUT|KEEPIDLE|QUICKACK|CORK|INFO|CONGESTION|DEFER_ACCEPT|SYNCNT)"
    " SO_(PEERCRED|PASSCRED|DOMAIN|PROTOCOL|BINDTODEVICE|MARK|PRIORITY) SOCK_(CLOEXEC|NONBLOCK)"
    " MSG_(MORE|CMSG_CLOEXEC) AF_(NETLINK|PACKET)",
    time: "CLOCK_(BOOTTIME|TAI) pthread_getcpuclockid",
    resource: "prlimit RUSAGE_THREAD RLIMIT_(MSGQUEUE|NICE|RTPRIO|RTTIME|SIGPENDING)",
    fcntl: "F_[GS]ETPIPE_SZ F_.*SEAL.* FICLONE.*",
    mmap: "MAP_(POPULATE|STACK) MADV_(DONTFORK|DONTDUMP|HUGEPAGE|NOHUGEPAGE|REMOVE)",
}
MISSING_PATH = re.compile(r"/(proc|sys|dev/shm|dev/full|bin/true|bin/false)(/|$)")
EVENTS_WITH_PATH = {"open", "os.listdir", "os.scandir", "subprocess.Popen", "os.exec"}
CALLS_WITHOUT_EVENT = ("stat", "lstat", "readlink")
# `multiprocessing` then starts its processes without a fork.
SEES_MACOS = ("quorate.", "tests.", "multiprocessing.context")
SOCKET_PATH_BYTES_MAX = 103
SOCKET_BUFFER_BYTES = 4096  # Linux doubles it.


class System(ModuleType):
    def __getattribute__(self, name):
        if name == "platform" and sys._getframe(1).f_globals.get("__name__", "").startswith(
            SEES_MACOS
        ):
            return "darwin"
        return super().__getattribute__(name)


def fail(number, *path):
    raise OSError(number, os.strerror(number), *path)


def check_path(path):
    if isinstance(path, str | bytes | os.PathLike) and MISSING_PATH.match(os.fsdecode(path)):
        fail(errno.ENOENT, path)


def check_kind(family, kind):
    if (family, kind) == (socket.AF_UNIX, socket.SOCK_SEQPACKET):
        fail(errno.EPROTONOSUPPORT)


def check_address(family, address):
    if family == socket.AF_UNIX:
        path = os.fsencode(address)
        if path.startswith(b"\0"):  # Only Linux has addresses without a file.
            fail(errno.ENOENT)
        if len(path) > SOCKET_PATH_BYTES_MAX:
            raise OSError("AF_UNIX path too long")
    elif family == socket.AF_INET and address[0].startswith("127.") and address[0] != "127.0.0.1":
        fail(errno.EADDRNOTAVAIL)


def audit(event, arguments):
    if event in EVENTS_WITH_PATH:
        check_path(arguments[0])
    elif event == "socket.bind":
        check_address(arguments[0].family, arguments[1])
    elif event == "socket.__new__":
        check_kind(*arguments[1:3])


def socketpair(family=socket.AF_UNIX, type=socket.SOCK_STREAM, *, make=socket.socketpair):  # noqa: A002
    """A pair with the small buffers of macOS."""
    check_kind(family, type)
    pair = make(family, type)
    for each in pair:
        each.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SOCKET_BUFFER_BYTES)
    return pair


class Checked:
    """A function of `os` that misses the same files. Like the original, it is never a method."""

    def __init__(self, function):
        self._function = function
        for group in (os.supports_fd, os.supports_dir_fd, os.supports_follow_symlinks):
            if function in group:
                group.add(self)

    def __call__(self, path, **options):
        check_path(path)
        return self._function(path, **options)


if sys.platform == "linux":
    for module, patterns in ONLY_LINUX.items():
        for name in list(filter(re.compile(patterns.replace(" ", "|")).fullmatch, vars(module))):
            delattr(module, name)
    for name in CALLS_WITHOUT_EVENT:
        setattr(os, name, Checked(getattr(os, name)))
    selectors.DefaultSelector = selectors.PollSelector  # It has chosen epoll already.
    socket.socketpair = socketpair
    fcntl.F_FULLFSYNC = 51  # Linux refuses it, as do some file systems on macOS.
    sys.__class__ = System
    sys.addaudithook(audit)
