"""Steps as a part of the state. They have their own sections, because one task can have 16 MiB."""

from __future__ import annotations

from collections.abc import Iterator
from operator import attrgetter
from typing import Final

from quorate.cluster.state_machine.model import due_key
from quorate.cluster.state_machine.parts import (
    Clock,
    Contents,
    Loading,
    NamespaceSection,
    Part,
    Row,
    Section,
    Timer,
    Urgency,
    batches,
)
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.namespaces import Namespace
from quorate.cluster.state_machine.records.steps import Step, StepOutcome, Steps, Wait, outcome_size
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.records.workflows import (
    Cancellation,
    Ending,
    SharedOutcome,
    Workflows,
)
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.step_values import OPEN, StepKind, StepStatus
from quorate.cluster.state_machine.tasks import steps, transitions
from quorate.cluster.state_machine.workflows import endings, invariants

_FREED_A_STEP: Final = 1_000
_OF_STEPS: Final = (
    "ended", "horizon", "memory", "restarts", "readers", "cancel_token", "has_restarted_cancelled",
    "discarded", "signal_counts", "signal_ids", "former_children",
)  # fmt: skip
_OF_STEP: Final = (
    "finished_ms", "shared", "added", "changed", "position", "task_id", "is_dated", "code_version",
)  # fmt: skip
_values_of_steps: Final = attrgetter(*_OF_STEPS)
_values_of_step: Final = attrgetter(*_OF_STEP)
# A sleep's `order` has more than the 64 bits that msgpack allows.
_ORDER_SPLIT: Final = due_key(1, 0)
_NOT_LOADED: Final = Step("", StepKind.FUNCTION, 0)


def _dump_counter(state: State) -> Contents:
    if state.workflows.newest:
        yield (state.workflows.newest,)


def _load_counter(loading: Loading, newest: int) -> None:
    loading.state.workflows.newest = newest


def _dump_shared(state: State) -> Contents:
    rows = ((key, shared.outcome) for key, shared in state.workflows.shared.items())
    return batches(rows, lambda row: outcome_size(row[1]))


def _load_shared(loading: Loading, *rows: Row) -> None:
    for key, outcome in rows:
        loading.state.workflows.shared[key] = SharedOutcome(StepOutcome(*outcome))


def _with_steps(namespace: Namespace) -> Iterator[tuple[Task, Steps]]:
    for task in namespace.listing:
        if task.run is not None and task.run.steps is not None:
            yield task, task.run.steps


def _dump_steps(_state: State, namespace: Namespace) -> Contents:
    """For each task, a row that begins with None, and then a row for each of its steps."""
    for batch in batches(_rows(namespace), lambda sized: sized[1]):
        yield [row for row, _ in batch]


def _rows(namespace: Namespace) -> Iterator[tuple[Row, int]]:
    for task, own in _with_steps(namespace):
        wait = own.wait and (own.wait.lists, own.wait.missing, own.wait.memory)
        head = None, task.id, own.epoch, len(own.changes), wait, *_values_of_steps(own)
        yield head, sizes.tables_bytes(own)
        for step in own.by_name.values():
            outcome = None if step.shared else step.outcome
            order = divmod(step.order, _ORDER_SPLIT)
            row = step.name, step.kind, step.status, step.created_ms, outcome, order
            yield (*row, *_values_of_step(step)), outcome_size(outcome)


class _Current:
    """The task whose steps are being loaded."""

    task: Task
    steps: Steps


def _load_steps(loading: Loading, *rows: Row) -> None:
    current = loading.notes(_Current)
    for row in rows:
        if row[0] is not None:
            _load_step(loading, current.task, current.steps, row)
            continue
        _, task_id, epoch, changes, wait, *values = row
        task = current.task = loading.namespace_record.tasks[task_id]
        own = current.steps = transitions.run_of(loading.state, task).steps = Steps(epoch)
        own.changes = [_NOT_LOADED] * changes
        own.wait = wait and Wait(dict(wait[0]), list(wait[1]), wait[2])
        for name, value in zip(_OF_STEPS, values, strict=True):
            setattr(own, name, dict(value) if isinstance(value, dict) else value)


def _load_step(loading: Loading, task: Task, own: Steps, row: Row) -> None:
    name, kind, status, created_ms, outcome, order, *values = row
    step = own.by_name[name] = Step(name, StepKind(kind), created_ms)
    for field, value in zip(_OF_STEP, values, strict=True):
        setattr(step, field, value)
    step.status, step.order = StepStatus(status), due_key(*order)
    step.code_version = loading.intern(step.code_version)
    if step.shared:
        shared = loading.state.workflows.shared[step.shared]
        shared.users += 1
        shared.unfinished += not task.status.is_final
        step.outcome = shared.outcome
    elif outcome is not None:
        step.outcome = StepOutcome(outcome[0], loading.intern(outcome[1]), *outcome[2:])
    own.changes[step.added - 1] = own.changes[step.changed - 1] = step
    own.count(step, 1)
    loading.state.disk.count_step(task, own, step, 1)
    if step.status is OPEN:
        loading.state.workflows.watch(task, step)


def _dump_endings(state: State) -> Contents:
    return batches(state.workflows.endings, lambda ending: outcome_size(ending.outcome))


def _load_endings(loading: Loading, *rows: Row) -> None:
    for namespace, task_id, status, outcome, *rest in rows:
        ending = Ending(namespace, task_id, status, StepOutcome(*outcome), *rest)
        loading.state.workflows.endings.append(ending)


def _dump_cancellations(state: State) -> Contents:
    return batches(state.workflows.cancellations, lambda each: sum(map(len, each.children)))


def _load_cancellations(loading: Loading, *rows: Row) -> None:
    for namespace, parent, force, ids in rows:
        loading.state.workflows.cancellations.append(Cancellation(namespace, parent, force, [*ids]))


def _free(state: State) -> Iterator[None]:
    """Drop the steps, some of which refer to their task."""
    work = 0
    for namespace in state.namespaces.values():
        for task in namespace.listing:
            work += 1
            if task.run is not None and task.run.steps is not None:
                work += 5 + len(task.run.steps.by_name)
                for step in task.run.steps.open_steps():
                    state.workflows.unwatch(step)
                task.run.steps = None
            if work >= _FREED_A_STEP:
                work = 0
                yield
    state.workflows = Workflows()


def _new_cluster(state: State) -> None:
    """Invalidate all cursors, because workers may keep steps that are newer than the backup."""
    for namespace in state.namespaces.values():
        for task, _ in _with_steps(namespace):
            steps.discard(state, task, [])


WORKFLOWS = Part(
    records=None,
    sections=(
        Section("step_counter", _dump_counter, _load_counter),
        Section("shared_outcomes", _dump_shared, _load_shared, is_before_tasks=True),
        NamespaceSection("steps", _dump_steps, _load_steps),
        Section("endings", _dump_endings, _load_endings),
        Section("cancellations", _dump_cancellations, _load_cancellations),
    ),
    free=_free,
    check=invariants.check,
    # The steps themselves count with their tasks.
    bytes_used=lambda state: sum(map(sizes.shared_bytes, state.workflows.shared.values())),
    timers=(
        Timer(Clock.WALL, endings.next_sleep_ms, endings.end_sleep),
        Timer(Clock.CLUSTER, endings.next_follow_up_ms, endings.follow_up, Urgency.BACKGROUND),
    ),
    new_cluster=_new_cluster,
    task_ended=endings.task_ended,
    steps_removed=endings.steps_removed,
)
