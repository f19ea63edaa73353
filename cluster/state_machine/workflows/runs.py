"""How a task becomes a workflow, and how its handler ends a run by `Suspend` or `Restart`."""

from __future__ import annotations

from typing import Any, Final

from quorate.base.values import payloads
from quorate.base.values.constants import PAYLOAD_BYTES_MAX
from quorate.base.values.frozen_texts import FieldDetail
from quorate.base.values.new_task import with_steps
from quorate.base.values.rule_versions import ADVANCING_FROM, STEPS_FROM
from quorate.base.values.step_values import CANCEL, SIGNAL_PREFIX, StepKind, signal_step
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.commands import Refusal, Refused, too_early
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.holding_back import streaks
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.model import BLOCKED, PENDING, TaskStatus
from quorate.cluster.state_machine.records import keys, sizes
from quorate.cluster.state_machine.records.steps import Steps, children_of
from quorate.cluster.state_machine.records.tasks import AsideReason, Task, TaskRun
from quorate.cluster.state_machine.registry import UPKEEP, handles
from quorate.cluster.state_machine.scope import of_task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import (
    cancellation,
    leases,
    outcomes,
    overruns,
    suspects,
    transitions,
)
from quorate.cluster.state_machine.tasks.commands import Accepted
from quorate.cluster.state_machine.workflows.commands import Restart, Suspend
from quorate.cluster.state_machine.workflows.steps import (
    headroom,
    later_signals,
    resumable_children,
    signal_reads,
    step_output,
    steps,
)

READERS_MAX: Final = 16  # For this many workers, a task remembers which of its steps they keep.


def find(state: State, task_id: str) -> Task | Refused:
    """The task that a command about steps names."""
    if state.machine_version < STEPS_FROM:
        return too_early(state.machine_version, "a step", STEPS_FROM)
    return lookups.named_task(state, task_id) or leases.unknown(task_id)


def begin(state: State, task: Task, run: TaskRun, replay: int) -> Steps:
    """Make a running task a workflow, unless it is one already. Return its steps."""
    if not task.spec.has_steps:
        size = sizes.task_bytes(task)
        task.expires_at_ms = None  # The TTL no longer applies.
        state.bytes_used += sizes.task_bytes(task) - size
        leases.store_start(state, task, run)  # Its worker may not have reported it.
        quota.change_spec(state, task, with_steps(task.spec.plain, replay))
        if run.cancel_requested:
            cancellation.add_cancel_step(state, task, run)
    return steps.of(state, task)


def advance(state: State, task: Task, run: TaskRun, *, goes_on: bool = False) -> None:
    """Record progress of the handler. If its run *goes_on*, that may still crash its worker."""
    if goes_on and state.machine_version >= ADVANCING_FROM:
        suspects.note_advance(run)
    else:
        suspects.acquit(state, task, run)
    run.other_code_was_cut_off = False
    if run.unstarted_by:
        outcomes.forget_unstarted(state, run)
        transitions.set_error(state, run, None)


def _described(command: Suspend) -> dict[str, Any]:
    return {
        "task_id": command.task_id,
        "lease_token": command.lease_token,
        "until": f"{sum(map(len, command.until))} steps in {len(command.until)} lists",
        "namespace": command.namespace,
    }


@handles(
    Suspend,
    code=45,
    since=STEPS_FROM,
    traffic=UPKEEP,
    scope=of_task,
    describe=_described,
    is_signed=False,
)
def suspend(state: State, command: Suspend) -> Accepted | Refused:
    """Block the task, unless a newer lease has superseded the token.

    Refused: STEP_UNKNOWN for a name that is neither a step's nor a signal's. The lease goes on.
    """
    task = _ending_run(state, command.task_id, command.lease_token)
    if not isinstance(task, Task):
        return task
    run = transitions.run_of(state, task)
    known = {} if run.steps is None else run.steps.by_name
    for names in command.until:
        for name in names:
            if name not in known and not name.startswith(SIGNAL_PREFIX):
                field = FieldDetail("until", f"task {task.id} has no step {name!r}")
                return Refused(Refusal.STEP_UNKNOWN, field.to_text())

    task_steps = begin(state, task, run, command.replay)
    # A run that leaves without waiting for anything has come to a step that it may not begin.
    is_told = () in command.until and headroom.is_obeyed(state, task)
    needs_space = is_told and not (headroom.may_go_on(state, task) or keys.is_held_back(task))
    # If a function waits for a limit, the code that has crashed workers may not have run yet.
    if not (run.losses and _waits_for_limit(task_steps)):
        advance(state, task, run)
    if command.seen is not None:
        # Keep the highest: a run of other code, or on a stopping worker, may react to fewer steps.
        task_steps.seen = max(task_steps.seen or 0, command.seen)
    signal_reads.record(state, task, task_steps, command.read, command.until)
    task_steps.was_cut_off = False
    steps.compact(state, task)
    worker_id = outcomes.end_run(state, task, run)
    streaks.succeeded(state, task, worker_id)
    run.worker_id = None
    transitions.move(state, task, BLOCKED)
    state.emit_event(BLOCKED, task, worker_id, run.attempts + 1)
    _note_reader(state, task, task_steps, worker_id or "", command.cursor)
    is_cancelled_in_run = task_steps.cancel_token == command.lease_token
    if is_cancelled_in_run and task_steps.horizon < task_steps.by_name[CANCEL].position:
        # The handler has not reacted to the cancellation yet.
        cancellation.wait_for_children(state, task)
    else:
        run.aside = (
            AsideReason(workflow_number=headroom.root_of(state, task)) if needs_space else None
        )
        steps.block(state, task, command.until)
    return Accepted(task.id, task.status)


@handles(
    Restart,
    code=46,
    since=STEPS_FROM,
    traffic=UPKEEP,
    scope=of_task,
    describe=all_fields,
    is_signed=False,
)
def restart(state: State, command: Restart) -> Accepted | Refused:
    """Discard the steps and queue the task, unless a newer lease has superseded the token."""
    task = _ending_run(state, command.task_id, command.lease_token)
    if not isinstance(task, Task):
        return task
    run, checkpoint = transitions.run_of(state, task), command.checkpoint
    if payloads.size_of(checkpoint) > PAYLOAD_BYTES_MAX:
        return outcomes.too_large("checkpoint", task.id, payloads.size_of(checkpoint))
    grown = sizes.new_blob_bytes(checkpoint, state.machine_version) - sizes.blob_bytes(run.progress)
    stored = payloads.new_stored_size(checkpoint) - payloads.stored_size(run.progress)
    refused = quota.refuse_steps(state, grown, stored, "the checkpoint needs")
    if refused and not headroom.is_obeyed(state, task):  # Otherwise it counts as a result.
        return refused

    replay = task.spec.tables.workers[run.worker_id or ""].replay
    task_steps = begin(state, task, run, replay)
    if replay > task.spec.plain.replay:
        quota.change_spec(state, task, with_steps(task.spec.plain, replay))
    advance(state, task, run)
    worker_id = outcomes.end_run(state, task, run)
    streaks.succeeded(state, task, worker_id)
    if task_steps.has_restarted_cancelled:
        # Without this, a loop that restarts and never waits could not be cancelled.
        transitions.finish(state, task, TaskStatus.CANCELLED, worker_id)
        return Accepted(task.id, task.status)
    task_steps.has_restarted_cancelled = run.cancel_requested
    state.bytes_used += grown
    state.disk.bytes_used += stored
    run.progress = None if checkpoint is None else state.store(checkpoint)
    run.checkpoint_digest = None
    run.progress_content_type = None if checkpoint is None else command.content_type
    signal_reads.record(state, task, task_steps, command.read)
    _start_over(state, task, task_steps, dict(command.read))
    step_output.restarted(state, run)
    headroom.repay(state, task)
    attempt = run.attempts + 1
    outcomes.reset_attempts(state, run)
    run.worker_id = None
    transitions.move(state, task, PENDING, transitions.next_sort_key(state, task.spec.priority))
    state.emit_event("restarted", task, worker_id, attempt)
    return Accepted(task.id, task.status)


def _waits_for_limit(task_steps: Steps) -> bool:
    return any(step.attempts and step.attempts.waits_for_limit for step in task_steps.open_steps())


def _ending_run(state: State, task_id: str, token: int) -> Task | Accepted | Refused:
    """The task, if it is running under *token*. Otherwise the reply to the command.

    If *token* is that of an overrun, this also ends the overrun, because its handler has stopped.
    """
    task = find(state, task_id)
    overruns.reported(state, task_id, token)
    if not isinstance(task, Task) or leases.is_current(task, token):
        return task
    if outcomes.was_accepted(task, token):
        return Accepted(task.id, task.status, is_duplicate=True)
    return leases.lost(task, token)


def _note_reader(
    state: State, task: Task, task_steps: Steps, worker_id: str, cursor: tuple[int, int] | None
) -> None:
    """Remember up to which *cursor* a worker keeps the steps. Its next leases omit those steps."""
    readers = [(reader, position) for reader, position in task_steps.readers if reader != worker_id]
    if cursor is not None:
        epoch, change = cursor
        if epoch == task_steps.epoch and 0 < change <= len(task_steps.changes):
            readers = [*readers[1 - READERS_MAX :], (worker_id, change)]  # Drop the oldest if full.
    added = len(readers) - len(task_steps.readers)
    steps.grow(state, task, task_steps, sizes.READER_BYTES * added)
    task_steps.readers = tuple(readers)


def _start_over(state: State, task: Task, task_steps: Steps, read: dict[str, int]) -> None:
    """Discard all steps but the dependencies, a cancellation and the unread signals.

    *read* counts the signals of each name that the handler has read. The others are renumbered.
    """
    cancellation.cancel_children(state, task, children_of(task_steps.open_steps()), force=False)
    lost, unread = [], []
    for step in task_steps.by_name.values():
        # Like `signal_of`, but other steps need not have a number.
        name, _, number = step.name.removeprefix(SIGNAL_PREFIX).rpartition("#")
        if step.kind is StepKind.SIGNAL and int(number) > read.get(name, 0):
            unread.append((name, step))
        elif step.kind is not StepKind.CANCEL and not step.is_dependency:
            lost.append(step)
    resumable_children.give_up_children(state, task, task_steps, list(task_steps.resumable or ()))
    steps.discard(state, task, lost)
    counts: dict[str, int] = {}
    renamed: dict[str, str] = {}
    for name, step in unread:
        counts[name] = counts.get(name, 0) + 1
        renamed[step.name] = signal_step(name, counts[name])
        task_steps.count(step, -1)
        step.name, step.order = renamed[step.name], 0
        task_steps.count(step, 1)
    later_signals.rename(state, task_steps, renamed)
    # The signals were renamed, so index all steps anew.
    task_steps.by_name = {step.name: step for step in task_steps.by_name.values()}
    task_steps.signal_counts = counts or None
    task_steps.restarts += 1
    task_steps.discarded = task_steps.seen = task_steps.resumed_at = None
    task_steps.was_cut_off = False
    steps.grow(state, task, task_steps, sizes.steps_bytes(task_steps) - task_steps.memory)
