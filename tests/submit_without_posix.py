"""A program that submits tasks, after it has removed from Python what Windows lacks.

Usage: submit_without_posix.py URL. It prints the results. The libraries are imported first, because
they would choose their code for Windows, which cannot run here. So would some modules of `system/`,
which `tests/systems/test_windows.py` runs in Wine.
"""

import asyncio
import importlib
import os
import select
import signal
import socket
import sys
import time
from datetime import date

LIBRARIES = (
    "aiohttp", "msgpack", "msgspec", "multiprocessing", "pydantic.type_adapter", "ssl",
    "subprocess", "tempfile", "uuid", "zoneinfo", "sentry_sdk", "sqlalchemy.orm",
    "sqlalchemy.ext.asyncio", "opentelemetry.sdk.trace", "quorate.base.system.files",
    "quorate.base.system.signals", "quorate.base.system.outputs",
)  # fmt: skip
MODULES = ("fcntl", "grp", "pwd", "resource", "syslog", "termios", "tty", "pty", "uvloop")
NAMES = {
    os: "fork register_at_fork getuid geteuid getpgid killpg setsid nice sysconf uname fdatasync"
    " posix_fadvise memfd_create sched_getaffinity getloadavg pipe2 WNOHANG O_CLOEXEC O_DIRECTORY"
    " O_NONBLOCK O_NOCTTY",
    signal: "SIGHUP SIGKILL SIGUSR1 SIGUSR2 SIGSTOP SIGCONT SIGCHLD SIGPIPE SIGQUIT SIGALRM alarm"
    " pthread_sigmask",
    time: "clock_gettime clock_gettime_ns CLOCK_MONOTONIC CLOCK_BOOTTIME tzset",
    select: "poll epoll",
    socket: "MSG_DONTWAIT SO_REUSEPORT",
}


def remove_posix():
    for library in LIBRARIES:
        importlib.import_module(library)
    sys.modules.update(dict.fromkeys(MODULES))
    for module, names in NAMES.items():
        for name in names.split():
            vars(module).pop(name, None)
    sys.platform = "win32"


def main(url):
    remove_posix()
    quorate = importlib.import_module("quorate")
    for name in set(dir(quorate)) - {"Worker", "WorkerSettings"}:
        getattr(quorate, name)
    for module in ("sqlalchemy", "sentry", "tracing.export"):
        importlib.import_module(f"quorate.{module}")

    @quorate.schedule("@daily", arguments={"day": date.min})
    @quorate.task("echo")
    def echo(day: date) -> date: ...

    quorate.configure(url)
    handle = echo.submit(date(2030, 1, 31))
    with asyncio.Runner(loop_factory=asyncio.SelectorEventLoop) as runner:
        later = runner.run(echo.asubmit(date(2030, 2, 1)))
    results = (
        handle.result(timeout=60),
        quorate.BlockingClient().handle(later.id).result(timeout=60),
    )
    sys.stdout.write(repr(results))


if __name__ == "__main__":
    main(sys.argv[1])
