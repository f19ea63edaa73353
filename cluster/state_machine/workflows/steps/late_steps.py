"""The error of a cancelled workflow in which a step has completed in spite of the cancel.

Its effect stands, but the steps that should follow it have not run. As an error, the text is shown
with the task, and a search finds it.
"""

from __future__ import annotations

from quorate.base.values.frozen_texts import IN_SPITE_OF_CANCEL
from quorate.base.values.rule_versions import LATE_STEPS_FROM
from quorate.base.values.step_values import CANCEL, CLEANUP, StepKind, StepStatus
from quorate.cluster.state_machine.records.steps import Step, Steps
from quorate.cluster.state_machine.state import State


def error_of(state: State, steps: Steps) -> str | None:
    """The error for a task with these *steps* that ends as cancelled, if it needs one."""
    cancel = steps.by_name.get(CANCEL)
    if cancel is None or state.machine_version < LATE_STEPS_FROM:
        return None
    later = [step for step in steps.by_name.values() if step.position > cancel.position]
    done = [step for step in later if step.status is StepStatus.COMPLETED and _is_work(step)]
    has_undone = any(step.compensates not in (None, CLEANUP) for step in done)
    late = [] if has_undone else [step for step in done if step.compensates is None]
    children = [step for step in later if _has_late_steps(state, step)]
    parts = [_listed("step", late)] if late else []
    if children:
        parts.append(f"a step in {_listed('child', children)}")
    if not parts:
        return None
    return IN_SPITE_OF_CANCEL.message(f"{' and '.join(parts)} completed without being undone")


def _is_work(step: Step) -> bool:
    """Whether it is a function or a child of the handler. The names of other steps have a `:`."""
    return step.kind in (StepKind.FUNCTION, StepKind.TASK) and ":" not in step.name


def _has_late_steps(state: State, step: Step) -> bool:
    child = state.task(step.task_id) if step.task_id and not step.is_dependency else None
    return (
        child is not None and child.run is not None and IN_SPITE_OF_CANCEL.matches(child.run.error)
    )


def _listed(noun: str, steps: list[Step]) -> str:
    others = f" and {len(steps) - 1:,} more" if len(steps) > 1 else ""
    return f"the {noun} {steps[0].name!r}{others}"
