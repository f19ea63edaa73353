"""The run of a handler that the calling code is a part of, if any.

It imports nothing of the worker, so that the client and the logs can read it cheaply.
"""

from __future__ import annotations

from contextvars import ContextVar
from typing import Protocol


class Run(Protocol):
    """What code outside the worker may know of a handler's `Context`."""

    task_id: str
    type: str
    attempt: int
    deliveries: int
    lease_token: int

    @property
    def _is_origin(self) -> bool:
        """Whether the tasks that the run submits derive from `task_id`."""


# The worker sets this to the `Context` of each run, in the run's own context variables.
current_run: ContextVar[Run | None] = ContextVar("quorate.current_run", default=None)


def current_task_id() -> str | None:
    """The id of the task whose handler is calling, or None outside a handler."""
    run = current_run.get()
    return None if run is None else run.task_id


def log_fields(run: Run) -> dict[str, object]:
    """The attributes that the log records of *run* have."""
    return {"task_id": run.task_id, "task_type": run.type, "attempt": run.attempt}
