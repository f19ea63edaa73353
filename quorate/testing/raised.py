"""Middleware that keeps the exceptions of handlers, so that a test can raise them again.

Handler processes import this module too. There it keeps nothing.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextvars import ContextVar

from quorate.worker.context import Context
from quorate.worker.middleware import middleware
from quorate.worker.runs.garbage import keep_variables

# For each task's id: the lease token of its last run that raised, and the exception.
Raised = dict[str, tuple[int, Exception]]

raised: ContextVar[Raised | None] = ContextVar("raised", default=None)


@middleware
def keep_exception(context: Context) -> Iterator[None]:
    """Record the run's exception in `raised`. This must be the outermost middleware."""
    try:
        yield
    except Exception as error:
        if (by_task := raised.get()) is not None:
            by_task[context.task_id] = (context.lease_token, error)
            keep_variables(error)
        raise
