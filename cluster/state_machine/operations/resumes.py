"""What a resume by filters does with a task that matches. The operation and its preview share this.

It changes nothing.
"""

from __future__ import annotations

from bisect import bisect_right
from typing import Literal, NamedTuple

from quorate.cluster.state_machine.commands import Refused
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.records import Operation
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.rule_versions import FORWARD_RESUME_FROM, KEPT_CANCEL_FROM
from quorate.cluster.state_machine.schedules.records import Overlap, Schedules
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import child_retries, compensations, retries
from quorate.cluster.state_machine.tasks.child_retries import Obstacle, Path, Relatives
from quorate.cluster.state_machine.tasks.commands import Retry

LeftOut = Literal[
    "compensated",
    "cancelled",  # It has failed after a cancel, so only a resume by its id does its work.
    "skipped",  # A resume by its id would be refused, for example for a child.
    "unselected",  # It is not among those that `from_step` and the group select.
    "reached",  # The resume of an ancestor takes care of it.
]


class ExclusiveRun(NamedTuple):
    """An ended task of a schedule that allows no overlap."""

    schedule: str
    task_id: str
    is_busy: bool  # Whether another run of the schedule is unfinished.


def retry_of(resume: Operation | ActOnTasks, task_id: str) -> Retry:
    """The command that has the effect of this *resume* on one task."""
    return Retry.resuming(
        task_id,
        resume.from_step,
        resume.visible,
        keeps_keys=resume.keeps_keys,
        keeps_signals=resume.keeps_signals,
    )


def plan(
    state: State, relatives: Relatives, task: Task, retry: Retry, group: str | None
) -> Path | LeftOut:
    """Decide about *task*, which *retry* names. A *group* counts only with a step."""
    has_rule = state.machine_version >= KEPT_CANCEL_FROM
    if retry.from_step is None and compensations.has_compensated(task):
        is_settled = has_rule and compensations.has_failed_after_cancel(task)
        return "cancelled" if is_settled else "compensated"
    if has_rule and compensations.overrides_cancel(task, retry.from_step):
        return "cancelled"
    if retry.from_step is not None and not _is_selected(state, task, retry, group):
        return "unselected"
    path = retries.check(state, relatives, task, retry)
    if not isinstance(path, Refused):
        return path
    found = child_retries.plan(state, relatives, task, retry.visible, may_be_alone=False)
    is_reached = isinstance(found, Obstacle) and found.is_resumed and retry.from_step is None
    return "reached" if is_reached else "skipped"


def excluded_of(resume: Operation, relatives: Relatives, task: Task) -> Task | None:
    """*task* or the nearest of its ancestors, if the *resume* excludes one of them."""
    numbers = resume.excluded
    for member in relatives.lineage(task) if numbers else ():
        if numbers[bisect_right(numbers, member.number) - 1] == member.number:
            return member
    return None


def exclusive_run(state: State, task: Task, path: Path) -> ExclusiveRun | None:
    """The run that the resume of *task* would start again: the task itself, or its root."""
    run = [task, *path.ancestors][-1]
    schedules = state.of(Schedules)
    schedule = schedules.by_key.get(run.spec.schedule or "")
    if schedule is None or schedule.definition.overlap is Overlap.ALLOW:
        return None
    if not run.status.is_final or state.machine_version < FORWARD_RESUME_FROM:
        return None
    return ExclusiveRun(schedule.name, run.id, schedules.is_busy(schedule.name))


def _is_selected(state: State, task: Task, retry: Retry, group: str | None) -> bool:
    qualifies = compensations.has_begun if retry.goes_forward else compensations.has_compensated
    # An operation that began before the upgrade has the name that its group had then.
    versions = (state.machine_version, FORWARD_RESUME_FROM - 1)
    return qualifies(task) and (
        group is None or any(group == compensations.group_of(task, rules) for rules in versions)
    )
