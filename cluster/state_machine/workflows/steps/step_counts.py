"""Keeps `Steps.discarded`, the counts of the steps that retries have discarded. It removes no step.

A count is a part of a function's `step_key`, and of the id that a worker proposes for a child. So a
step gets a new key or id if its count rises, or that of `RETRIES_FROM`, which stands for all steps.
"""

from __future__ import annotations

from typing import Final

from quorate.base.values.rule_versions import (
    CHILD_IDS_FROM,
    KEPT_TRACES_FROM,
)
from quorate.base.values.step_values import (
    FIRST_REPLAY,
    FOURTH_REPLAY,
    NOTE_PREFIX,
    RETRIES_FROM,
    STEPS_MAX,
    THIRD_REPLAY,
    StepKind,
)
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.steps import (
    Step,
    Steps,
)
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.workflows.steps import (
    step_keys,
    step_losses,
    step_roles,
    steps,
)

_DISCARDED_NAMES_MAX: Final = 2 * STEPS_MAX


def is_counted(state: State, task: Task, task_steps: Steps, step: Step) -> bool:
    """Whether discarding *step* raises its count in `Steps.discarded`, a part of its `step_key`.

    A `note:` step counts even if keys are kept, so that the next run sees that there was a retry.
    """
    is_note = step.name.startswith(NOTE_PREFIX) and state.machine_version >= KEPT_TRACES_FROM
    return step_keys.needs_new_key(task, step, keeps_keys=task_steps.keeps_keys and not is_note)


def counted_children(state: State, task: Task, task_steps: Steps, lost: list[Step]) -> list[str]:
    """The *lost* steps of children whose counts in `Steps.discarded` rise.

    The count is a part of the id that a worker proposes. By it, a worker also finds the former name
    of a step that was renamed.
    """
    if step_losses.is_safe_resume(
        state, task_steps
    ):  # A step that never had a child keeps its proposal.
        lost = [step for step in lost if step.task_id is not None]
    if state.machine_version >= CHILD_IDS_FROM and task.spec.plain.replay >= THIRD_REPLAY:
        return [step.name for step in lost if step.kind is StepKind.TASK and not step.is_dependency]
    return [step.name for step in lost if step.name in (task_steps.resumable or ())]


def increase(state: State, task: Task, task_steps: Steps, names: list[str]) -> None:
    """Count discarded steps. This gives each function a new `step_key`."""
    counts = task_steps.discarded or {}
    before = sizes.names_bytes(counts)
    for name in names:
        counts[name] = counts.pop(name, 0) + 1  # Move it to the end, which the cut below keeps.
    if task_steps.is_resume and RETRIES_FROM in names:
        # A backup lacks later retries, so a count could repeat their keys. No log index repeats.
        counts[RETRIES_FROM] = max(counts[RETRIES_FROM], state.now.index)
    task_steps.discarded = dict(list(counts.items())[-_DISCARDED_NAMES_MAX:]) or None
    steps.grow(state, task, task_steps, sizes.names_bytes(task_steps.discarded) - before)


def renew_keys_of(state: State, task: Task, task_steps: Steps, names: list[str]) -> None:
    """Give only these steps new keys, with a count as in `renew_keys`."""
    before = task_steps.discarded or {}
    counts = before | {name: max(before.get(name, 0) + 1, state.now.index) for name in names}
    task_steps.discarded = counts or None
    steps.grow(state, task, task_steps, sizes.names_bytes(counts) - sizes.names_bytes(before))


def renew_keys(
    state: State, task: Task, task_steps: Steps, lost: list[Step], kept: dict[str, None]
) -> None:
    """Give a new key to each step but the *kept* ones, whether it is saved or not.

    A backup lacks later resumes, so a count could repeat their keys. No log index repeats.
    """
    before = task_steps.discarded or {}
    counts = {name: count for name, count in before.items() if not name.startswith(RETRIES_FROM)}
    replay, current = task.spec.plain.replay, before.get(RETRIES_FROM, 0)
    if replay >= FOURTH_REPLAY or (replay != FIRST_REPLAY and not kept):
        counts |= {RETRIES_FROM + name: before.get(RETRIES_FROM + name, current) for name in kept}
        counts[RETRIES_FROM] = max(current + 1, state.now.index)
    else:  # Its workers make no exception from `RETRIES_FROM`, so only saved steps get new keys.
        counts = dict(before)
        work = [step.name for step in lost if step_roles.is_work(step)]
        for name in [name for name in work if name not in kept]:
            counts[name] = max(counts.pop(name, 0) + 1, state.now.index)
    task_steps.discarded = counts or None
    steps.grow(state, task, task_steps, sizes.names_bytes(counts) - sizes.names_bytes(before))
