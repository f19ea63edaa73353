"""Measures work in steps, which do not depend on the speed or the load of the host."""

from __future__ import annotations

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
def counting_steps():
    steps, before = Steps(), sys.getprofile()
    sys.setprofile(steps.note)
    try:
        yield steps
    finally:
        sys.setprofile(before)
