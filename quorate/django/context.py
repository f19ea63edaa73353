"""Gives a Django task Quorate's `Context`, for its steps, progress and output."""

from __future__ import annotations

from quorate.django.threads import DatabaseThread
from quorate.worker.context import Context


def current_context() -> Context:
    """The `Context` of the running task.

    Outside a worker, as with `ImmediateBackend`, it returns a new `Context` like the one in a test:
    its steps call their functions, and its sleeps end at once.
    """
    return Context.current() or Context(_around_step=DatabaseThread().around_step)
