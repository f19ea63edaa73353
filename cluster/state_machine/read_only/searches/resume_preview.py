"""Says what a resume would do: which steps run again, and which other tasks it reaches.

It changes nothing, and does not know what changed code will do. Each query examines a limited
number of tasks. The caller asks again with the result's `next`.
"""

from __future__ import annotations

from collections.abc import Container, Iterator
from dataclasses import dataclass
from typing import ClassVar, Final, Literal, NamedTuple

from quorate.base.values.new_task import NO_EXTRAS
from quorate.base.values.step_values import (
    CANCEL,
    KEY_SEPARATOR,
    OPEN,
    THIRD_REPLAY,
    TIMEOUT_PREFIX,
    TIMER_PREFIX,
    StepKind,
    StepStatus,
)
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.archive.search import BLOCK_WORK, Search
from quorate.cluster.state_machine.commands import Refused
from quorate.cluster.state_machine.operations import ancestors, resumes
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.filtered_actions import ACTIONS
from quorate.cluster.state_machine.operations.overtaking import Overtaking
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.queries import EXAMINED_MAX, Query
from quorate.cluster.state_machine.queue_patterns import Patterns, matches
from quorate.cluster.state_machine.records import pauses
from quorate.cluster.state_machine.records.steps import ERASED, UNWANTED, Step, Steps
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.records.text_search import with_content
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scope import Hides, UsesQueue, no_queue
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import at_most_once, retries
from quorate.cluster.state_machine.tasks.commands import Retry
from quorate.cluster.state_machine.workflows.steps import (
    compensations,
    dependencies,
    later_signals,
    resumable_children,
    settling,
    step_keys,
    step_losses,
    step_roles,
    unpausing,
)
from quorate.cluster.state_machine.workflows.steps.child_retries import Path, Relatives
from quorate.cluster.state_machine.workflows.steps.step_roles import name_of

NAMES_MAX: Final = 50  # In each list that a user sees.
_TASK_WORK: Final = 50
_STEP_WORK: Final = 2
_COMPLETED: Final = StepStatus.COMPLETED


class StepLists(NamedTuple):
    """Names of steps. A list that is too long is cut after `NAMES_MAX` + 1."""

    again: tuple[str, ...]
    stay: tuple[str, ...]
    new_keys: tuple[str, ...]  # Those of `again` that get new keys.
    compensations: tuple[str, ...]
    unfinished: tuple[str, ...]  # The compensations that have begun, and have not completed.
    signals: tuple[str, ...]  # Those that have arrived after the first step that runs again.


class Settled(NamedTuple):
    """The names of the steps that a resume settles, and what a person must know about that."""

    given: tuple[str, ...]
    passed: tuple[str, ...]
    accepted: tuple[str, ...]
    may_repeat: bool  # Whether an accepted step runs again, with its new inputs.
    is_encrypted: bool  # Whether a given result must be encrypted.
    past_from: str | None  # See `compensations.past_step`.
    past_to_finish: tuple[str, ...]  # As in `compensations`.
    failed: tuple[str, ...]


class Relative(NamedTuple):
    """A descendant, or a dependant that has no *step*. `ListRelatives` adds the last fields."""

    id: str
    of: str  # Its parent or its dependency.
    step: str | None  # Its path, such as `order#1/charge#1`.
    # It goes on, runs from its start under its old id, is replaced with new keys, or stays.
    action: Literal["resume", "rerun", "replace", "stay"]
    status: str = "gone"  # That of the task, or `erased` or `hidden`.
    type: str | None = None
    has_begun: bool = False  # Whether it has ended with compensations, finished or not.
    may_rerun: bool = True  # False if a person has cancelled one of its descendants.


class Candidate(NamedTuple):
    """A task that a resume examines."""

    id: str
    queue: str
    type: str
    left_out: resumes.LeftOut | None
    refused: Refused | None  # Why it is `skipped`.
    group: str | None  # Set if it has begun to compensate.
    ancestors: tuple[str, ...]
    relatives: tuple[Relative, ...]  # Its children and dependants.
    is_from_backup: bool
    cancel: Literal["kept", "overridden"] | None  # What becomes of a person's cancel.
    steps: StepLists
    causes: tuple[str, ...]  # See `compensations.causes_of`.
    forward_from: str | None  # See `compensations.forward_step`.
    run: resumes.ExclusiveRun | None  # Set if it belongs to a schedule that allows no overlap.
    number: int  # See `Task.number`.
    age_ms: int  # How long ago the keys that it uses again may have been used first.
    settled: Settled
    is_paused: bool  # Whether it has a pause, and so has not ended.
    is_overtaken: bool = False  # Only for a resume by id, which the gateway then may refuse.


@dataclass(frozen=True, slots=True)
class PreviewResume(Query[Candidate | None]):
    """What a resume by id would do; None if the task does not exist."""

    retry: Retry


@answers(PreviewResume, scope=no_queue, hides=Hides.RESULT)
def preview_resume(state: State, query: PreviewResume) -> Candidate | None:
    """Preview one task. A resume by id ignores a schedule's ban on overlaps."""
    task, relatives = (
        lookups.read_task(state, query.retry.task_id),
        Relatives(state, lookups.read_task),
    )
    if task is None:
        return None
    path = retries.check(state, relatives, task, query.retry)
    left_out: resumes.LeftOut | None = None if isinstance(path, Path) else "skipped"
    overtaking = Overtaking(state, relatives, OperationKind.RESUME, takes_overtaken=False)
    found = _candidate(state, relatives, task, query.retry, left_out)
    return found._replace(is_overtaken=overtaking.by_any_task(task))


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
    action = ACTIONS[query.resume.action]
    task_filter = query.resume.filter.in_wall_time(state.calendar_offset_ms)
    search = Search(state, task_filter, among=action.applies_to_archived)
    relatives = Relatives(state, lookups.read_task)
    resume, found, examined = query.resume, [], 0
    overtaking = Overtaking(state, relatives, resume.action, takes_overtaken=resume.takes_overtaken)
    for visit in with_content(search.oldest_first(query.cursor), task_filter, state.read):
        examined += visit.examined + visit.surcharge
        if (task := visit.task) is not None and action.applies(state, task):
            retry = resumes.retry_of(resume, task.id)
            path = resumes.plan(state, relatives, task, retry, resume.group)
            if not isinstance(path, str) and overtaking.by_any_task(task):
                path = "overtaken"
            one = _candidate(state, relatives, task, retry, path if isinstance(path, str) else None)
            run = None if isinstance(path, str) else resumes.exclusive_run(state, task, path)
            found.append(one._replace(run=run))
            examined += _TASK_WORK + _STEP_WORK * len((steps_of(task) or Steps(0)).by_name)
            examined += ancestors.ANCESTOR_COST * len(one.ancestors)
        if examined + overtaking.examined + BLOCK_WORK * len(relatives.archived) >= EXAMINED_MAX:
            return Candidates(tuple(found), visit.cursor, state.newest_arrival)
    return Candidates(tuple(found), None, state.newest_arrival)


class FoundRelatives(NamedTuple):
    """What one query has found."""

    found: tuple[Relative, ...]
    next: tuple[Relative, ...]


@dataclass(frozen=True, slots=True)
class ListRelatives(Query[FoundRelatives]):
    """These relatives of a `Candidate`, and their own, depth first."""

    pending: tuple[Relative, ...]
    visible: Patterns = None  # Of a task in another queue, it tells only the status `hidden`.


@answers(ListRelatives, scope=no_queue, hides=Hides.NOTHING)
def list_relatives(state: State, query: ListRelatives) -> FoundRelatives:
    """Look each one up. A dependant is left out unless it would be resumed."""
    pending, found, examined = list(reversed(query.pending)), [], 0
    while pending and examined < EXAMINED_MAX:
        one = pending.pop()
        examined += BLOCK_WORK if state.task(one.id) is None else _TASK_WORK
        task = lookups.read_task(state, one.id)
        is_visible = task is not None and matches(query.visible, task.spec.queue)
        if one.step is None and not (
            task and is_visible and dependencies.is_stranded(task, one.of)
        ):
            continue
        if task is None or (one.step and (task.extras or NO_EXTRAS).parent != one.of):
            gone = one._replace(action="rerun" if one.may_rerun else "stay")
            found.append(gone if one.action == "resume" else one)
        elif not is_visible:
            found.append(one._replace(status="hidden"))
        else:
            examined += len((steps_of(task) or Steps(0)).by_name)
            found.append(_described(state, one, task))
            pending += reversed(list(_below(found[-1], task)))
    return FoundRelatives(tuple(found), tuple(reversed(pending)))


def _candidate(
    state: State, relatives: Relatives, task: Task, retry: Retry, left_out: resumes.LeftOut | None
) -> Candidate:
    steps, start = steps_of(task) or Steps(0), retries.start_of(task, retry)
    settlement = settling.plan(task, retry)
    lost = [step for step in retries.lost_steps(task, retry) if step not in settlement.given]
    keeps_cancel = CANCEL in steps.by_name and steps.by_name[CANCEL] not in lost
    is_paused = pauses.has_pause(task)
    if is_paused:
        lost = [] if unpausing.named_pauses(task, retry) else _paused_steps(task)
    elif not keeps_cancel:
        lost = list(dict.fromkeys([*lost, *_begun_again(steps, start)]))
    renewed, replaced = _renewed(steps, None if retry.goes_forward else start, lost)
    checked = retries.check(state, relatives, task, retry) if left_out else None
    has_cancel = step_losses.is_called_off(task) or retries.keeps_cancel(relatives, task, retry)
    forward = None if is_paused else compensations.forward_step(task)
    has_run = task.run is not None and task.run.deliveries > 0
    used = [step.created_ms for step in lost if step_roles.is_work(step) and step not in renewed]
    first_ms = min(used, default=state.now.wall_ms) if task.spec.has_steps else task.created.wall_ms
    failed = list(filter(None, map(steps.named, retry.failed)))
    settled = [*settlement.given, *settlement.passed, *failed]
    return Candidate(
        id=task.id,
        queue=task.spec.queue,
        type=task.spec.type,
        left_out=left_out,
        refused=checked if isinstance(checked, Refused) else None,
        group=compensations.group_of(task, state.machine_version)
        if compensations.has_begun(task)
        else None,
        ancestors=tuple([ancestor.id for ancestor in relatives.lineage(task)][1:]),
        relatives=() if left_out else tuple(_relatives(task, lost, renewed, replaced)),
        is_from_backup=steps.dormant_at is not None,
        cancel=("kept" if keeps_cancel or start is None else "overridden") if has_cancel else None,
        steps=_lists(steps, start, [] if left_out else lost, renewed, settled),
        causes=tuple(compensations.causes_of(task)[: NAMES_MAX + 1]),
        forward_from=forward.name if forward else None,
        run=None,
        number=task.number,
        age_ms=state.now.wall_ms - first_ms if has_run else 0,
        settled=_settled(task, settlement, failed),
        is_paused=is_paused,
    )


def _paused_steps(task: Task) -> list[Step]:
    """The paused functions of *task*, and the steps of the children that have a pause."""
    tasks, still_open = task.spec.tables.tasks, (steps_of(task) or Steps(0)).open_steps()
    children = {
        step: tasks.get(step.task_id or "") for step in still_open if not step.is_dependency
    }
    return [
        step
        for step, child in children.items()
        if step.is_paused or (child and pauses.has_pause(child))
    ]


def _begun_again(steps: Steps, start: Step | None) -> list[Step]:
    """The traces of the steps that run again, unless the handler only goes on to compensate."""
    if any(compensations.list_begun(steps)) and (start is None or start.compensates is not None):
        return []
    return [step for step in steps.by_name.values() if step_roles.is_lone_trace(steps, step)]


def _renewed(
    steps: Steps, start: Step | None, lost: list[Step]
) -> tuple[list[Step], Container[str]]:
    """The *lost* steps that get new keys, and the replaced children of earlier resumes."""
    if start is None:
        return [], ()
    kept = step_keys.kept_keys(steps, start)
    renewed = [step for step in lost if name_of(step) not in kept]
    return renewed, resumable_children.replaced_children(steps, start, kept)


def _settled(task: Task, settlement: settling.Settlement, failed: list[Step]) -> Settled:
    given, passed, accepted = [tuple(map(name_of, named)) for named in settlement]
    rerun = [step for step in settlement.accepted if step not in settlement.given]
    known = (steps_of(task) or Steps(0)).by_name.values() if given else ()
    is_encrypted = any(KEY_SEPARATOR in (step.inputs or "") for step in known)
    is_paused = pauses.has_pause(task)
    start = None if is_paused else compensations.past_step(task)
    later = () if is_paused else tuple([step.name for step in compensations.past_to_finish(task)])
    may_repeat = not all(map(settling.has_completed, rerun))
    past_from = start.name if start else None
    return Settled(
        given,
        passed,
        accepted,
        may_repeat,
        is_encrypted,
        past_from,
        later,
        tuple(map(name_of, failed)),
    )


def _lists(
    steps: Steps, start: Step | None, lost: list[Step], renewed: list[Step], settled: list[Step]
) -> StepLists:
    """Sort the steps by what a resume from *start* does, which discards the *lost* ones."""
    begun = dict(compensations.list_begun(steps))  # Whether each has completed, by name.
    # A workflow that goes on from a step does not come to its compensations again.
    skipped = begun if start is not None and start.compensates is None else {}
    gone = dict.fromkeys(lost)
    shown = [step for step in steps.by_name.values() if _is_of_handler(steps, step)]
    shown = [step for step in shown if step in gone or step.status is not OPEN]
    own = {step: name_of(step) for step in shown if step not in settled}
    keyed = [name_of(step) for step in renewed if step in own and step.kind is not StepKind.SLEEP]
    lists = {
        "again": [name for step, name in own.items() if step in gone and name not in skipped],
        "stay": [name for step, name in own.items() if step not in gone and name not in begun],
        "new_keys": [name for name in keyed if name not in skipped],
        "compensations": [name for name, is_completed in begun.items() if is_completed],
        "unfinished": [name for name, is_completed in begun.items() if not is_completed],
        "signals": [step.name for step in later_signals.since(steps, start)] if start else [],
    }
    return StepLists(**{field: tuple(names[: NAMES_MAX + 1]) for field, names in lists.items()})


def _is_of_handler(steps: Steps, step: Step) -> bool:
    """Whether a user can name *step* in `from_step`, and it is no signal."""
    if step.name.startswith(TIMEOUT_PREFIX):  # It matters only if it has passed.
        return step.status is _COMPLETED
    is_wait = step.kind is StepKind.SLEEP and not step.name.startswith(TIMER_PREFIX)
    return is_wait or step_roles.is_work(step) or step_roles.is_lone_trace(steps, step)


def _relatives(
    task: Task, lost: list[Step], renewed: list[Step], earlier_replaced: Container[str]
) -> Iterator[Relative]:
    """The children of *task* that have not completed or are replaced, and its dependants."""
    steps, gone, replaced = steps_of(task) or Steps(0), dict.fromkeys(lost), dict.fromkeys(renewed)
    for step in steps.by_name.values():
        if step.task_id is None or step.is_dependency:
            continue
        child = Relative(step.task_id, task.id, step.name, "resume" if step in gone else "stay")
        child = child._replace(may_rerun=child.id not in (steps.cancelled_below or ()))
        if step in replaced or (step in gone and task.spec.plain.replay < THIRD_REPLAY):
            yield child._replace(action="replace")
        elif step.stake == ERASED:
            yield child._replace(action="stay", status="erased")
        elif step.status is not _COMPLETED and (step in gone or step.status is not OPEN):
            yield child
    for name, earlier in (steps.resumable or {}).items():  # An earlier resume has discarded these.
        if name not in steps.by_name and earlier.stake != ERASED and not pauses.has_pause(task):
            child = Relative(earlier.task_id, task.id, name, "resume")
            if name in earlier_replaced:
                child = child._replace(action="replace")
            elif earlier.stake == UNWANTED:
                child = child._replace(action="stay")
            yield child._replace(may_rerun=child.id not in (steps.cancelled_below or ()))
    for dependant in steps.stranded or ():
        yield Relative(dependant, task.id, None, "resume")


def _described(state: State, one: Relative, task: Task) -> Relative:
    goes_on = one.step is None or resumable_children.can_resume(task) or not task.status.is_final
    if one.action == "resume" and goes_on and at_most_once.is_cut_off(state, task):
        one = one._replace(action="rerun")
    return one._replace(
        action="stay" if one.action == "resume" and not goes_on else one.action,
        status=task.status,
        type=task.spec.type,
        has_begun=compensations.has_begun(task),
    )


def _below(above: Relative, task: Task) -> Iterator[Relative]:
    """The relatives of *task*, which *above* describes. If it is replaced, so are its children."""
    if above.action == "stay":
        return
    renewed = list((steps_of(task) or Steps(0)).by_name.values()) * (above.action == "replace")
    lost = _paused_steps(task) if pauses.has_pause(task) else step_losses.lost_going_on(task)
    earlier = (steps_of(task) or Steps(0)).resumable if renewed else None
    for one in _relatives(task, lost, renewed, earlier or ()):
        if one.step is not None:
            yield one._replace(step=f"{above.step}/{one.step}")
        elif not renewed:
            yield one
