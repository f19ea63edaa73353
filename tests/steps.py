"""Measures work in steps, which do not depend on the speed or the load of the host."""

from __future__ import annotations

import gc
import sys
from contextlib import contextmanager


class Steps:
    """Counts the calls of Python and C functions on this thread. One takes about 0.2 µs."""

    def __init__(self):
        self.total = 0
        self.most_in_one_turn = 0  # A turn is one iteration of the event loop.
        self._before_turn = 0

    def note(self, frame, event, _argument):
        if event == "call" and frame.f_code.co_name == "_run_once":
            self._before_turn = self.total
        elif event in {"call", "c_call"}:
            self.total += 1
            self.most_in_one_turn = max(self.most_in_one_turn, self.total - self._before_turn)


@contextmanager
def _profiling(note):
    """Pass this thread's calls to *note*, while the garbage collector is paused.

    Python 3.11.2 can crash if it collects under a profile function (CPython's issue 101975).
    """
    before, was_collecting = sys.getprofile(), gc.isenabled()
    gc.disable()
    sys.setprofile(note)
    try:
        yield
    finally:
        sys.setprofile(before)
        if was_collecting:
            gc.enable()


@contextmanager
def counting_steps():
    steps = Steps()
    with _profiling(steps.note):
        yield steps


def most_lists_in_one_step(function, *arguments):
    """Call *function*. Return its result, and the most lists that C code made without a pause.

    Another thread can get the GIL only while Python code runs.
    """
    most, lists = 0, gc.get_count()[0]

    def note(_frame, _event, _argument):
        nonlocal most, lists
        now = gc.get_count()[0]  # The containers made since the last collection, minus freed ones.
        most, lists = max(most, now - lists), now

    with _profiling(note):
        return function(*arguments), most
