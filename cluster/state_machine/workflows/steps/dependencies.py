"""Steps that the end of another task ends: dependencies and children.

The step gets a copy of that task's outcome, so the task may be removed or retried afterwards.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from quorate.base.values import payloads
from quorate.base.values.frozen_texts import BY_DEPENDENCY, FieldDetail
from quorate.base.values.new_task import NO_EXTRAS, NewTask
from quorate.base.values.rule_versions import (
    KEPT_DEPENDANTS_FROM,
    STEPS_FROM,
)
from quorate.base.values.step_values import (
    DEPENDENCY_PREFIX,
    FIFTH_REPLAY,
    STEPS_BYTES_MAX,
    StepKind,
    StepStatus,
)
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.archive.records import Archive
from quorate.cluster.state_machine.commands import Refusal, Refused, too_early
from quorate.cluster.state_machine.memory import disk_quota, quota
from quorate.cluster.state_machine.model import BLOCKED, COMPLETED, FAILED, TaskStatus
from quorate.cluster.state_machine.queue_patterns import Patterns, matches
from quorate.cluster.state_machine.records import disk_use, sizes
from quorate.cluster.state_machine.records.steps import Step, StepOutcome, outcome_size
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import cancellation, transitions
from quorate.cluster.state_machine.workflows.records import (
    NOTES_DEPENDANT,
    Ending,
    KeptChildren,
    Release,
    Workflows,
)
from quorate.cluster.state_machine.workflows.steps import headroom, step_space, steps

DELETED: Final = "deleted"
ERROR_CHARACTERS_MAX: Final = 4_096  # Of the copy. The task itself keeps its whole error.
SHARED_BYTES_MIN: Final = 200  # Sharing a smaller outcome would save no memory.
SMALL_BYTES_MAX: Final = 1_024  # Such an outcome always fits: its task took as much memory.


def check(
    state: State, new_tasks: Sequence[NewTask], are_new: Sequence[bool], visible: Patterns
) -> Refused | None:
    """Refuse new tasks unless their dependencies exist or come earlier. So there are no cycles."""
    if state.machine_version < STEPS_FROM:
        return too_early(state.machine_version, "depends_on", STEPS_FROM)
    earlier: dict[str, None] = {}
    for new, is_new in zip(new_tasks, are_new, strict=True):
        to_check = (new.extras or NO_EXTRAS).depends_on if is_new else ()  # Not for duplicates.
        for task_id in to_check:
            task = lookups.known_task(state, task_id)
            if task_id not in earlier and (task is None or not matches(visible, task.spec.queue)):
                detail = FieldDetail(
                    "depends_on",
                    f"task {task_id} is not known; a dependency must exist, "
                    "or come earlier in the same batch",
                )
                return Refused(Refusal.DEPENDENCY_UNKNOWN, detail.to_text())
        earlier[new.id] = None
    return None


def bytes_needed(new_tasks: Iterable[NewTask]) -> int:
    """About how much memory the steps of these tasks' dependencies will take."""
    size = 0
    for new in new_tasks:
        if new.extras is not None and new.extras.depends_on:
            size += sizes.RUN_BYTES + sizes.STEPS_BYTES + sizes.WAIT_BYTES
            size += len(new.extras.depends_on) * (sizes.STEP_BYTES + sizes.DEPENDENCY_BYTES)
    return size


def begin(state: State, task: Task, replaced: Mapping[str, str]) -> None:
    """Let a blocked task wait for each dependency that has no step yet.

    *replaced* has the task that a dependency stands for, if it was submitted as a duplicate.
    """
    task_steps = steps.of(state, task)
    added = []
    for declared_id in (task.extras or NO_EXTRAS).depends_on:
        step = Step(DEPENDENCY_PREFIX + declared_id, StepKind.TASK, state.now.wall_ms)
        if step.name not in task_steps.by_name:
            step.task_id = replaced.get(declared_id, declared_id)
            step.order = state.of(Workflows).next_order()
            steps.add_open(state, task, step)
            added.append(step)
    steps.spend(state, len(added))
    ended: list[tuple[Step, Ending]] = []
    for step in added:
        earlier = _earlier_ending(state, task, step)
        if earlier is not None:
            ended.append((step, earlier))
    if any(_is_undecided(state, step) for step in added):
        # Only after a retry: a dependency may be archived, so all are left to `check_again`.
        ended = []
        for may_fail in (False, True):  # The first round copies results, the second failures too.
            for step in added:
                state.of(Archive).awaited[task.id, step.name, may_fail] = step.task_id or ""
    # The results are copied before a failure cancels the task, so that a retry still has them.
    for step, ending in sorted(ended, key=lambda pair: pair[1].status != COMPLETED):
        copy_ending(state, task, step, ending)
        if task.status is not BLOCKED:
            return
    steps.block(state, task, [[step.name for step in added]])


def check_again(state: State, task: Task, step: Step, *, may_fail: bool) -> None:
    """End the open step of a dependency that had to be looked up, if that has ended."""
    ending = _earlier_ending(state, task, step)
    if _is_undecided(state, step):
        state.of(Archive).awaited[task.id, step.name, may_fail] = step.task_id or ""
    elif ending is not None and (may_fail or ending.status == COMPLETED):
        copy_ending(state, task, step, ending)
        steps.announce(state, task, step)


def ending_of(state: State, task: Task) -> Ending:
    """How *task* has ended. An unfinished task is being deleted."""
    run = task.run
    if run is None or not task.status.is_final:
        return deletion(state, task.id)
    if task.status is COMPLETED:
        outcome = StepOutcome(run.result, run.result_content_type)
    elif task.status is FAILED:
        # Each exception has its attempt, its lease token and its description: see `KeptException`.
        raised = [kept[2] for kept in run.exceptions if kept[1] == run.lease_token]
        error = (run.error or "")[:ERROR_CHARACTERS_MAX]
        outcome = StepOutcome(error=error, exception=raised[0] if raised else None)
    else:
        outcome = StepOutcome(error=f"task {task.id} {_verb(task.status)}")
    newest = state.of(Workflows).newest
    return Ending(task.id, task.status, outcome, key=task.sort_key, order_max=newest)


def copy_ending(state: State, task: Task, step: Step, ending: Ending) -> None:
    """End the open *step* of *task* as its child or dependency has ended. This may end *task*."""
    outcome, status = ending.outcome, _step_status(ending.status)
    excess = _excess(state, task, outcome)
    is_result = status is StepStatus.COMPLETED and not step.is_dependency
    if is_result and task.spec.plain.replay >= FIFTH_REPLAY:  # It shares the child's stored body.
        error = excess
        memory = sizes.RUN_BYTES + sizes.ENDED_BYTES + sizes.outcome_bytes(outcome)
        headroom.charge(state, task, memory, disk_use.outcome_bytes(outcome))
    else:
        error = excess or _lack_of_space(state, step, ending)
    if error is not None and status is StepStatus.COMPLETED:  # The result does not fit.
        steps.end(state, task, step, StepStatus.FAILED, StepOutcome(error=error))
        goes_on = excess is None and step_space.survives_full_cluster(state, task)
        if not (goes_on or task.status.is_final):
            cancellation.abort(state, task, FAILED, error)
        return
    if error is not None:  # The error does not fit, so a short text replaces it.
        outcome = StepOutcome(error=f"task {ending.task_id} {_verb(ending.status)}")

    is_shared = step.is_dependency and outcome_size(outcome) >= SHARED_BYTES_MIN
    shared_key = ending.key if is_shared else 0  # 0: the outcome is not shared.
    steps.end(state, task, step, status, outcome, shared_key)
    is_needed = step.is_dependency and not (task.extras or NO_EXTRAS).runs_anyway
    if is_needed and status is not StepStatus.COMPLETED:
        error = BY_DEPENDENCY.message(f"{ending.task_id} {_verb(ending.status)}")
        may_come_back = ending.status != DELETED and not task.spec.is_child  # A child has a parent.
        if may_come_back and state.machine_version >= KEPT_DEPENDANTS_FROM:
            transitions.run_of(state, task).is_kept = True
            note = Release(ending.task_id, task.id, action=NOTES_DEPENDANT)
            state.of(KeptChildren).released.append(note)
        transitions.finish(state, task, TaskStatus.CANCELLED, error=error)


def is_stranded(task: Task, dependency_id: str | None = None) -> bool:
    """Whether *task* was cancelled because a dependency, or this one, has not completed."""
    run = task.run
    if run is None or run.steps is None or task.status is not TaskStatus.CANCELLED:
        return False
    return BY_DEPENDENCY.matches(run.error) and any(
        step.is_dependency and dependency_id in (None, step.task_id)
        for step in run.steps.by_name.values()
        if step.outcome is not None and step.status is not StepStatus.COMPLETED
    )


def _excess(state: State, task: Task, outcome: StepOutcome) -> str | None:
    """The error of *task*, if its steps would be too large with *outcome*."""
    total = step_space.used(state, steps.of(state, task)) + step_space.of_outcome(state, outcome)
    if total > STEPS_BYTES_MAX:
        return steps.full_error("bytes of steps", total, STEPS_BYTES_MAX)
    return None


def _lack_of_space(state: State, step: Step, ending: Ending) -> str | None:
    """Why the cluster has no space for a copy of the outcome; None if it has."""
    size = outcome_size(ending.outcome)
    if size <= SMALL_BYTES_MAX or (step.is_dependency and ending.key in state.of(Workflows).shared):
        return None
    memory = sizes.outcome_bytes(ending.outcome)
    need = disk_quota.need_of(memory, disk_use.outcome_bytes(ending.outcome))
    if memory > SMALL_BYTES_MAX and not quota.is_left_for_copy(state, memory):
        limit = f"all tasks may take {state.memory_bytes_max:,} (memory_bytes_max)"
    elif disk_quota.unended(state) + need > step_space.disk_for_copies(state):
        limit = disk_quota.limit_text(state)
    else:
        return None
    size = payloads.large_size(ending.outcome.result) or size
    return (
        f"cluster_full: no room for the {size:,} bytes that task {ending.task_id} has returned; "
        + limit
    )


def _earlier_ending(state: State, task: Task, step: Step) -> Ending | None:
    """How a dependency has ended; None if it has not. If its id was reused, it was deleted."""
    dependency = lookups.known_task(state, step.task_id or "")
    if dependency is None or dependency.number >= task.number:
        declared_id = step.name.removeprefix(DEPENDENCY_PREFIX)
        return deletion(state, step.task_id or declared_id)
    return ending_of(state, dependency) if dependency.status.is_final else None


def _is_undecided(state: State, step: Step) -> bool:
    return lookups.is_undecided(state, step.task_id or "")


def deletion(state: State, task_id: str) -> Ending:
    """The ending of a task that is gone."""
    outcome = StepOutcome(error=f"task {task_id} was deleted")
    return Ending(task_id, DELETED, outcome, key=0, order_max=state.of(Workflows).newest)


def _step_status(status: str) -> StepStatus:
    if status == COMPLETED:
        return StepStatus.COMPLETED
    return StepStatus.FAILED if status in (FAILED, TaskStatus.EXPIRED) else StepStatus.CANCELLED


def _verb(status: str) -> str:
    return f"has {status}" if status in (FAILED, TaskStatus.EXPIRED) else f"was {status}"
