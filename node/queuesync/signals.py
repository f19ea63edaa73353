"""Signal handlers that stop running coordinators on Ctrl-C and SIGTERM.

When the main thread ends, Python waits for the coordinators' threads. Without these handlers, a
signal would not stop those threads. Handlers that the program has installed itself are not
replaced.
"""

from __future__ import annotations

import signal
import threading
from collections.abc import Callable
from types import FrameType

Stop = Callable[[], None]

_stops: list[Stop] = []


def stop_on_signals(stop: Stop) -> None:
    """Call *stop* on SIGINT and SIGTERM, before their default action. *stop* must not block.

    Outside the main thread, this does nothing, because Python allows no signal handlers there.
    """
    if threading.current_thread() is not threading.main_thread():
        return
    _stops.append(stop)
    for number in (signal.SIGINT, signal.SIGTERM):
        if signal.getsignal(number) in {signal.SIG_DFL, signal.default_int_handler}:
            signal.signal(number, _stop_all)


def forget(stop: Stop) -> None:
    """Do not call *stop* on signals any more."""
    if stop in _stops:
        _stops.remove(stop)


def _stop_all(number: int, frame: FrameType | None) -> None:
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    for stop in _stops:
        stop()
    if _is_program_over(frame):
        return  # The coordinators' threads end now, and then the interpreter exits.
    if number == signal.SIGINT:
        raise KeyboardInterrupt
    raise SystemExit(128 + number)


def _is_program_over(frame: FrameType | None) -> bool:
    """Whether the main thread has ended and the interpreter is waiting for the other threads."""
    while frame is not None and frame.f_back is not None:
        frame = frame.f_back
    return frame is None or frame.f_globals.get("__name__") == threading.__name__
