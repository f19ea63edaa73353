"""The run of a handler that the calling code is a part of, if any.

It imports nothing of the worker, so that the client and the logs can read it cheaply.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar
from typing import Literal, Protocol

EffectKind = Literal["task", "signal", "message", "webhook", "call"]
Effect = tuple[EffectKind, str]  # What is sent, and its name.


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

    def _begin_effect(self, effect: Effect) -> None:
        """End the run if it is a replay, and the caller is the workflow's own code."""


# The worker sets this to the `Context` of each run, in the run's own context variables.
current_run: ContextVar[HandlerRun | None] = ContextVar("quorate.current_run", default=None)
# In a job of a thread pool: the `origin_fields` of the code that submitted the job.
pooled_origin: ContextVar[Mapping[str, str] | None] = ContextVar("quorate.origin", default=None)
_is_around: ContextVar[bool] = ContextVar("quorate.is_around", default=False)


def begin_effect(kind: EffectKind, name: str) -> None:
    """Call this before sending what a workflow must not send between its steps."""
    if (run := current_run.get()) is not None and not _is_around.get():
        run._begin_effect((kind, name))


@contextmanager
def around_handler() -> Iterator[None]:
    """Mark a block that an integration runs around each run. It is no code of a workflow."""
    token = _is_around.set(True)
    try:
        yield
    finally:
        _is_around.reset(token)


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
