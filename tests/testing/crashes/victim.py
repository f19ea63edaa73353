"""A real worker for `pairs.py` that gets SIGKILL at a point. It shares no code with crash tests.

Usage: python -m tests.testing.crashes.victim POINT
"""

import asyncio
import os
import signal
import sys
import threading
from pathlib import Path

from quorate import BlockingClient, Context, Handler, Worker, WorkerSettings
from tests.testing.crashes import pairs
from tests.waiting import until

HANDLERS = [each for each in vars(pairs).values() if isinstance(each, Handler)]
PROPERTIES = ("task_id", "step_key")


def place_of(frame, event):
    code, names = frame.f_code, frame.f_locals
    if code.co_filename == pairs.__file__ and event == "line" and code.co_name != "<lambda>":
        # Python comes to the line of a `with` again when the block ends.
        is_end = (frame, frame.f_lineno) in seen and "with " in SOURCE[frame.f_lineno - 1]
        seen.add((frame, frame.f_lineno))
        return f"pairs.py:{frame.f_lineno}{':end' * is_end}"
    if code.co_name == "_completed" and event == "call":  # It gets the result of a step.
        return f"step:{names['step'].name.partition('#')[0]}"
    if code.co_name == "completed" and event == "call":  # It gets the result of a handler.
        return f"task:{names['context'].type}"
    return None


def die():
    if (context := Context.current()) and context.type == pairs.follow_up.name:
        # The kill must not hit its submitter too.
        with BlockingClient() as client:
            until(lambda: len(list(client.tasks(status="processing"))) == 1)
    os.kill(os.getpid(), signal.SIGKILL)


def trace_call(frame, event, _argument):
    """No line of `pairs.py` has more than two calls, so the point is after the first."""
    if event == "return" and frame.f_code.co_name not in PROPERTIES:
        die()
    return trace_call


def trace(frame, event, _argument):
    caller = frame.f_back
    if event == "call" and caller and caller.f_code.co_filename == pairs.__file__:  # noqa: SIM102
        if f"pairs.py:{caller.f_lineno}:call1" == sys.argv[1]:
            return trace_call
    if frame.f_code.co_filename != pairs.__file__ and "completed" not in frame.f_code.co_name:
        return None
    if place_of(frame, event) == sys.argv[1]:
        die()
    return trace


if __name__ == "__main__":
    seen, SOURCE = set(), Path(pairs.__file__).read_text().splitlines()
    threading.settrace(trace)
    sys.settrace(trace)
    asyncio.run(Worker(HANDLERS, WorkerSettings(urls=os.environ["QUORATE_URL"])).run())
