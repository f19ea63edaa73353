"""Stores a workflow from a backup, a part at a time. Nothing runs, and nobody is notified.

All its tasks are stored as ended ones, and the root as a dead letter. `workflows/steps/dormancy.py`
says how they go on. A task is *whole* once all its steps and descendants have arrived. Until then,
it has `Steps.source`, and is neither retried nor archived.
"""

from __future__ import annotations

from collections import deque
from dataclasses import replace
from typing import Any

from quorate.base.values import payloads
from quorate.base.values.new_task import NO_EXTRAS, NewTask
from quorate.base.values.payloads import Payload
from quorate.base.values.rule_versions import (
    FIRST_STATUS_FROM,
    RESUBMIT_FROM,
    RESUME_FROM,
    SAFE_RESUME_FROM,
)
from quorate.base.values.step_values import RETRIES_FROM, StepKind, StepStatus, signal_of
from quorate.cluster.state_machine import calendar
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.commands import Noted, Refusal, Refused
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.model import TaskStatus, due_key
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.steps import (
    Attempts,
    Resumable,
    Step,
    StepOutcome,
    Steps,
)
from quorate.cluster.state_machine.records.tasks import (
    Task,
    TaskRun,
    blank_run,
    blank_task,
    steps_of,
)
from quorate.cluster.state_machine.registry import SUBMISSION, handles
from quorate.cluster.state_machine.resubmitting.commands import (
    OF_STEP,
    OF_STEPS,
    DiscardedStep,
    Resubmit,
    SavedRun,
    SavedStep,
)
from quorate.cluster.state_machine.scope import all_queues
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.submitting import origins
from quorate.cluster.state_machine.tasks import leases, restoring, transitions, uploads
from quorate.cluster.state_machine.tasks.queries import first_status
from quorate.cluster.state_machine.workflows import kept_children
from quorate.cluster.state_machine.workflows.records import Workflows
from quorate.cluster.state_machine.workflows.steps import (
    family,
    resumable_children,
    steps,
)


def _described(command: Resubmit) -> dict[str, Any]:
    counts = {"task_count": len(command.tasks), "steps": len(command.steps)}
    return {"task_id": command.task_id, **counts}


@handles(
    Resubmit,
    code=80,
    since=RESUBMIT_FROM,
    traffic=SUBMISSION,
    scope=all_queues,
    describe=_described,
)
def resubmit(state: State, command: Resubmit) -> Noted | Refused:
    """Add the records that are new. A workflow that is whole stays as it is.

    Refused: TASK_UNKNOWN, ID_CONFLICT, UPLOAD_UNKNOWN, CLUSTER_FULL, IN_MAINTENANCE, TYPE_REFUSED
    and TENANT_ERASING.
    """
    ids = [new.id for new in command.tasks]
    lookups.require(state, [command.task_id, *ids])
    root = lookups.known_task(state, command.task_id)
    if root is None and command.task_id not in ids:
        return leases.unknown(command.task_id)
    if root is not None and not _source_of(root):
        return Noted(is_news=False)
    changes = _changes_in(state, command)
    if refused := _conflict(state, command, root) or _refusal(state, changes):
        return refused

    _forget_cancellations(state, changes)
    for new, run in zip(changes.tasks, changes.runs, strict=True):
        _add_task(state, changes, new, _run(state, changes, run), TaskStatus(run.status))
    for saved in changes.steps:
        _add_step(state, changes, state.tables.tasks[saved.owner], saved)
    for discarded in changes.discarded:
        add_discarded(state, state.tables.tasks[discarded.owner], discarded)
    for task_id in changes.whole:
        _finish(state, state.tables.tasks[task_id], changes.error)
    steps.spend(state, len(changes.steps) + len(changes.tasks) * steps.STEPS_A_UNIT)
    return Noted(is_news=bool(changes.tasks or changes.steps or changes.discarded or changes.whole))


def add_discarded(state: State, task: Task, discarded: DiscardedStep) -> None:
    """Note what earlier retries have left of a step."""
    task_steps, name = steps.of(state, task), discarded.name
    is_pin = name.startswith(RETRIES_FROM) and state.machine_version >= SAFE_RESUME_FROM
    if discarded.times or is_pin:  # A count of 0 keeps the first key: see `_renew_keys`.
        counts = task_steps.discarded = task_steps.discarded or {}
        steps.grow(state, task, task_steps, 0 if name in counts else sizes.name_bytes(name))
        counts[name] = discarded.times
    if discarded.child is not None:
        resumable_children.set_resumable(state, task, task_steps, name, Resumable(*discarded.child))


def _forget_cancellations(state: State, changes: Resubmit) -> None:
    """Drop pending cancellations of these ids. They were meant for the tasks that were deleted."""
    ids, workflows = {new.id: None for new in changes.tasks}, state.of(Workflows)
    for pending in workflows.cancellations:
        pending.children[:] = [child for child in pending.children if child not in ids]
    remaining = [pending for pending in workflows.cancellations if pending.children]
    workflows.cancellations = deque(remaining)


def _source_of(task: Task | None) -> int:
    """The backup from which *task* is being imported; 0 if it is whole, or does not exist."""
    task_steps = None if task is None else steps_of(task)
    return 0 if task_steps is None else task_steps.source


def _changes_in(state: State, command: Resubmit) -> Resubmit:
    """*command* without what is stored already, or belongs to a task that is whole or gone."""
    added: dict[str, tuple[NewTask, SavedRun]] = {}

    def is_incomplete(task_id: str) -> bool:
        return task_id in added or _source_of(state.task(task_id)) == command.source

    def is_lacking(saved: SavedStep) -> bool:
        task = state.task(saved.owner)
        return task is None or saved.name not in steps.of(state, task).by_name

    for new, run in zip(command.tasks, command.runs, strict=True):
        parent = (new.extras or NO_EXTRAS).parent
        if lookups.known_task(state, new.id) is None and (parent is None or is_incomplete(parent)):
            added[new.id] = new, run
    named = {
        (saved.owner, saved.name): saved for saved in command.steps if is_incomplete(saved.owner)
    }
    return replace(
        command,
        tasks=tuple([new for new, _ in added.values()]),
        runs=tuple([run for _, run in added.values()]),
        steps=tuple(filter(is_lacking, named.values())),
        discarded=tuple([step for step in command.discarded if is_incomplete(step.owner)]),
        whole=tuple(filter(is_incomplete, command.whole)),
    )


def _conflict(state: State, command: Resubmit, root: Task | None) -> Refused | None:
    if root is not None and _source_of(root) != command.source:
        detail = f"a part of task {root.id} is from another backup: use that, or delete the task"
        return Refused(Refusal.ID_CONFLICT, detail)
    for new in command.tasks:
        task, parent = lookups.known_task(state, new.id), (new.extras or NO_EXTRAS).parent
        # An existing task must be one that an earlier part of this import has added.
        if task is not None and (
            root is None or task.number < root.number or (task.extras or NO_EXTRAS).parent != parent
        ):
            detail = f"the child {new.id} still exists: delete it when it has ended"
            return Refused(Refusal.ID_CONFLICT, detail)
    return None


def _refusal(state: State, changes: Resubmit) -> Refused | None:
    maintenance = state.of(Maintenance)
    refused = maintenance.refuse_types([new.spec.type for new in changes.tasks])
    if state.machine_version < RESUME_FROM:  # Later rules allow it in maintenance: nothing runs.
        refused = refused or maintenance.refuse_work()
    refused = refused or origins.refusal(state, changes.tasks)
    return refused or _unknown_upload(state, changes) or _lack_of_space(state, changes)


def _unknown_upload(state: State, changes: Resubmit) -> Refused | None:
    records: list[SavedRun | SavedStep] = [*changes.runs, *changes.steps]
    tickets = [new.payload for new in changes.tasks if new.spec.is_large]
    taken: dict[str, None] = {}
    for ticket in tickets + [saved.result or b"" for saved in records if saved.is_large]:
        upload = uploads.find(state, changes.uploaded_by, ticket)
        if upload is None or upload.id in taken:
            return uploads.unknown(payloads.read_ticket(ticket)[0])
        taken[upload.id] = None
    return None


def _lack_of_space(state: State, changes: Resubmit) -> Refused | None:
    """A refusal if the records do not fit into the quotas. This only checks, and claims nothing."""
    records: tuple[tuple[object, ...], ...] = (*changes.runs, *changes.steps, *changes.discarded)
    bodies = [value for record in records for value in record if isinstance(value, bytes)]
    version = state.machine_version
    need = sum([sizes.new_task_bytes(new, version) for new in changes.tasks])
    need += len(changes.tasks) * (sizes.RUN_BYTES + sizes.ENDED_BYTES + sizes.STEPS_BYTES)
    need += len(changes.steps) * sizes.STEP_BYTES + sizes.values_bytes(records)
    need += sum([sizes.new_blob_bytes(body, version) for body in bodies])
    stored = sum(map(payloads.new_stored_size, bodies + [new.payload for new in changes.tasks]))
    refused = quota.claim_bytes(state, need, what="the workflow needs", cause=(), stored=stored)
    if refused is None:
        state.bytes_used -= need
    return refused


def _stored(state: State, changes: Resubmit, content: bytes, *, is_large: bool) -> Payload:
    return uploads.take(state, changes.uploaded_by, content) if is_large else state.store(content)


def _result(state: State, changes: Resubmit, saved: SavedRun | SavedStep) -> Payload | None:
    return saved.result and _stored(state, changes, saved.result, is_large=saved.is_large)


def _run(state: State, changes: Resubmit, saved: SavedRun) -> TaskRun:
    run = blank_run()
    run.finished_at_ms, run.error = state.now.wall_ms, saved.error
    run.result, run.result_content_type = _result(state, changes, saved), saved.content_type
    run.progress = saved.progress and state.store(saved.progress)
    run.progress_content_type = saved.progress_content_type
    run.attempts, run.deliveries = saved.attempts, saved.deliveries
    run.cancel_requested = saved.cancel_requested
    run.other_code_was_cut_off = saved.other_code_was_cut_off
    task_steps = run.steps = Steps(state.now.index)
    for name in OF_STEPS:
        setattr(task_steps, name, getattr(saved, name))
    task_steps.signal_ids = dict(saved.signal_ids) or None
    task_steps.source = changes.source
    task_steps.memory = sizes.steps_bytes(task_steps)
    return run


def _add_task(
    state: State, changes: Resubmit, new: NewTask, run: TaskRun, status: TaskStatus
) -> None:
    spec = state.specs.find(new.spec) or state.open_spec(new.spec)
    payload = _stored(state, changes, new.payload, is_large=new.spec.is_large)
    state.newest_number += 1
    task = blank_task(new.id, payload, spec, state.now, state.newest_number)
    task.extras, task.run_at_ms = new.extras, new.run_at_ms
    if new.run_at_ms is not None:
        task.is_dated = new.run_at_ms > calendar.date_ms(state, state.now.wall_ms)
        task.is_past_date = not task.is_dated
    if spec.policy.ttl_ms is not None and not spec.has_steps:
        task.expires_at_ms = state.now.wall_ms + spec.policy.ttl_ms
    if state.machine_version >= FIRST_STATUS_FROM:
        task.status = first_status(task)  # Only for the event `submitted`.
    state.submitted(spec, [task])
    task.status, task.run, task.sort_key = status, run, transitions.next_sort_key(state)
    run.is_kept = spec.is_child
    spec.tables.listing.extend([task])
    spec.tables.tally.submitted_ever += 1
    quota.count_in(state, task)
    restoring.put_in(state, task)
    # The event grows the task's timeline, which counts as memory of an ended task.
    before = state.bytes_used
    state.emit_event(status, task, detail="resubmitted from a backup")
    state.count_ended(task, state.bytes_used - before)


def _add_step(state: State, changes: Resubmit, task: Task, saved: SavedStep) -> None:
    task_steps, offset_ms = steps.of(state, task), state.calendar_offset_ms
    step = Step(saved.name, StepKind(saved.kind), saved.created_ms - offset_ms)
    for name in OF_STEP:
        setattr(step, name, getattr(saved, name))
    if not _fits(task, task_steps, step):
        return
    step.status, step.finished_ms = StepStatus(saved.status), saved.finished_ms - offset_ms
    exception = saved.exception and state.store(saved.exception)
    result = _result(state, changes, saved)
    outcome = StepOutcome(result, saved.content_type, saved.error, exception)
    step.outcome = None if outcome == StepOutcome() else outcome
    if saved.failed_attempts is not None:
        step.attempts = Attempts(failed=saved.failed_attempts)
    if saved.until_ms is not None:
        until_ms = saved.until_ms - (0 if step.is_dated else offset_ms)
        step.order = due_key(max(until_ms, 0), state.of(Workflows).next_order())
    if step.kind is StepKind.SIGNAL:
        signal, number = signal_of(step.name)
        counts = task_steps.signal_counts = task_steps.signal_counts or {}
        steps.grow(state, task, task_steps, 0 if signal in counts else sizes.name_bytes(signal))
        counts[signal] = number
        step.order = saved.place
    steps.add_saved(state, task, step)


def _fits(task: Task, task_steps: Steps, step: Step) -> bool:
    """Whether a backup can have *step* in this place. Other rules rely on that."""
    if step.kind is not StepKind.SIGNAL:
        return task.spec.has_steps or step.is_dependency
    is_unique = (task.extras or NO_EXTRAS).unique is not None
    is_next = step.name == task_steps.next_signal(signal_of(step.name)[0])
    return is_next and (is_unique or not step.is_message)


def _finish(state: State, task: Task, error: str) -> None:
    """Mark *task* as whole. The root gets the *error*, and a child gets its retention."""
    task_steps = steps.of(state, task)
    task_steps.source = 0
    steps.spend(state, len(task_steps.by_name))
    # Readers get the steps in the order of their last change, which must be that of their ends.
    last = 0
    for step in sorted(task_steps.by_name.values(), key=lambda step: step.position):
        if step.changed < last:
            task_steps.list_again(step)
        last = step.changed
    if task.spec.is_child:
        kept_children.keep(state, family.parent_of(state, task), task)
        kept_children.parent_ended(state, task)
        return
    before = state.bytes_used
    transitions.set_error(state, transitions.run_of(state, task), error)
    state.count_ended(task, state.bytes_used - before)
