"""Retrying ended tasks on request."""

from __future__ import annotations

from quorate.cluster.state_machine import payloads
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.archive.records import NEVER
from quorate.cluster.state_machine.commands import Refusal, Refused, too_early
from quorate.cluster.state_machine.debounce.records import DebounceKeys
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.model import BLOCKED, TaskStatus
from quorate.cluster.state_machine.new_task import NO_EXTRAS
from quorate.cluster.state_machine.records import disk_use, sizes
from quorate.cluster.state_machine.records.steps import Step
from quorate.cluster.state_machine.records.tasks import Run, Task, ends_cancelled, steps_of
from quorate.cluster.state_machine.registry import UPKEEP, handles
from quorate.cluster.state_machine.rule_versions import (
    DISCARDED_SIGNALS_FROM,
    THIRD_REPLAY_FROM,
)
from quorate.cluster.state_machine.scope import (
    of_task,
)
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.step_values import CANCEL
from quorate.cluster.state_machine.tasks import (
    dependencies,
    dormancy,
    exceptions,
    later_signals,
    leases,
    outcomes,
    restoring,
    step_retries,
    steps,
    suspects,
    transitions,
)
from quorate.cluster.state_machine.tasks.commands import (
    Accepted,
    Retry,
)

RETRYABLE: tuple[TaskStatus, ...] = (TaskStatus.FAILED, TaskStatus.CANCELLED, TaskStatus.EXPIRED)


@handles(Retry, code=11, since=1, traffic=UPKEEP, scope=of_task, describe=all_fields)
def retry(state: State, command: Retry) -> Accepted | Refused:
    """Restart a failed, cancelled or expired task, as if it had just been submitted."""
    if command.discards_signals and state.machine_version < DISCARDED_SIGNALS_FROM:
        return too_early(state.machine_version, "discarding signals", DISCARDED_SIGNALS_FROM)
    if (command.anew or command.keeps_keys) and state.machine_version < THIRD_REPLAY_FROM:
        return too_early(state.machine_version, "this option of a retry", THIRD_REPLAY_FROM)
    task = lookups.named_task(state, command.task_id)
    if task is None:
        return leases.unknown(command.task_id)
    if task.status not in RETRYABLE:
        return Refused(
            Refusal.NOT_RETRYABLE,
            f"task {task.id} is {task.status}: only a failed, cancelled or expired one is retried",
            ("not_retryable", task.id, task.status),
        )
    if objection := dormancy.objection(state, task, command.from_step):
        return Refused(Refusal.NOT_RETRYABLE, objection)
    if task.spec.is_child:
        parent = (task.extras or NO_EXTRAS).parent
        return Refused(
            Refusal.NOT_RETRYABLE, f"task {task.id} is a child: retry its parent {parent}"
        )
    if state.of(DebounceKeys).may_be_outdated(task):
        return Refused(
            Refusal.NOT_RETRYABLE,
            f"task {task.id} is debounced, and its key has newer data or is no longer remembered: "
            "submit the current data instead",
        )
    own, name = steps_of(task), command.from_step
    start = None if own is None or name is None else own.named(name)
    if name is not None and start is None:
        return unknown_step(task, name)

    if refused := restoring.refuse_retry(state, task):
        return refused
    restoring.restore(state, task)
    if own is not None and command.anew:
        step_retries.note_anew(state, task, own, command.anew)
    begin_anew(
        state, task, start, discards_signals=command.discards_signals, keeps_keys=command.keeps_keys
    )
    return Accepted(task.id, task.status)


def unknown_step(task: Task, name: str) -> Refused:
    """The refusal of a `from` that names no step."""
    detail = f"from: task {task.id} has no step {name!r}{_suggestion(task, name)}"
    return Refused(Refusal.STEP_UNKNOWN, detail)


def _suggestion(task: Task, name: str) -> str:
    """Name the step that was probably meant, or else the first steps."""
    own, first = steps_of(task), name.partition("#")[0] + "#1"
    if own is None or not own.by_name:
        return ", and no other steps"
    if first in own.by_name:
        return f"; give the name with the number of its use, such as {first!r}"
    return f"; its first steps are {', '.join([repr(each) for each in list(own.by_name)[:5]])}"


def is_retryable(state: State, task: Task) -> bool:
    """Whether `retry` would accept *task*."""
    return (
        task.status in RETRYABLE
        and not task.spec.is_child
        and not state.of(DebounceKeys).may_be_outdated(task)
        and dormancy.objection(state, task) is None
    )


def begin_anew(
    state: State,
    task: Task,
    start: Step | None = None,
    *,
    discards_signals: bool = False,
    keeps_keys: bool = False,
) -> None:
    """Return an ended task to its queue, as if it had just been submitted.

    A task with steps keeps its checkpoint, its output, and the steps that `step_retries` leaves.
    """
    run = transitions.run_of(state, task)
    if run.steps is not None and run.steps.dormant_at is not None:
        _revive(state, task, run)
        return
    has_kept_children = transitions.keeps_children(task)
    awaited: dict[str, str] = {}
    stopping: list[str] = []  # The steps of children that must end before they can be resumed.
    if run.steps is not None:
        run.steps.keeps_keys = keeps_keys
        later_signals.remember_places(state, run.steps)
        signals = later_signals.since(run.steps, start) if start and discards_signals else []
        awaited = step_retries.discard(state, task, run.steps, start)
        if signals:
            later_signals.discard(state, task, run.steps, signals)
        steps.count_shared(state, task, users=0, unfinished=1)
        stopping = [step.name for step in run.steps.open_steps()]
    _count_as_unfinished(state, task)
    _forget_attempts(state, run)
    if not task.spec.has_steps:
        _forget_work(state, task, run)
    state.task_opened(task)
    if not has_kept_children:
        transitions.keep_children_until(state, task, NEVER, is_retryable=True)
    if not (awaited or stopping):
        transitions.make_ready(state, task)
        return
    if task.has_key:  # A dependency may need the key that the dead letter has held.
        transitions.release_key(state, task)
    transitions.move(state, task, BLOCKED)
    state.happened(BLOCKED, task)
    if awaited:
        dependencies.begin(state, task, awaited)
    else:
        steps.block(state, task, [stopping])


def _revive(state: State, task: Task, run: Run) -> None:
    was_cancelled = ends_cancelled(task, run)
    _count_as_unfinished(state, task)
    _forget_attempts(state, run)
    run.cancel_requested |= was_cancelled
    state.task_opened(task)
    dormancy.revive(state, task, steps.of(state, task))


def _count_as_unfinished(state: State, task: Task) -> None:
    state.bytes_ended -= sizes.task_bytes(task)
    state.disk.count_ended(task, -1)
    state.bytes_used -= sizes.ENDED_BYTES


def _forget_attempts(state: State, run: Run) -> None:
    run.attempts = 0
    suspects.forget_losses(run)
    outcomes.forget_unstarted(state, run)
    exceptions.forget(state, run)
    run.cancel_requested = run.steps is not None and CANCEL in run.steps.by_name
    transitions.set_error(state, run, None)
    run.worker_id = None
    run.started_at_ms = None
    run.finished_at_ms = None


def _forget_work(state: State, task: Task, run: Run) -> None:
    state.bytes_used -= sizes.blob_bytes(run.progress)
    state.disk.bytes_used -= payloads.stored_size(run.progress)
    run.progress = run.progress_content_type = None
    state.bytes_used -= sizes.stream_bytes(run.output) + sizes.stream_bytes(run.logs)
    state.disk.bytes_used -= disk_use.stream_bytes(run.output) + disk_use.stream_bytes(run.logs)
    run.output = run.logs = None
    ttl_ms = task.spec.policy.ttl_ms
    if ttl_ms is not None:
        task.expires_at_ms = state.now.wall_ms + ttl_ms
