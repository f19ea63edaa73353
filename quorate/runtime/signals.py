"""SIGTERM, SIGINT and SIGHUP, which ask a process to stop.

Forked child processes, such as those of `multiprocessing`, get the default handlers instead.
"""

from __future__ import annotations

import asyncio
import os
import select
import signal
import threading
from collections.abc import Callable
from functools import cache
from types import FrameType

from quorate.cluster.system.support import IS_POSIX

STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)


def stop_signals() -> tuple[asyncio.Event, asyncio.Event]:
    """Return two events: one for the first SIGTERM or SIGINT, and one for any later signal.

    The signals only set these events and never end the process, so the process can always clean up.
    """
    asked, asked_again = asyncio.Event(), asyncio.Event()

    def ask() -> None:
        (asked_again if asked.is_set() else asked).set()

    _handle(ask, asked)
    return asked, asked_again


def stop_signal(on_first: Callable[[], None] = lambda: None) -> asyncio.Event:
    """Return an event that SIGTERM or SIGINT sets. A second signal ends the process at once.

    *on_first* may install other handlers for the second signal.
    """
    loop = asyncio.get_running_loop()
    asked = asyncio.Event()

    def ask() -> None:
        asked.set()
        for number in STOP_SIGNALS:
            loop.remove_signal_handler(number)
            signal.signal(number, signal.SIG_DFL)
        on_first()

    _handle(ask, asked)
    return asked


def restart_signal() -> asyncio.Event:
    """Return an event that each SIGUSR1 sets. The caller clears it."""
    asked = asyncio.Event()
    if threading.current_thread() is threading.main_thread():
        asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, asked.set)
    return asked


def ignore_sigterm() -> None:
    """Ignore SIGTERM in this process, but not in those that it starts."""

    def ignore(_number: int, _frame: FrameType | None) -> None:
        """Do nothing. Unlike SIG_IGN, a handler is not inherited by programs that we start."""

    signal.signal(signal.SIGTERM, ignore)
    keep_from_forks()


def _handle(ask: Callable[[], None], asked: asyncio.Event) -> None:
    if not IS_POSIX:
        return  # There, Ctrl-C raises KeyboardInterrupt, and the other signals do not exist.
    if threading.current_thread() is not threading.main_thread():
        return  # Only the main thread receives signals.
    loop = asyncio.get_running_loop()
    for number in STOP_SIGNALS:
        loop.add_signal_handler(number, ask)

    def hang_up() -> None:
        leave_terminal()
        # The kernel and the shell may both send SIGHUP. Treat that as a single request to stop.
        if not asked.is_set():
            ask()

    # If `nohup` has set SIGHUP to be ignored, leave it ignored.
    if signal.getsignal(signal.SIGHUP) is signal.SIG_DFL:
        loop.add_signal_handler(signal.SIGHUP, hang_up)
    keep_from_forks()


def leave_terminal() -> None:
    """Discard further output if the terminal was closed.

    Otherwise `print` would fail in task handlers.
    """
    for output in (1, 2):
        state = select.poll()
        state.register(output, 0)
        if any(event & select.POLLHUP for _, event in state.poll(0)):
            nowhere = os.open(os.devnull, os.O_WRONLY)
            os.dup2(nowhere, output)
            os.close(nowhere)


_ours: dict[signal.Signals, object] = {}  # Signal handlers that a forked child must reset.
# The mask is saved per thread, because each thread has its own and several threads may fork at
# once.
_masks = threading.local()


def keep_from_forks() -> None:
    """Make sure that forked processes do not inherit the current handlers of the stop signals.

    Otherwise the child would ignore SIGTERM. The signal could even stop the parent, because both
    processes share the descriptor that wakes the event loop.
    """
    handlers = {number: signal.getsignal(number) for number in (*STOP_SIGNALS, signal.SIGHUP)}
    _ours.update((one, each) for one, each in handlers.items() if each is not signal.SIG_IGN)
    _register_at_fork()


@cache
def _register_at_fork() -> None:
    os.register_at_fork(before=_block, after_in_parent=_unblock, after_in_child=_reset)


def _block() -> None:
    """Block signals before a fork, so that the child gets none until it has reset its handlers."""
    _masks.before = signal.pthread_sigmask(signal.SIG_BLOCK, (*STOP_SIGNALS, signal.SIGHUP))


def _unblock() -> None:
    signal.pthread_sigmask(signal.SIG_SETMASK, _masks.before)


def _reset() -> None:
    signal.set_wakeup_fd(-1)
    for number, default in (
        (signal.SIGTERM, signal.SIG_DFL),
        (signal.SIGINT, signal.default_int_handler),
        (signal.SIGHUP, signal.SIG_DFL),
    ):
        if number in _ours and signal.getsignal(number) == _ours[number]:
            signal.signal(number, default)
    _unblock()
