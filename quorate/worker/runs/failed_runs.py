"""Logs the runs that fail or are stopped. It does not decide what becomes of their tasks."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from typing import Any

from quorate.logs import may_block
from quorate.worker.cancellation import StopReason
from quorate.worker.context import Context
from quorate.worker.exceptions import log_failure
from quorate.worker.handler import Handler
from quorate.worker.outcomes import PAUSED, Failed
from quorate.worker.runs.run_logs import after_pending_records

_THREAD_GOES_ON = (
    "asking it to stop. If its thread goes on, it keeps its slot: then call"
    " context.raise_if_cancelled() in the handler, or use process=True"
)

log = logging.getLogger("quorate.worker.executor")  # Users and `quorate/sentry.py` name it.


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
    is_last = context.is_last_attempt and "step" not in cause
    if context._pauses and failed.pauses(is_last_attempt=is_last):
        return attempt + PAUSED.format(context.task_id), True
    if not failed.retry or "crashed" in cause:  # A crash may have used a step's last attempt.
        return attempt, True
    if "step" in cause:
        return f"{task}: step {cause['step']!r} failed, and has attempts left", False
    if context.is_last_attempt:
        return attempt, True
    return f"{attempt} of {context.max_attempts}", False
