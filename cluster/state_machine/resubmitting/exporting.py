"""Reads a workflow from the state of a backup, as the commands that bring it back.

It changes nothing. The commands have large values in full, and their sender must upload those.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import msgspec

from quorate.base.values import payloads
from quorate.base.values.frozen_texts import DORMANT, INCOMPLETE, RESUBMITTED
from quorate.base.values.new_task import NO_EXTRAS, NewTask
from quorate.base.values.payloads import Payload
from quorate.base.values.step_values import OPEN, StepKind, StepStatus
from quorate.cluster.state_machine import calendar
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.model import COMPLETED, FAILED, TaskStatus, due_ms
from quorate.cluster.state_machine.records.steps import (
    NO_ATTEMPTS,
    STEPS_AT_STAKE,
    Step,
    StepOutcome,
    Steps,
    children_of,
)
from quorate.cluster.state_machine.records.tasks import Task, TaskRun, steps_of
from quorate.cluster.state_machine.resubmitting.commands import (
    OF_STEP,
    OF_STEPS,
    DiscardedStep,
    Resubmit,
    SavedRun,
    SavedStep,
)
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.uploads.queries import read_whole
from quorate.cluster.state_machine.workflows.steps import compensations

# The limits of one command. A larger record has a command of its own.
RECORDS_MAX: Final = 500
BYTES_MAX: Final = 256 << 10

_ERROR_CHARACTERS_MAX: Final = 16_384
_INCOMPLETE: Final = INCOMPLETE.message(
    "only a part of this workflow has come back from a backup so far. If `quorate "
    "resubmit --workflows` was interrupted, repeat it"
)
_OF_CHILDREN: Final = (
    "Children that were deleted since may have compensated, and have then used up their step keys:"
    " check each that had not completed, also the failed ones. Pause the queues before the retry."
    " After it, send each such child back with `quorate cancel --force CHILD` and"
    " `quorate resume CHILD --from STEP --new-keys`."
)
_OF_TENANTS: Final = "Tenants that were erased or cancelled since are back: erase them first."

# A string is the id of a task whose records are complete: see `Resubmit.whole`.
_Record = NewTask | SavedRun | SavedStep | DiscardedStep | str


def commands(
    state: State, root: Task, time: str, records_max: int = RECORDS_MAX
) -> Iterator[Resubmit]:
    """The commands for *root* and its descendants, in order. *time* is that of the backup."""
    batch: list[_Record] = []
    size = 0
    for records in _tree(state, root, is_awaited=True):
        added_size = len(msgspec.msgpack.encode(records))
        if batch and (len(batch) + len(records) > records_max or size + added_size > BYTES_MAX):
            yield _command(state, root, batch, error="")  # Only the last command has the error.
            batch, size = [], 0
        batch += records
        size += added_size
    yield _command(state, root, batch, _error(root, time))


def _command(state: State, root: Task, records: list[_Record], error: str) -> Resubmit:
    return Resubmit(
        root.id,
        source=state.now.index,
        tasks=tuple([record for record in records if isinstance(record, NewTask)]),
        runs=tuple([record for record in records if isinstance(record, SavedRun)]),
        steps=tuple([record for record in records if isinstance(record, SavedStep)]),
        discarded=tuple([record for record in records if isinstance(record, DiscardedStep)]),
        whole=tuple([record for record in records if isinstance(record, str)]),
        error=error,
    )


def _error(root: Task, time: str) -> str:
    """The root's error, which tells the user what to check and how to go on."""
    earlier = (root.run or TaskRun()).error if root.status is FAILED else f"it was {root.status}"
    steps = steps_of(root) or Steps(0)
    start = " --from STEP --new-keys" if compensations.has_compensated(root) else ""
    sentences = (
        f"this workflow is from a backup of {time}, which lacks all that came later.",
        (
            "Later steps and children run again with the same step keys, and an overdue timeout"
            " fires at once."
        ),
        _OF_CHILDREN if steps.children or steps.resumable else "",
        _OF_TENANTS if root.spec.tenant or steps.children else "",
        'See "Recovered workflows" in the manual. If it is safe, go on with',
        f"`quorate resume {root.id}{start}`. In the backup: {earlier}",
    )
    return RESUBMITTED.message(" ".join(filter(None, sentences)))[:_ERROR_CHARACTERS_MAX]


def _tree(state: State, task: Task, *, is_awaited: bool) -> Iterator[list[_Record]]:
    """Yield the records of *task* and its descendants, in groups that must stay together.

    An unfinished task becomes dormant (`workflows/steps/dormancy.py`) if it *is_awaited*. Otherwise
    it was being cancelled.
    """
    steps = steps_of(task) or Steps(0)
    goes_on = is_awaited and not task.status.is_final
    yield [_new_task(state, task), _run(state, task, steps, goes_on=goes_on)]
    # Open steps are saved as cancelled, so they get the positions after those that have ended.
    positions = {step.name: at for at, step in enumerate(steps.open_steps(), start=steps.ended + 1)}
    for step in steps.by_name.values():
        saved = _step(state, task, step)
        yield [_interrupted(saved, step, positions[step.name]) if step.status is OPEN else saved]
    counts, resumable = steps.discarded or {}, steps.resumable or {}
    for name in {**counts, **resumable}:
        yield [DiscardedStep(task.id, name, counts.get(name, 0), resumable.get(name))]
    awaited = dict.fromkeys(children_of(steps.open_steps()) if goes_on else [])
    for child_id in dict.fromkeys(children_of(steps.by_name.values()) + steps.resumable_children()):
        child = state.answer(lookups.read_task, child_id, {})
        if child is not None and (child.extras or NO_EXTRAS).parent == task.id:
            yield from _tree(state, child, is_awaited=child_id in awaited)
    yield [task.id]


def _new_task(state: State, task: Task) -> NewTask:
    extras = task.extras and task.extras._replace(debounce=None)
    payload = state.answer(read_whole, task.payload, {})
    run_at_ms = calendar.run_date_ms(state, task)
    spec = task.spec.plain._replace(is_urgent=False, implicit=None)
    return NewTask(task.id, payload, spec, run_at_ms=run_at_ms, extras=extras)


def _run(state: State, task: Task, steps: Steps, *, goes_on: bool) -> SavedRun:
    run = task.run or TaskRun()
    status, error = task.status, run.error and run.error[:_ERROR_CHARACTERS_MAX]
    if not task.spec.is_child:  # The root is a dead letter. It gets its real error once whole.
        status, error = FAILED, _INCOMPLETE
    elif not status.is_final:
        status = TaskStatus.CANCELLED
        error = DORMANT if goes_on else None
    result = run.result if status is COMPLETED else None
    dormant_at = steps.ended if goes_on else steps.dormant_at
    return SavedRun(
        status=status,
        error=error,
        result=_read(state, result),
        content_type=None if result is None else run.result_content_type,
        is_large=payloads.is_large(result),
        progress=_read(state, run.progress),
        progress_content_type=run.progress_content_type,
        attempts=run.attempts,
        deliveries=run.deliveries,
        cancel_requested=run.cancel_requested,
        other_code_was_cut_off=run.other_code_was_cut_off,
        signal_ids=tuple((steps.signal_ids or {}).items()),
        **{name: getattr(steps, name) for name in OF_STEPS},
    )._replace(ended=steps.ended + steps.open, dormant_at=dormant_at)


def _step(state: State, task: Task, step: Step) -> SavedStep:
    outcome, attempts = step.outcome or StepOutcome(), step.attempts
    is_backoff = attempts is not None and step.order > 0 and not attempts.waits_for_limit
    if step.is_paused:  # The resume of its workflow gives it all its attempts again.
        attempts = NO_ATTEMPTS
    until_ms = due_ms(step.order) if step.kind is StepKind.SLEEP or is_backoff else None
    return SavedStep(
        owner=task.id,
        name=step.name,
        kind=step.kind,
        status=step.status,
        created_ms=calendar.date_ms(state, step.created_ms),
        finished_ms=calendar.date_ms(state, step.finished_ms or state.now.wall_ms),
        result=_read(state, outcome.result),
        content_type=outcome.content_type,
        is_large=payloads.is_large(outcome.result),
        error=outcome.error,
        exception=_read(state, outcome.exception),
        until_ms=until_ms if step.is_dated else calendar.date_ms(state, until_ms),
        failed_attempts=None if attempts is None else attempts.failed,
        place=step.order if step.kind is StepKind.SIGNAL else 0,
        **{name: getattr(step, name) for name in OF_STEP},
    )


def _interrupted(saved: SavedStep, step: Step, position: int) -> SavedStep:
    """Mark an open step as cancelled. Its function or child may have had its effect since."""
    return saved._replace(
        status=StepStatus.CANCELLED,
        position=position,
        stake=max(step.stake, STEPS_AT_STAKE) if children_of([step]) else step.stake,
        is_uncertain=step.kind is StepKind.FUNCTION,
    )


def _read(state: State, payload: Payload | None) -> bytes | None:
    return None if payload is None else state.answer(read_whole, payload, {})
