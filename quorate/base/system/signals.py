"""Sends and receives signals, on each system.

Forked child processes, such as those of `multiprocessing`, get the default handlers.

Windows has only Ctrl-C, which Python calls SIGINT. Between Quorate's own processes, a named event
stands for SIGTERM. A process that a signal ends gets its negative number as the exit status.
"""

from __future__ import annotations

import contextlib
import errno
import os
import signal
import sys
import threading
from collections.abc import Callable
from functools import cache
from typing import TYPE_CHECKING

if TYPE_CHECKING:  # A worker's heartbeat process imports this module, and must stay small.
    from asyncio import AbstractEventLoop

STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)
SIGKILL = 9
STATUS_CONTROL_C_EXIT = 0xC000013A  # The exit status after Ctrl-C on Windows.

Callback = Callable[[], object]


def name_of(number: int) -> str:
    """A signal's name, such as SIGTERM."""
    names = {SIGKILL: "SIGKILL"} | {member.value: member.name for member in signal.Signals}
    return names.get(number, f"signal {number}")


if sys.platform != "win32":
    import faulthandler

    USER_SIGNALS = (signal.SIGUSR1, signal.SIGUSR2)
    ENDING_SIGNALS = (*STOP_SIGNALS, signal.SIGHUP)
    _parent_handlers: dict[signal.Signals, object] = {}  # A forked child must reset these.
    _masks = threading.local()  # Each thread has its own mask, and several may fork at once.

    def send(pid: int, number: int) -> None:
        """Signal a process, unless it has ended or belongs to another user."""
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.kill(pid, number)

    def suspend(pid: int) -> None:
        """Freeze a process until `resume`."""
        send(pid, signal.SIGSTOP)

    def resume(pid: int) -> None:
        """Let a process continue if it is frozen."""
        send(pid, signal.SIGCONT)

    def handle(loop: AbstractEventLoop, number: int, callback: Callback) -> None:
        """Call *callback* at each such signal, until the main thread's *loop* is closed."""
        loop.add_signal_handler(number, callback)

    def restore(loop: AbstractEventLoop, number: int) -> None:
        """Let the signal end this process at once."""
        loop.remove_signal_handler(number)
        signal.signal(number, signal.SIG_DFL)

    def handle_last(number: int, end: Callable[[int, object], None], descriptor: int) -> None:
        """Let *end* handle a restored signal, after a traceback is written to *descriptor*.

        Writing the traceback does not need the GIL.
        """
        faulthandler.unregister(number)
        signal.signal(number, end)
        faulthandler.register(number, descriptor, all_threads=False, chain=True)

    def handle_hang_up(loop: AbstractEventLoop, callback: Callback) -> None:
        """Call *callback* when the terminal is closed, unless `nohup` has started this process."""
        if signal.getsignal(signal.SIGHUP) is signal.SIG_DFL:
            loop.add_signal_handler(signal.SIGHUP, callback)

    def handle_user_request(loop: AbstractEventLoop, callback: Callback) -> None:
        """Call *callback* at each SIGUSR1, or on Windows whenever the user presses Enter."""
        loop.add_signal_handler(signal.SIGUSR1, callback)

    def user_request() -> str:
        """The instruction that tells the user how to trigger `handle_user_request`."""
        return f"kill -USR1 {os.getpid()}"

    def set_alarm(seconds: float, callback: Callback) -> None:
        """Call *callback* later, even if the main thread waits. It runs on that thread."""
        signal.signal(signal.SIGALRM, lambda _number, _frame: callback())
        signal.setitimer(signal.ITIMER_REAL, seconds)

    def cancel_alarm() -> None:
        """Undo `set_alarm`."""
        signal.setitimer(signal.ITIMER_REAL, 0)

    def leave_terminal() -> None:
        """Discard further output if the terminal was closed, so that `print` does not fail."""
        for output in (1, 2):
            try:
                os.write(output, b"")  # The `poll` of macOS does not work on terminals.
            except OSError as error:
                if error.errno in {errno.EIO, errno.ENXIO, errno.EPIPE}:
                    nowhere = os.open(os.devnull, os.O_WRONLY)
                    os.dup2(nowhere, output)
                    os.close(nowhere)

    def keep_from_forks() -> None:
        """Make sure that forked processes do not inherit the current handlers of the stop signals.

        Otherwise the child would ignore SIGTERM. The signal could even stop the parent, because
        both processes share the descriptor that wakes the event loop.
        """
        for number in ENDING_SIGNALS:
            if (handler := signal.getsignal(number)) is not signal.SIG_IGN:
                _parent_handlers[number] = handler
        _register_at_fork()

    @cache
    def _register_at_fork() -> None:
        os.register_at_fork(before=_block, after_in_parent=_unblock, after_in_child=_reset)

    def _block() -> None:
        """The child must get no signal until it has reset its handlers."""
        _masks.before = signal.pthread_sigmask(signal.SIG_BLOCK, ENDING_SIGNALS)

    def _unblock() -> None:
        signal.pthread_sigmask(signal.SIG_SETMASK, _masks.before)

    def _reset() -> None:
        signal.set_wakeup_fd(-1)
        for number, default in (
            (signal.SIGTERM, signal.SIG_DFL),
            (signal.SIGINT, signal.default_int_handler),
            (signal.SIGHUP, signal.SIG_DFL),
        ):
            if number in _parent_handlers and signal.getsignal(number) == _parent_handlers[number]:
                signal.signal(number, default)
        _unblock()

else:
    import msvcrt

    from quorate.base.system import windows

    USER_SIGNALS: tuple[signal.Signals, ...] = ()
    _SIGTERM_EVENT = "quorate-sigterm-{}"  # With the id of the process.
    _POLL_SECONDS = 0.1
    _alarms: list[threading.Timer] = []

    def send(pid: int, number: int) -> None:
        if number == signal.SIGTERM:
            with contextlib.suppress(OSError):  # The process has no handler yet.
                windows.set_event(_SIGTERM_EVENT.format(pid))
                return
        with contextlib.suppress(OSError):
            windows.terminate(pid, -number)

    def suspend(pid: int) -> None:
        raise NotImplementedError(f"Windows cannot freeze process {pid}")

    def resume(pid: int) -> None:
        """No process is frozen."""

    def handle(loop: AbstractEventLoop, number: int, callback: Callback) -> None:
        def pass_on(_number: int, _frame: object) -> None:
            if loop.is_closed():
                signal.signal(number, default)
                signal.raise_signal(number)
            else:
                loop.call_soon_threadsafe(callback)

        default = signal.default_int_handler if number == signal.SIGINT else signal.SIG_DFL
        signal.signal(number, pass_on)
        if number == signal.SIGTERM:
            # This also lets Python notice Ctrl-C, which does not wake every kind of loop.
            _poll(loop, _sigterm_event(), lambda: signal.raise_signal(number))

    def restore(_loop: AbstractEventLoop, number: int) -> None:
        signal.signal(number, signal.SIG_DFL)

    def handle_last(number: int, end: Callable[[int, object], None], descriptor: int) -> None:
        """Windows ends the process, and `processes.end_descendants_at_exit` ends the others."""

    def handle_hang_up(loop: AbstractEventLoop, callback: Callback) -> None:
        """Closing a console ends all its processes at once."""

    def handle_user_request(loop: AbstractEventLoop, callback: Callback) -> None:
        if os.isatty(0):
            _poll(loop, lambda: bool(msvcrt.kbhit()) and msvcrt.getch() == b"\r", callback)

    def user_request() -> str:
        return "press Enter"

    def set_alarm(seconds: float, callback: Callback) -> None:
        """Nothing interrupts a wait here, so *callback* runs on a new thread."""
        timer = threading.Timer(seconds, callback)
        _alarms.append(timer)
        timer.daemon = True
        timer.start()

    def cancel_alarm() -> None:
        while _alarms:
            _alarms.pop().cancel()

    def leave_terminal() -> None:
        """No process outlives its console."""

    def keep_from_forks() -> None:
        """There are no forks."""

    @cache
    def _sigterm_event() -> Callable[[], bool]:
        return windows.create_event(_SIGTERM_EVENT.format(os.getpid()))

    def _poll(loop: AbstractEventLoop, is_due: Callable[[], bool], callback: Callback) -> None:
        loop.call_later(_POLL_SECONDS, _poll, loop, is_due, callback)
        if is_due():
            callback()
