"""Signals: values that clients send to a task. Each is stored as a completed step."""

from __future__ import annotations

from typing import Final

from quorate.base.values import payloads
from quorate.base.values.constants import PAYLOAD_BYTES_MAX
from quorate.base.values.rule_versions import (
    HEADROOM_FROM,
    NAMED_IDS_FROM,
    STEPS_FROM,
    STORED_SIGNALS_FROM,
)
from quorate.base.values.step_values import (
    SIGNAL_IDS_MAX,
    STEPS_BYTES_MAX,
    STEPS_MAX,
    StepKind,
    StepStatus,
    signal_key,
    signal_of,
)
from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.model import FAILED
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.steps import Step, StepOutcome, Steps
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.registry import SUBMISSION, handles
from quorate.cluster.state_machine.scope import of_task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import outcomes, restoring
from quorate.cluster.state_machine.workflows import runs
from quorate.cluster.state_machine.workflows.commands import Signal, Signalled
from quorate.cluster.state_machine.workflows.steps import later_signals, step_space, steps, waking

# Signals are refused beyond this share of a task's limits, so that its handler can still restart.
SHARE_PERCENT: Final = 90
SMALL_BYTES_MAX: Final = 1_024  # Even a full cluster takes such a signal.


@handles(Signal, code=47, since=STEPS_FROM, traffic=SUBMISSION, scope=of_task, describe=all_fields)
def signal(state: State, command: Signal) -> Signalled | Refused:
    """Store the signal, unless the task knows its name and id.

    Refused: TASK_ENDED, SIGNAL_DISCARDED, TOO_LARGE, STEPS_FULL, CLUSTER_FULL and IN_MAINTENANCE.
    """
    if not command.in_maintenance and (refused := state.of(Maintenance).refuse_work()):
        return refused
    task = runs.find(state, command.task_id)
    if not isinstance(task, Task):
        return task
    before = steps_of(task) or Steps(0)
    key = _key_of(state, before, command)
    if before.signal_ids and key in before.signal_ids:
        if (step := before.signal_ids[key]) != later_signals.DISCARDED:
            return Signalled(step, is_duplicate=True)
        return Refused(
            Refusal.SIGNAL_DISCARDED,
            f"a resume of task {task.id} has discarded the signal with the id"
            f" {command.signal_id!r}: if it still holds, send it with another id",
        )
    if refused := _refusal(state, task, before, command.payload):
        return refused

    restoring.restore(state, task)
    outcome = StepOutcome(state.store(command.payload), command.content_type)
    step = store(state, task, command.name, outcome)
    if key is not None:
        _remember(state, task, key, step)
    return Signalled(step, is_duplicate=False)


def store(
    state: State, task: Task, name: str, outcome: StepOutcome, *, is_message: bool = False
) -> str:
    """Add a signal to an unfinished or failed task. Return the name of its step."""
    task_steps = steps.of(state, task)
    # Ask first: the answer depends on the signals and the wait from before this one.
    is_unexpected = waking.is_unexpected(state, task, task_steps, name)
    step = Step(task_steps.next_signal(name), StepKind.SIGNAL, state.now.wall_ms)
    step.is_message = is_message
    counts = task_steps.signal_counts = task_steps.signal_counts or {}
    steps.grow(state, task, task_steps, 0 if name in counts else sizes.name_bytes(name))
    counts[name] = counts.get(name, 0) + 1
    steps.add_ended(state, task, step, StepStatus.COMPLETED, outcome)
    steps.announce(state, task, step)
    if is_unexpected:
        waking.request(state, task, step.name)
    return step.name


def lack_of_space(state: State, task_id: str, task_steps: Steps, content: bytes) -> Refused | None:
    """A refusal unless the task and the cluster have space for a signal with this *content*."""
    size = len(content)
    if size > PAYLOAD_BYTES_MAX:
        return outcomes.too_large("signal", task_id, size)
    need = sizes.STEP_BYTES + sizes.new_blob_bytes(content, state.machine_version)
    if refused := excess(state, task_id, task_steps, count=1, size=size):
        return refused
    # A workflow may need this signal to end. Each gets one at a time, so they take little space.
    read = sum([count for _, count in task_steps.read or ()])
    has_read_all = sum((task_steps.signal_counts or {}).values()) <= read
    if has_read_all and size <= SMALL_BYTES_MAX and state.machine_version >= HEADROOM_FROM:
        return None
    return quota.refuse_steps(state, need, payloads.new_stored_size(content), "the signal needs")


def excess(state: State, task_id: str, task_steps: Steps, count: int, size: int) -> Refused | None:
    """A refusal unless the task takes *count* more signals, of *size* bytes in all."""
    total = step_space.used(state, task_steps) + size
    for what, amount, limit in (
        ("steps", len(task_steps.by_name) + count, STEPS_MAX * SHARE_PERCENT // 100),
        ("bytes of steps", total, STEPS_BYTES_MAX * SHARE_PERCENT // 100),
    ):
        if amount > limit:
            return Refused(
                Refusal.STEPS_FULL,
                f"task {task_id} would have {amount:,} {what}, and takes signals up to {limit:,}: "
                "try again when its handler has called restart",
            )
    return None


def _refusal(state: State, task: Task, task_steps: Steps, content: bytes) -> Refused | None:
    # A task from a backup takes signals once all its own are back: see `Steps.source`.
    is_stored = task.status is FAILED and not task_steps.source
    if task.status.is_final and not (is_stored and state.machine_version >= STORED_SIGNALS_FROM):
        detail = f"task {task.id} is {task.status}: it reads no signals"
        if task.status is FAILED:
            detail += ". Send this one again when the task has been resumed"
        return Refused(Refusal.TASK_ENDED, detail)
    return lack_of_space(state, task.id, task_steps, content)


def _key_of(state: State, task_steps: Steps, command: Signal) -> str | None:
    """The key under which the signal's id is known, or will be kept."""
    signal_id = command.signal_id
    if signal_id is None or state.machine_version < NAMED_IDS_FROM:
        return signal_id
    # The step of an id from older rules tells its name, unless that step was discarded.
    older = (task_steps.signal_ids or {}).get(signal_id)
    if older == later_signals.DISCARDED or (older and signal_of(older)[0] == command.name):
        return signal_id
    return signal_key(command.name, signal_id)


def _remember(state: State, task: Task, key: str, step: str) -> None:
    """Keep the id of a signal, and forget the oldest if there are too many."""
    task_steps = steps.of(state, task)
    ids = task_steps.signal_ids = task_steps.signal_ids or {}
    ids[key] = step
    grown = sizes.name_bytes(key)
    if len(ids) > SIGNAL_IDS_MAX:
        oldest = next(iter(ids))
        del ids[oldest]
        grown -= sizes.name_bytes(oldest)
    steps.grow(state, task, task_steps, grown)
