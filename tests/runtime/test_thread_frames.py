"""Reading the frames of all threads, while the garbage collector is busy."""

import gc
import subprocess
import sys
import threading

import pytest

from quorate.runtime.thread_frames import current_frames
from tests.waiting import TIMEOUT_SECONDS

# Freeing a `threading.local` needs the interpreter's list of threads.
COLLECTING = """
import gc, threading
from quorate.runtime.thread_frames import current_frames

for number in range(2_000):
    gc.set_threshold(1 + number % 10)
    cycle = [threading.local()]
    cycle.append(cycle)
    del cycle
    (lambda: current_frames())()
"""


def test_a_collection_does_not_deadlock_the_process():
    done = subprocess.run([sys.executable, "-c", COLLECTING], timeout=TIMEOUT_SECONDS, check=False)

    assert done.returncode == 0


@pytest.mark.parametrize("switch", [gc.enable, gc.disable])
def test_the_collector_stays_as_it_was(switch):
    restore = gc.enable if gc.isenabled() else gc.disable
    switch()
    try:
        frames, is_enabled = current_frames(), gc.isenabled()
    finally:
        restore()

    assert threading.get_ident() in frames
    assert is_enabled == (switch is gc.enable)
