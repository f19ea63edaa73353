"""The run of a handler that the calling code is a part of, if any.

It imports nothing of the worker, so that the client and the logs can read it cheaply.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, nullcontext
from contextvars import ContextVar
from typing import Protocol


class HandlerRun(Protocol):
    """What code outside the worker may know of a handler's `Context`."""

    task_id: str
    type: str
    attempt: int
    deliveries: int
    lease_token: int

    @property
    def _is_origin(self) -> bool:
        """Whether the tasks that the run submits get `task_id` as their `origin`."""

    @property
    def _origin_tenant(self) -> str | None:
        """The `origin_tenant` of those tasks, if they have one."""

    def _begin_map(self, name: str) -> None:
        """Raise or warn if a replay would repeat a map of the task type *name*."""

    def _begin_lock(self, name: str) -> None:
        """Raise or warn if a replay would take the lock *name* again."""


# The worker sets this to the `Context` of each run, in the run's own context variables.
current_run: ContextVar[HandlerRun | None] = ContextVar("quorate.current_run", default=None)
# In a job of a thread pool: the `origin_fields` of the code that submitted the job.
pooled_origin: ContextVar[Mapping[str, str] | None] = ContextVar("quorate.origin", default=None)

# A function that gets a task's id, and returns a context manager that is active while the program
# waits for that task. Workers set such a function to notice handlers that wait for other tasks.
Waits = Callable[[str], AbstractContextManager[None]]
waits: ContextVar[Waits] = ContextVar("waits", default=lambda _task_id: nullcontext())


def origin_fields() -> Mapping[str, str]:
    """The `origin` and `origin_tenant` for a submission that the calling code makes, if any."""
    if (pooled := pooled_origin.get()) is not None:
        return pooled
    run = current_run.get()
    if run is None or not run._is_origin:
        return {}
    if run._origin_tenant is None:
        return {"origin": run.task_id}
    return {"origin": run.task_id, "origin_tenant": run._origin_tenant}


def log_fields(run: HandlerRun) -> dict[str, object]:
    """The attributes that the log records of *run* have."""
    return {"task_id": run.task_id, "task_type": run.type, "attempt": run.attempt}
