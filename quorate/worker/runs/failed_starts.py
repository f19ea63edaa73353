"""Decides when a task whose data does not fit its handler fails for good. It logs nothing."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from quorate.worker.outcomes import Failed
from quorate.worker.steps.core.journal import is_resumed

# How many times workers try to start a task whose data the submitter did not check against the
# handler's parameters. Together, these tries take about 15 seconds.
UNCHECKED_STARTS_MAX = 5


def judge_start(lease: Mapping[str, Any], failed: Failed) -> Failed:
    """Turn repeated start failures into a final failure if nobody checked the task's data.

    A program that submits a task through its own `@task` handler checks the data, and sets the
    submission's `argument` field. If such data does not fit this worker's handler, the worker
    probably runs another version of the program. Workers with the right version will probably
    start soon, so the cluster retries for ten minutes.

    Data from other sources, such as `curl`, is unchecked. A task with such data gets a few
    tries, because workers with another version may be connected. If all tries fail, the data is
    probably wrong, and the task fails without another retry, so that the sender soon notices
    the mistake. But the data of a workflow that has begun has already fitted a handler.
    """
    if failed.started or failed.is_returned or lease.get("argument") is not None:
        return failed
    times = lease.get("failed_starts", 0) + 1
    if times < UNCHECKED_STARTS_MAX or is_resumed(lease.get("steps")):
        return failed
    # Operators search for these words, which the cluster uses too.
    error = f"{failed.error} (workers have tried {times} times to start the task)"
    return replace(failed, error=error, started=True, retry=False, is_mistake=True)
