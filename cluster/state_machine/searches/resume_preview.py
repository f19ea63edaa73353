"""Says what a resume would do with each workflow: which steps run again, and which stay.

It changes nothing. Each query examines a limited number of tasks. The caller asks again with the
result's `next`. `ListStranded` serves the same preview: it finds the tasks that were cancelled
because a dependency has failed.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import ClassVar, Final, NamedTuple

from quorate.cluster.frozen_texts import BY_DEPENDENCY
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.archive.search import BLOCK_WORK, Search
from quorate.cluster.state_machine.commands import Refused
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.operations import ancestors, resumes
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.filtered_actions import ACTIONS
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.queries import EXAMINED_MAX, Query, Sees
from quorate.cluster.state_machine.records.steps import Step, Steps
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.records.text_search import with_content
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scope import Hides, UsesQueue, no_queue
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.step_values import TIMER_PREFIX, StepKind, StepStatus
from quorate.cluster.state_machine.tasks import compensations, later_signals, retries, step_retries
from quorate.cluster.state_machine.tasks.child_retries import Relatives
from quorate.cluster.state_machine.tasks.commands import Retry

NAMES_MAX: Final = 50  # In each list that a user sees.
_TASK_WORK: Final = 50
_STEP_WORK: Final = 2
_TIMEOUT_PREFIX: Final = "timeout:"
_COMPLETED: Final = StepStatus.COMPLETED


class StepLists(NamedTuple):
    """Names of steps. A list that is too long is cut after `NAMES_MAX` + 1."""

    again: tuple[str, ...]
    stay: tuple[str, ...]
    compensations: tuple[str, ...]
    unfinished: tuple[str, ...]  # The compensations that have begun, and have not completed.
    signals: tuple[str, ...]  # Those that have arrived after the first step that runs again.


class Candidate(NamedTuple):
    """A task that a resume examines."""

    id: str
    queue: str
    type: str
    left_out: resumes.LeftOut | None
    refused: Refused | None  # Why it is `skipped`.
    group: str | None  # Set if it has begun to compensate.
    ancestors: tuple[str, ...]
    has_children: bool
    is_from_backup: bool
    is_cancelled: bool
    overrides_cancel: bool  # See `compensations.overrides_cancel`.
    steps: StepLists
    causes: tuple[str, ...]  # See `compensations.causes_of`.
    forward_from: str | None  # See `compensations.forward_step`.
    run: resumes.ExclusiveRun | None  # Set if it belongs to a schedule that allows no overlap.
    number: int  # See `Task.number`.
    root_number: int  # The number of its topmost ancestor, or its own.


@dataclass(frozen=True, slots=True)
class PreviewResume(Query[Candidate | None]):
    """What a resume by id would do; None if the task does not exist."""

    retry: Retry


@answers(PreviewResume, scope=no_queue, hides=Hides.RESULT)
def preview_resume(state: State, query: PreviewResume) -> Candidate | None:
    """Preview one task. With `from_step`, it need not have begun to compensate."""
    task = lookups.read_task(state, query.retry.task_id)
    if task is None:
        return None
    found = _candidate(state, Relatives(state, lookups.read_task), task, query.retry, None)
    if found.refused is None:
        return found._replace(left_out=None)
    is_next_step_due = _is_undone(task, query.retry) and task.status in retries.RETRYABLE
    return found._replace(left_out="compensated" if is_next_step_due else "skipped")


class Candidates(NamedTuple):
    """What one query has found, oldest first."""

    tasks: tuple[Candidate, ...]
    next: int | None
    arrival: int  # For `ActOnTasks.ended_by`.


@dataclass(frozen=True, slots=True)
class ListResumable(Query[Candidates]):
    """What a resume by filters would do."""

    skips_lost_bodies: ClassVar[bool] = True
    resume: ActOnTasks
    cursor: int = 0


@answers(
    ListResumable, scope=lambda query: (UsesQueue(query.resume.filter.queue),), hides=Hides.NOTHING
)
def list_resumable(state: State, query: ListResumable) -> Candidates:
    """Search oldest first, so that an ancestor comes before its descendants."""
    action = ACTIONS[OperationKind.RESUME]
    task_filter = query.resume.filter.in_wall_time(state.calendar_offset_ms)
    search = Search(state, task_filter, among=action.applies_to_archived)
    relatives = Relatives(state, lookups.read_task)
    found, examined = [], 0
    for visit in with_content(search.oldest_first(query.cursor), task_filter, state.read):
        examined += visit.examined + visit.surcharge
        if (task := visit.task) is not None and action.applies(state, task):
            retry = resumes.retry_of(query.resume, task.id)
            found.append(_candidate(state, relatives, task, retry, query.resume.group))
            examined += _TASK_WORK + _STEP_WORK * len((steps_of(task) or Steps(0)).by_name)
            examined += ancestors.ANCESTOR_COST * len(found[-1].ancestors)
        if examined + BLOCK_WORK * len(relatives.archived) >= EXAMINED_MAX:
            return Candidates(tuple(found), visit.cursor, state.newest_arrival)
    return Candidates(tuple(found), None, state.newest_arrival)


class Stranded(NamedTuple):
    """Tasks that their dependencies have cancelled, oldest first. Children are left out."""

    tasks: tuple[tuple[str, str], ...]  # The id of each, and that of the dependency.
    next: int | None


@dataclass(frozen=True, slots=True)
class ListStranded(Query[Stranded]):
    """The tasks that are younger than the one whose number is *cursor*."""

    skips_lost_bodies: ClassVar[bool] = True
    cursor: int
    sees: Sees | None = None


@answers(ListStranded, scope=no_queue, hides=Hides.RECORDS)
def list_stranded(state: State, query: ListStranded) -> Stranded:
    """Search oldest first, so that a dependency comes before its dependants."""
    search = Search(state, TaskFilter(TaskStatus.CANCELLED, skips_children=True), sees=query.sees)
    found: list[tuple[str, str]] = []
    examined = 0
    for visit in search.oldest_first(query.cursor):
        examined += visit.examined + visit.surcharge
        if (task := visit.task) and task.run and BY_DEPENDENCY.matches(task.run.error):
            all_steps = (steps_of(task) or Steps(0)).by_name.values()
            ended = [step for step in all_steps if step.is_dependency and step.outcome is not None]
            failed = [step for step in ended if step.status is not _COMPLETED]
            found += [(task.id, step.task_id or "") for step in failed]
            examined += len(all_steps)
        if examined >= EXAMINED_MAX:
            return Stranded(tuple(found), visit.cursor)
    return Stranded(tuple(found), None)


def _candidate(
    state: State, relatives: Relatives, task: Task, retry: Retry, group: str | None
) -> Candidate:
    steps = steps_of(task) or Steps(0)
    path = resumes.plan(state, relatives, task, retry, group)
    # A string is the reason why the task is left out. A retry's check then gives the refusal.
    checked = retries.check(state, relatives, task, retry) if isinstance(path, str) else path
    lineage, forward = list(relatives.lineage(task)), compensations.forward_step(task)
    has_group = compensations.has_begun(task)
    goes_on = not _is_undone(task, retry)
    return Candidate(
        id=task.id,
        queue=task.spec.queue,
        type=task.spec.type,
        left_out=path if isinstance(path, str) else None,
        refused=checked if isinstance(checked, Refused) else None,
        group=compensations.group_of(task, state.machine_version) if has_group else None,
        ancestors=tuple([ancestor.id for ancestor in lineage[1:]]),
        has_children=bool(steps.children or steps.resumable),
        is_from_backup=steps.dormant_at is not None,
        is_cancelled=task.status is TaskStatus.CANCELLED,
        overrides_cancel=compensations.overrides_cancel(task, retry.from_step),
        steps=_lists(steps, retries.start_of(task, retry), retry, goes_on=goes_on),
        causes=tuple(compensations.causes_of(task)[: NAMES_MAX + 1]),
        forward_from=forward.name if forward else None,
        run=None if isinstance(path, str) else resumes.exclusive_run(state, task, path),
        number=task.number,
        root_number=lineage[-1].number,
    )


def _is_undone(task: Task, retry: Retry) -> bool:
    return retry.from_step is None and compensations.has_compensated(task)


def _lists(steps: Steps, start: Step | None, retry: Retry, *, goes_on: bool) -> StepLists:
    """Sort the steps by what a resume from *start* does. The *lost* steps are those it discards."""
    if start is not None and retry.goes_forward:
        lost = dict.fromkeys(step_retries.unfinished_steps(steps, start))
    else:
        lost_steps = step_retries.lost_steps(steps, start, is_resume=True) if goes_on else ()
        lost = dict.fromkeys(lost_steps)
    begun = dict(compensations.list_begun(steps))  # Whether each has completed, by name.
    # A workflow that starts over does not come to its compensations again.
    repeats_compensations = start is None or start.compensates is not None
    again, stay = [], []
    for step in _of_handler(steps):
        is_compensation = step.name in begun
        if step in lost and (repeats_compensations or not is_compensation):
            again.append(step.name)
        elif step not in lost and not is_compensation:  # Compensations have their own lists.
            stay.append(step.name)
    signals = [] if start is None else later_signals.since(steps, start)
    lists = {
        "again": again,
        "stay": stay,
        "compensations": [name for name, is_completed in begun.items() if is_completed],
        "unfinished": [name for name, is_completed in begun.items() if not is_completed],
        "signals": [step.name for step in signals],
    }
    return StepLists(**{field: tuple(names[: NAMES_MAX + 1]) for field, names in lists.items()})


def _of_handler(steps: Steps) -> Iterator[Step]:
    """The steps that a user can name in `from_step`, without signals and Quorate's notes."""
    for step in steps.by_name.values():
        is_wait = step.kind is StepKind.SLEEP and not step.name.startswith(TIMER_PREFIX)
        if step.name.startswith(_TIMEOUT_PREFIX):  # It matters only if it has passed.
            is_wait = step.status is _COMPLETED
        if is_wait or step_retries.is_work(step):
            yield step
