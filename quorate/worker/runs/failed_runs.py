"""Runs that fail or are stopped: when a failure to start is final, and what the log says."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

from quorate.logs import may_block
from quorate.worker.cancellation import StopReason
from quorate.worker.context import Context
from quorate.worker.exceptions import log_failure
from quorate.worker.handler import Handler
from quorate.worker.outcomes import (
    Failed,
)
from quorate.worker.runs.run_logs import after_pending_records
from quorate.worker.steps.core.journal import is_resumed

# How many times workers try to start a task whose data the submitter did not check against the
# handler's parameters. Together, these tries take about 15 seconds.
UNCHECKED_STARTS_MAX = 5

_THREAD_GOES_ON = (
    "asking it to stop. If its thread goes on, it keeps its slot: then call"
    " context.raise_if_cancelled() in the handler, or use process=True"
)

log = logging.getLogger("quorate.worker.executor")  # Users and `quorate/sentry.py` name it.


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
    return replace(failed, error=error, started=True, retry=False)


def log_stop(
    handler: Handler[..., Any], lease: Mapping[str, Any], context: Context, reason: StopReason
) -> None:
    """Log why a run is stopped, unless a user has asked for it."""
    task = f"task {context.task_id} of type {context.type}"
    if reason == "timeout":
        effect = "stopping it" if handler.is_async or handler.in_process else _THREAD_GOES_ON
        log.warning("%s timed out after %g s: %s", task, lease.get("timeout"), effect)
    elif reason == "lease lost":
        # This is routine, as when a child is retried. A lost session has its own warning.
        log.info("the cluster took %s back: stopping this run", task)


def log_failed(
    lease: Mapping[str, Any], context: Context, failed: Failed, error: BaseException
) -> None:
    """Log that a run has ended with *error*, and what becomes of its task."""
    if failed.is_snooze:
        return
    task = f"task {context.task_id} of type {context.type}"
    if failed.is_returned and not (failed.started and "at_most_once" in lease):
        log.info("%s returns to its queue: %s", task, failed.error)
    elif not failed.started:
        log.warning("%s could not be started and is tried again: %s", task, failed.error)
    else:
        what, is_final = _describe(lease, context, task, failed)
        raised = None if failed.exception is None else error
        log_failure(log, what, failed.error, raised, is_final=is_final)


def after_failure_record(job: Callable[[], None]) -> None:
    """Call *job* once the log handlers have had the record of `log_failed`: at once if possible."""
    if may_block(log):
        after_pending_records(job)
    else:
        job()


def _describe(
    lease: Mapping[str, Any], context: Context, task: str, failed: Failed
) -> tuple[str, bool]:
    """Say what has failed, and whether that may be final."""
    if size := lease.get("batch_size"):
        batch = f"a batch of {size} tasks of type {context.type} failed"
        is_final = not failed.retry or context.is_last_attempt
        return batch if is_final else f"{batch}, and will be split", is_final
    attempt, cause = f"{task} failed in attempt {context.attempt}", failed.cause or {}
    if not failed.retry or "crashed" in cause:  # A crash may have used a step's last attempt.
        return attempt, True
    if "step" in cause:
        return f"{task}: step {cause['step']!r} failed, and has attempts left", False
    if context.is_last_attempt:
        return attempt, True
    return f"{attempt} of {context.max_attempts}", False
