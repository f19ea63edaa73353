"""Steps as a part of the state. They have their own sections, because one task can have 16 MiB."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from quorate.base.values.new_task import DEFAULT_NAMESPACE
from quorate.base.values.step_values import OPEN
from quorate.cluster.state_machine.parts import (
    Clock,
    Contents,
    Loading,
    Part,
    Row,
    Section,
    TablesSection,
    Timer,
    Urgency,
    batches,
)
from quorate.cluster.state_machine.records import pauses, sizes, step_rows
from quorate.cluster.state_machine.records.steps import (
    SharedOutcome,
    StepOutcome,
    Steps,
    outcome_size,
)
from quorate.cluster.state_machine.records.tables import Tables
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import transitions
from quorate.cluster.state_machine.workflows import endings
from quorate.cluster.state_machine.workflows.records import Cancellation, Ending, Workflows
from quorate.cluster.state_machine.workflows.steps import pausing, steps

_FREED_A_STEP: Final = 1_000  # `_free` pauses after this much work. A task or a step counts as 1.
_RECORD_WORK: Final = 5  # The work of freeing a `Steps` record itself.


def _dump_counter(state: State) -> Contents:
    if state.of(Workflows).newest:
        yield (state.of(Workflows).newest,)


def _load_counter(loading: Loading, newest: int) -> None:
    loading.state.of(Workflows).newest = newest


def _dump_shared(state: State) -> Contents:
    rows = ((key, shared.outcome) for key, shared in state.of(Workflows).shared.items())
    return batches(rows, lambda row: outcome_size(row[1]))


def _load_shared(loading: Loading, *rows: Row) -> None:
    for key, outcome in rows:
        loading.state.of(Workflows).shared[key] = SharedOutcome(StepOutcome(*outcome))


def _with_steps(tables: Tables) -> Iterator[tuple[Task, Steps]]:
    for task in tables.listing:
        if task.run is not None and task.run.steps is not None:
            yield task, task.run.steps


def _dump_steps(_state: State, tables: Tables) -> Contents:
    """For each task, a row that begins with None, and then a row for each of its steps."""
    for batch in batches(_rows(tables), lambda sized: sized[1]):
        yield [row for row, _ in batch]


def _rows(tables: Tables) -> Iterator[tuple[Row, int]]:
    """Yield each row with its size."""
    for task, task_steps in _with_steps(tables):
        yield (None, task.id, *step_rows.head_of(task_steps)), sizes.tables_bytes(task_steps)
        for step in task_steps.by_name.values():
            outcome = None if step.shared else step.outcome
            yield step_rows.row_of(step, outcome), outcome_size(outcome)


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
        task_id, head = row[1], row[2:]
        current.task = loading.state.tables.tasks[task_id]
        current.steps = step_rows.of_head(head)
        transitions.run_of(loading.state, current.task).steps = current.steps
        if pauses.is_paused_child(current.task):
            pausing.count_paused_child(loading.state, current.task)


def _load_step(loading: Loading, task: Task, task_steps: Steps, row: Row) -> None:
    step = step_rows.of_row(row, loading.intern)
    if step.shared:
        shared = loading.state.of(Workflows).shared[step.shared]
        shared.users += 1
        shared.unfinished += 0 if task.status.is_final else 1
        step.outcome = shared.outcome
    step_rows.put(task_steps, step)
    loading.state.disk.count_step(task, task_steps, step, 1)
    if step.status is OPEN:
        loading.state.of(Workflows).watch(task, step)


def _dump_endings(state: State) -> Contents:
    for batch in batches(state.of(Workflows).endings, lambda ending: outcome_size(ending.outcome)):
        yield [(DEFAULT_NAMESPACE, *ending) for ending in batch]


def _load_endings(loading: Loading, *rows: Row) -> None:
    for _, task_id, status, outcome, *rest in rows:
        ending = Ending(task_id, status, StepOutcome(*outcome), *rest)
        loading.state.of(Workflows).endings.append(ending)


def _dump_cancellations(state: State) -> Contents:
    """The last field, `queues`, is left out of a row if it is None."""
    cancellations = state.of(Workflows).cancellations
    for batch in batches(cancellations, lambda row: sum(map(len, row.children))):
        yield [(DEFAULT_NAMESPACE, *(row[:-1] if row.queues is None else row)) for row in batch]


def _load_cancellations(loading: Loading, *rows: Row) -> None:
    for _, parent, force, ids, *queues in rows:
        cancellation = Cancellation(parent, force, [*ids], *queues)
        loading.state.of(Workflows).cancellations.append(cancellation)


def _dump_revivals(state: State) -> Contents:
    return batches(state.of(Workflows).revivals)


def _load_revivals(loading: Loading, *rows: Row) -> None:
    loading.state.of(Workflows).revivals.extend([(parent, name) for parent, name in rows])


def _free(state: State) -> Iterator[None]:
    """Drop all steps gradually. Those in an index form a reference cycle with their task."""
    work = 0
    for task in state.tables.listing:
        work += 1
        if task.run is not None and task.run.steps is not None:
            work += _RECORD_WORK + len(task.run.steps.by_name)
            for step in task.run.steps.open_steps():
                state.of(Workflows).unwatch(step)
            task.run.steps = None
        if work >= _FREED_A_STEP:
            work = 0
            yield


def _new_cluster(state: State) -> None:
    """Invalidate all cursors, because workers may keep steps that are newer than the backup."""
    for task, _ in _with_steps(state.tables):
        steps.discard(state, task, [])  # This only begins a new epoch.


WORKFLOWS = Part(
    records=Workflows,
    sections=(
        Section("step_counter", _dump_counter, _load_counter),
        Section("shared_outcomes", _dump_shared, _load_shared, is_before_tasks=True),
        TablesSection("steps", _dump_steps, _load_steps),
        Section("endings", _dump_endings, _load_endings),
        Section("cancellations", _dump_cancellations, _load_cancellations),
        Section("revivals", _dump_revivals, _load_revivals),
    ),
    free=_free,
    # The steps themselves count with their tasks.
    timers=(
        Timer(Clock.WALL, endings.next_sleep_ms, endings.end_sleep),
        Timer(Clock.CLUSTER, endings.next_follow_up_ms, endings.follow_up, Urgency.BACKGROUND),
    ),
    new_cluster=_new_cluster,
    task_ended=endings.task_ended,
    steps_removed=endings.steps_removed,
)
