"""The signals that a process handles. SIGTERM, SIGINT and SIGHUP ask it to stop.

Only SIGINT cuts a stop short, because wrappers and service managers repeat the other signals.
"""

from __future__ import annotations

import asyncio
import atexit
import signal
import threading
from collections.abc import Callable
from functools import partial
from types import FrameType

from quorate.base.system import signals
from quorate.base.system.signals import STOP_SIGNALS, keep_from_forks, leave_terminal

# One Ctrl-C may arrive twice: from the terminal, and up to 0.2 s later from a wrapper such as uv.
SAME_STOP_SECONDS = 0.5


def stop_signals() -> tuple[asyncio.Event, asyncio.Event]:
    """Return two events: one for the first signal to stop, and one for a later Ctrl-C.

    The signals only set these events and never end the process, so the process can always clean up.
    """
    stop_again = asyncio.Event()
    loop = asyncio.get_running_loop()
    return _handle(partial(signals.handle, loop, signal.SIGINT, stop_again.set)), stop_again


def stop_signal(on_restored: Callable[[], None] = lambda: None) -> asyncio.Event:
    """Return an event that a signal to stop sets. A later Ctrl-C ends the process at once.

    *on_restored* may install another handler for that Ctrl-C.
    """

    def restore() -> None:
        signals.restore(asyncio.get_running_loop(), signal.SIGINT)
        on_restored()

    return _handle(restore)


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


def _handle(expect_interrupt: Callable[[], None]) -> asyncio.Event:
    """Treat all signals as one request. *expect_interrupt* may then give SIGINT another handler."""
    stop, loop = asyncio.Event(), asyncio.get_running_loop()
    if threading.current_thread() is not threading.main_thread():
        return stop  # Only the main thread receives signals.

    def on_signal() -> None:
        if not stop.is_set():
            stop.set()
            loop.call_later(SAME_STOP_SECONDS, expect_interrupt)
            # A quick stop may be over, and the loop closed, before the signal's copy arrives.
            atexit.register(signal.signal, signal.SIGTERM, signal.SIG_IGN)

    def hang_up() -> None:
        leave_terminal()
        on_signal()

    for number in STOP_SIGNALS:
        signals.handle(loop, number, on_signal)
    signals.handle_hang_up(loop, hang_up)
    keep_from_forks()
    return stop
