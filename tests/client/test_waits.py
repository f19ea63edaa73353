"""Calls that wait: their durations, and their end when the program exits."""

import subprocess
import sys
from datetime import timedelta

import pytest

from quorate import BlockingClient

WITH_DAEMONS = """
import atexit, sys, threading

threads, begun = [], threading.Barrier(3)
atexit.register(lambda: [thread.join() for thread in threads])  # Runs after Quorate's hook.

from quorate import BlockingClient

def read(items):
    next(items)
    begun.wait()
    next(items)

client = BlockingClient(sys.argv[1])
for items in (client.bucket("b").watch("k"), client.subscribe("t")):
    threads.append(threading.Thread(target=read, args=[items], daemon=True))
    threads[-1].start()
client.publish("t")
begun.wait()
"""


def test_each_wait_takes_a_timedelta_and_names_a_wrong_value(quorate_cluster):
    short = timedelta(milliseconds=1)
    with BlockingClient(quorate_cluster.url, patience_seconds=timedelta(minutes=1)) as client:
        handle = client.submit("a")
        for call in (
            lambda wait: client.bucket("b").get("k", wait=wait),
            lambda wait: client.task(handle.id, wait=wait),
            lambda wait: client.steps_page(handle.id, wait=wait),
        ):
            call(short)
            with pytest.raises(TypeError, match="wait must be seconds or a timedelta, not '5'"):
                call("5")
        with pytest.raises(TimeoutError, match=r"after 0\.001 seconds"):
            handle.result(timeout=short)
        with pytest.raises(ValueError, match="timeout must be seconds or a timedelta, not nan"):
            handle.result(timeout=float("nan"))


@pytest.mark.slow
def test_daemon_threads_end_silently_when_the_program_exits(quorate_cluster):
    command = [sys.executable, "-c", WITH_DAEMONS, quorate_cluster.url]

    ended = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)

    assert (ended.returncode, ended.stderr) == (0, "")
