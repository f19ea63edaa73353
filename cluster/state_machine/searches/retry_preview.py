"""Lists what a retry would do with each uncompleted descendant. It changes nothing.

It knows only what is stored, and not what changed code will do. Each query examines a limited
number of tasks. The caller asks again with the result's `next`.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Final, Literal, NamedTuple

from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.archive.search import BLOCK_WORK
from quorate.cluster.state_machine.commands import Refused
from quorate.cluster.state_machine.new_task import NO_EXTRAS
from quorate.cluster.state_machine.queries import EXAMINED_MAX, Query
from quorate.cluster.state_machine.queue_patterns import matches
from quorate.cluster.state_machine.records.error_patterns import first_line
from quorate.cluster.state_machine.records.steps import (
    ERASED,
    ERASURE_AT_STAKE,
    ID_AT_STAKE,
    NO_STAKE,
    STEPS_AT_STAKE,
    WITHDRAWN,
    Step,
    Steps,
)
from quorate.cluster.state_machine.records.tasks import Task, steps_of, tenant_of
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scope import Hides, no_queue
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.step_values import (
    BEGUN_PREFIX,
    CANCEL,
    CLEANUP,
    OPEN,
    THIRD_REPLAY,
    StepStatus,
)
from quorate.cluster.state_machine.tasks import dormancy, retries, step_retries
from quorate.cluster.state_machine.tasks.child_retries import Relatives
from quorate.cluster.state_machine.tasks.commands import Retry

# What a retry does with a child: resume it, replace it by a new task, stop there, or leave it.
Action = Literal["resume", "anew", "stop", "stay"]

_TASK_WORK: Final = 20
_ERROR_CHARACTERS_MAX: Final = 300


class Child(NamedTuple):
    """A descendant. Its parent's steps give the fields up to `is_revived`."""

    id: str
    parent: str
    step: str  # Its path, such as `order#1/charge#1`.
    stake: int  # See `Step.stake`.
    action: Action
    is_completed: bool = False
    error: str | None = None
    is_withdrawn: bool = False  # Whether it is gone, or was cancelled but not by its parent.
    is_revived: bool = False  # Whether its parent goes on from a backup, also without it.
    status: str = "gone"  # That of the task, or `erased` or `hidden`.
    type: str | None = None
    tenant: str | None = None
    completed_steps: int = 0
    has_compensated: bool = False


class Cursor(NamedTuple):
    """Where the preview goes on."""

    queue: str
    anew: dict[str, None]  # The ids of the children that are to start anew.
    pending: tuple[Child, ...]  # The last one is next.


class RetryPreview(NamedTuple):
    """What one query has found. Only the first has the fields after `next`."""

    queue: str
    children: tuple[Child, ...] = ()
    discarded: int = 0  # Completed steps.
    next: Cursor | None = None
    refused: Refused | None = None
    alone: str | None = None  # The refusal that only `may_be_alone` overcomes.
    ancestors: tuple[str, ...] = ()  # Those that have failed, and would go on too.
    is_from_backup: bool = False
    undone: str | None = None  # The task's last step, if it compensates and the retry keeps it.
    was_cancelled: bool = False
    kept_before_compensation: tuple[str, list[str]] | None = None


@dataclass(frozen=True, slots=True)
class PreviewRetry(Query[RetryPreview | None]):
    """What this retry would do; None if the task does not exist."""

    retry: Retry
    place: Cursor | None = None


@answers(PreviewRetry, scope=no_queue, hides=Hides.RESULT)
def preview_retry(state: State, query: PreviewRetry) -> RetryPreview | None:
    """The first query previews the task itself. Later ones list its descendants, depth first."""
    if query.place is None:
        task = lookups.read_task(state, query.retry.task_id)
        return None if task is None else _begin(state, task, query.retry)
    queue, anew, pending = query.place.queue, query.place.anew, list(query.place.pending)
    found, discarded, examined = [], 0, 0
    while pending and examined < EXAMINED_MAX:
        child = pending.pop()
        examined += BLOCK_WORK if state.task(child.id) is None else _TASK_WORK
        task = lookups.read_task(state, child.id)
        if task is None or (task.extras or NO_EXTRAS).parent != child.parent:
            found.append(_gone(child._replace(is_withdrawn=True)))
        elif not matches(query.retry.visible, task.spec.queue):
            found.append(child._replace(status="hidden"))
        else:
            steps = steps_of(task) or Steps(0)
            examined += len(steps.by_name)
            count = step_retries.completed_work(steps.by_name.values())
            discarded += count if child.action == "anew" else 0
            described = child._replace(
                status=task.status,
                type=task.spec.type,
                tenant=tenant_of(task),
                completed_steps=count,
                has_compensated=_last_compensation(steps) is not None,
            )
            found.append(described)
            pending += list(_below(task, steps, child, anew, query.retry))[::-1]
    cursor = Cursor(queue, anew, tuple(pending)) if pending else None
    return RetryPreview(queue, tuple(found), discarded, cursor)


def _begin(state: State, task: Task, retry: Retry) -> RetryPreview:
    queue, relatives = task.spec.queue, Relatives(state, lookups.read_task)
    path = retries.check(state, relatives, task, replace(retry, may_be_alone=True))
    if isinstance(path, Refused):
        return RetryPreview(queue, refused=path)
    plain = retries.check(state, relatives, task, replace(retry, may_be_alone=False))
    lineage_steps = map(steps_of, relatives.lineage(task))
    remembered = [steps.anew for steps in lineage_steps if steps is not None]
    anew = {id_: None for ids in (retry.anew, *remembered) for id_ in ids}
    steps, start = steps_of(task) or Steps(0), retries.start_of(task, retry)
    pending = tuple(_children(task, steps, start, anew, retry))[::-1]
    kept = None if start is None else step_retries.kept_before_compensation(steps, start)
    return RetryPreview(
        queue,
        discarded=step_retries.completed_work(step_retries.lost_steps(steps, start)),
        next=Cursor(queue, anew, pending) if pending else None,
        alone=plain.detail if isinstance(plain, Refused) else None,
        ancestors=tuple([task.id for task in path.ancestors if task.status.is_final]),
        is_from_backup=steps.dormant_at is not None,
        undone=None if start else _last_compensation(steps),
        was_cancelled=CANCEL in steps.by_name,
        kept_before_compensation=kept,
    )


def _last_compensation(steps: Steps) -> str | None:
    for step in reversed(steps.by_name.values()):
        # A retry adds its traces at the end, although their steps came earlier.
        if step.compensates or (step.inputs and not step.name.startswith(BEGUN_PREFIX)):
            return None if step.compensates in (None, CLEANUP) else step.name
    return None


def _below(
    task: Task, steps: Steps, above: Child, anew: dict[str, None], retry: Retry
) -> Iterator[Child]:
    """The children of *task*, which *above* describes. If it starts anew, so do they all."""
    if above.action == "stay":
        return
    start = next(iter(steps.by_name.values()), None) if above.action == "anew" else None
    for child in _children(task, steps, start, anew, retry):
        action = "anew" if above.action == "anew" else child.action
        yield child._replace(step=f"{above.step}/{child.step}", action=action)


def _children(
    task: Task, steps: Steps, start: Step | None, anew: dict[str, None], retry: Retry
) -> Iterator[Child]:
    """The children that have not completed, and those that a retry from *start* discards."""
    lost = dict.fromkeys(step_retries.lost_steps(steps, start, is_resume=retry.is_resume))
    is_revived = start is None and steps.dormant_at is not None
    if start is not None and retry.goes_forward and task.id == retry.task_id:
        lost, start = dict.fromkeys(step_retries.unfinished_steps(steps, start)), None
    if is_revived:
        lost = dict.fromkeys(steps.interrupted_steps() + dormancy.replaced_steps(steps, anew))
    for step in steps.by_name.values():
        is_completed = step.status is StepStatus.COMPLETED
        if step.task_id is None or step.is_dependency or (is_completed and step not in lost):
            continue
        action: Action = "stay"
        if start is not None and step.added >= start.added:
            action = "anew"
        elif step in lost and is_revived and step.task_id not in anew and step.stake != ERASED:
            action = "resume"
        elif step in lost:
            stake_min = ID_AT_STAKE if step.status is OPEN else NO_STAKE
            action = _action(task, step.task_id, max(step.stake, stake_min), anew)
        error = first_line(step.outcome.error)[:_ERROR_CHARACTERS_MAX] if step.outcome else ""
        yield Child(
            id=step.task_id,
            parent=task.id,
            step=step.name,
            stake=step.stake,
            action=action,
            is_completed=is_completed,
            error=error or None,
            is_withdrawn=step.fate == WITHDRAWN,
            is_revived=is_revived,
        )
    # Then the children whose steps an earlier retry has discarded.
    last = step_retries.place_of(steps, start)
    for name, child in (steps.resumable or {}).items():
        if name not in steps.by_name:
            is_later = start is not None and child.place > last
            action = "anew" if is_later else _action(task, child.task_id, child.stake, anew)
            yield Child(child.task_id, task.id, name, child.stake, action)


def _action(parent: Task, child_id: str, stake: int, anew: dict[str, None]) -> Action:
    if stake >= ERASURE_AT_STAKE:
        return "stay" if stake == ERASED else "resume"
    is_replaced = child_id in anew or stake == NO_STAKE or parent.spec.plain.replay < THIRD_REPLAY
    return "anew" if is_replaced else "resume"


def _gone(child: Child) -> Child:
    """*child* with the action that applies if its task no longer exists."""
    if child.stake == ERASED:
        return child._replace(status="erased", error=None)
    if child.action != "resume":
        return child
    if child.is_revived:
        return child._replace(action="stay")
    return child._replace(action="stop" if child.stake >= STEPS_AT_STAKE else "anew")
