"""Decides what a bulk resume does with each task that matches its filter. It changes nothing.

The operation (`archived_tasks.py`) and its preview (`read_only/searches/resume_preview.py`) share
these rules. A resume is *plain* if it names no step to start from.
"""

from __future__ import annotations

from bisect import bisect_right
from dataclasses import replace
from typing import Literal, NamedTuple

from quorate.base.values.rule_versions import (
    FORWARD_RESUME_FROM,
    KEPT_CANCEL_FROM,
    SAFE_RESUME_FROM,
)
from quorate.cluster.state_machine.former_rules import former_resumes
from quorate.cluster.state_machine.model import FAILED
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.records import Operation
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.schedules.records import Overlap, Schedules
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import at_most_once, retries
from quorate.cluster.state_machine.tasks.commands import Retry
from quorate.cluster.state_machine.workflows.steps import (
    child_retries,
    compensations,
    family,
    paused_runs,
    settling,
    step_losses,
)
from quorate.cluster.state_machine.workflows.steps.child_retries import Obstacle, Path, Relatives

# Why a resume leaves a task out.
LeftOut = Literal[
    "compensated",  # It has compensated, so only a resume from a step can start it over.
    "cancelled",  # A person has cancelled it, so only a resume by its id from a step does its work.
    "skipped",  # A resume by its id would be refused, for example for a child.
    "unselected",  # It is not among those that `from_step` and the group select.
    "unfinished",  # It has not completed a step whose inputs the resume accepts.
    "cut_off",  # It may have had its effect, and starts at most once unless a person names it.
    "overtaken",  # See `overtaking.py`. Its callers decide this after `plan`.
    "reached",  # The resume of an ancestor takes care of it.
]


class ExclusiveRun(NamedTuple):
    """An ended or stalled task of a schedule that allows no overlap."""

    schedule: str
    task_id: str
    is_busy: bool  # Whether another run holds up the schedule.


def retry_of(resume: Operation | ActOnTasks, task_id: str) -> Retry:
    """The command that has the effect of this *resume* on one task."""
    retry = Retry.resuming(
        task_id,
        resume.from_step,
        resume.visible,
        keeps_keys=resume.keeps_keys,
        keeps_signals=resume.keeps_signals,
        may_be_alone=resume.may_be_alone,
    )
    if resume.accepted or resume.from_start:
        return replace(retry, accepted=resume.accepted, from_start=resume.from_start)
    return retry


def plan(
    state: State, relatives: Relatives, task: Task, retry: Retry, group: str | None
) -> Path | LeftOut:
    """How *retry* resumes *task*, or why it leaves the task out. A plain resume ignores *group*."""
    if not task.status.is_final:
        return _plan_paused(state, relatives, task, retry)
    is_plain, rules = retry.from_step is None, state.machine_version
    is_undone = is_plain and compensations.has_compensated(task)
    if rules >= SAFE_RESUME_FROM:
        owes_steps = is_plain and compensations.owes_steps(task)
        # A failed one may not have got its cancel yet. A plain resume keeps that.
        may_finish = owes_steps or (is_plain and task.status is FAILED and not is_undone)
        is_cancelled = step_losses.is_called_off(task) and not may_finish
        is_undone = is_undone and not owes_steps
    elif is_undone:
        is_cancelled = rules >= KEPT_CANCEL_FROM and compensations.has_failed_after_cancel(task)
    else:
        overrides = former_resumes.overrides_cancel(task, retry.from_step)
        is_cancelled = rules >= KEPT_CANCEL_FROM and overrides
    if is_cancelled or is_undone:
        return "cancelled" if is_cancelled else "compensated"
    is_selected = is_plain or _is_selected(state, task, retry, group)
    if not is_selected:
        return "unselected"
    if retry.accepted and not settling.has_completed_all(task, retry.accepted):
        return "unfinished"
    path = retries.check(state, relatives, task, retry)
    if isinstance(path, Path):
        return "cut_off" if at_most_once.is_cut_off(state, task) else path
    # The retry is refused. That does not matter if the retry of an ancestor will resume the task.
    obstacle = child_retries.plan(state, relatives, task, retry.visible, may_be_alone=False)
    is_reached = is_plain and isinstance(obstacle, Obstacle) and obstacle.is_resumed
    return "reached" if is_reached else "skipped"


def _plan_paused(state: State, relatives: Relatives, task: Task, retry: Retry) -> Path | LeftOut:
    if task.id in relatives.reached:
        return "reached"
    if not settling.has_completed_all(task, retry.accepted):
        return "unfinished"
    path = retries.check(state, relatives, task, retry)
    return path if isinstance(path, Path) else "skipped"


def nearest_excluded(resume: Operation, relatives: Relatives, task: Task) -> Task | None:
    """*task* or the nearest of its ancestors, if the *resume* excludes one of them."""
    numbers = resume.excluded  # They are sorted.
    if not numbers:
        return None
    for candidate in relatives.lineage(task):
        if numbers[bisect_right(numbers, candidate.number) - 1] == candidate.number:
            return candidate
    return None


def exclusive_run(state: State, task: Task, path: Path) -> ExclusiveRun | None:
    """The run of a schedule without overlap that the resume of *task* would start again, if any."""
    is_paused = not task.status.is_final
    root = [task, *(family.lineage(state, task) if is_paused else path.ancestors)][-1]
    schedules = state.of(Schedules)
    schedule = schedules.by_key.get(root.spec.schedule or "")
    if schedule is None or schedule.definition.overlap is Overlap.ALLOW:
        return None
    is_idle = paused_runs.is_stalled(root) if is_paused else root.status.is_final
    if is_idle and state.machine_version >= FORWARD_RESUME_FROM:
        return ExclusiveRun(schedule.name, root.id, paused_runs.is_held_up(state, schedule.name))
    return None


def _is_selected(state: State, task: Task, retry: Retry, group: str | None) -> bool:
    """Whether a resume from a step applies to *task*, given its compensations and their *group*."""
    qualifies = compensations.has_begun if retry.goes_forward else compensations.has_compensated
    if not qualifies(task):
        return False
    if group is None:
        return True
    # An operation that began before the upgrade has the name that its group had then.
    versions = (state.machine_version, FORWARD_RESUME_FROM - 1)
    return any(group == compensations.group_of(task, version) for version in versions)
