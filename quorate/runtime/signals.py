"""The signals that a process handles. SIGTERM, SIGINT and SIGHUP ask it to stop."""

from __future__ import annotations

import asyncio
import signal
import threading
from collections.abc import Callable
from functools import partial
from types import FrameType

from quorate.cluster.system import signals
from quorate.cluster.system.signals import STOP_SIGNALS, keep_from_forks, leave_terminal


def stop_signals() -> tuple[asyncio.Event, asyncio.Event]:
    """Return two events: one for the first SIGTERM or SIGINT, and one for any later signal.

    The signals only set these events and never end the process, so the process can always clean up.
    """
    stop, stop_again = asyncio.Event(), asyncio.Event()

    def on_signal() -> None:
        (stop_again if stop.is_set() else stop).set()

    _handle(on_signal, stop)
    return stop, stop_again


def stop_signal(on_first: Callable[[], None] = lambda: None) -> asyncio.Event:
    """Return an event that SIGTERM or SIGINT sets. A second signal ends the process at once.

    *on_first* may install other handlers for the second signal.
    """
    loop = asyncio.get_running_loop()
    stop = asyncio.Event()

    def on_signal() -> None:
        stop.set()
        for number in STOP_SIGNALS:
            signals.restore(loop, number)
        on_first()

    _handle(on_signal, stop)
    return stop


def restart_signal() -> asyncio.Event:
    """Return an event that each `signals.user_request` sets. The caller clears it."""
    restart = asyncio.Event()
    if threading.current_thread() is threading.main_thread():
        signals.handle_user_request(asyncio.get_running_loop(), restart.set)
    return restart


def forward_user_signals(send: Callable[[int], None]) -> None:
    """Pass SIGUSR1 and SIGUSR2 to *send*, for the child processes that run the user's code."""
    if threading.current_thread() is threading.main_thread():
        for number in signals.USER_SIGNALS:
            signals.handle(asyncio.get_running_loop(), number, partial(send, number))


def ignore_sigterm() -> None:
    """Ignore SIGTERM in this process, but not in those that it starts."""

    def ignore(_number: int, _frame: FrameType | None) -> None:
        """Do nothing. Unlike SIG_IGN, a handler is not inherited by programs that we start."""

    signal.signal(signal.SIGTERM, ignore)
    keep_from_forks()


def _handle(on_signal: Callable[[], None], stop: asyncio.Event) -> None:
    if threading.current_thread() is not threading.main_thread():
        return  # Only the main thread receives signals.
    loop = asyncio.get_running_loop()
    for number in STOP_SIGNALS:
        signals.handle(loop, number, on_signal)

    def hang_up() -> None:
        leave_terminal()
        # The kernel and the shell may both send SIGHUP. Treat that as a single request to stop.
        if not stop.is_set():
            on_signal()

    signals.handle_hang_up(loop, hang_up)
    keep_from_forks()
