"""What the adapter of another library may know of a run's steps, beyond the methods of `Context`.

Adapters use only this module, `step.py` and `errors.py`, so the rest can change without them.
"""

from __future__ import annotations

from quorate.node.worker.context import Context
from quorate.node.worker.steps import workflow
from quorate.node.worker.steps.running.functions import calling_step
from quorate.node.worker.steps.shells.event_loop import AsyncioShell

checked_options, sleep_fields = workflow.checked_options, workflow.sleep_fields


def is_in_step(context: Context) -> bool:
    """Whether the caller is the function of a step, which cannot make further steps."""
    return context._workflow is not None and calling_step(context._workflow.replay) is not None


def failure(context: Context) -> BaseException | None:
    """The error with which the steps have ended the run. The handler saw `CancelledError`."""
    return None if context._workflow is None else context._workflow.replay.failure


def has_shown_cancel(context: Context) -> bool:
    """Whether the handler's waits were cancelled. `context.cancelled` is cleared at that time."""
    return context._workflow is not None and context._workflow.replay.phases.has_shown_cancel


class Steps:
    """The steps of a run. Create this only if the run is about to make one."""

    def __init__(self, context: Context) -> None:
        self._workflow = own = context._open_workflow()
        self.scoped = own.scoped
        self.restarts = own.replay.journal.restarts
        self.orders_branches = type(own.shell) is AsyncioShell  # Equally in each replay.

    def count_use(self, name: str) -> int:
        """Number the uses of *name* in the caller's scope from 1, as for the names of steps."""
        uses, key = self._workflow.uses_by_adapters, self.scoped(name)
        uses[key] = uses.get(key, 0) + 1
        return uses[key]

    def warn(self, text: str) -> None:
        """Give the task a warning, once."""
        if self._workflow.engine is not None:
            self._workflow.engine.warn(text)
