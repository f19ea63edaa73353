"""Substring search in a task's payload, result and error.

A search does not change the state, and gives the same results on every node.
"""

from __future__ import annotations

from quorate.cluster.state_machine import payloads
from quorate.cluster.state_machine.records.tasks import Task

WORK_MIN = 10
# Searching this many bytes takes about as long as checking one task against simple filters.
BYTES_A_LOOK = 200
_UNPACKED_BYTES_A_LOOK = 16  # The same for msgpack that has to be unpacked.


def has_text(task: Task, text: str) -> bool:
    """Whether *text* is in the data, the result or the error of *task*."""
    if payloads.contains(task.payload, task.spec.content_type, text):
        return True
    run = task.run
    if run is None:
        return False
    if run.error is not None and text in run.error:
        return True
    return run.result is not None and payloads.contains(run.result, run.result_content_type, text)


def work_of(task: Task) -> int:
    """The cost of `has_text` for this task, relative to checking it against simple filters."""
    size = payloads.size_of(task.payload)
    run = task.run
    if run is not None:
        size += payloads.size_of(run.result) + len(run.error or "")
    return WORK_MIN + size // BYTES_A_LOOK


def surcharge_of_text(task: Task, text: str) -> int:
    """What `has_text` may cost beyond `work_of`, because it unpacks msgpack."""
    size = payloads.unpacked_bytes(task.payload, task.spec.content_type, text)
    if task.run is not None:
        size += payloads.unpacked_bytes(task.run.result, task.run.result_content_type, text)
    return size // _UNPACKED_BYTES_A_LOOK
