"""Stores the warnings of a workflow, which its user can read. No rule depends on them."""

from __future__ import annotations

from quorate.base.values.step_values import WARNINGS_MAX
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.workflows.steps import steps


def keep(state: State, task: Task, texts: tuple[str, ...]) -> None:
    """Add the warnings that are new, up to `WARNINGS_MAX`. None is added if memory is short."""
    if not quota.is_left_for_details(state, sizes.STEPS_BYTES + sizes.names_bytes(texts), 0):
        return
    task_steps = steps.of(state, task)
    for text in texts:
        if text not in task_steps.warnings and len(task_steps.warnings) < WARNINGS_MAX:
            task_steps.warnings = (*task_steps.warnings, text)
            steps.grow(state, task, task_steps, sizes.name_bytes(text))
            state.emit_event("warning", task, detail=text)
