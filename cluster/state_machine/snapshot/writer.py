"""Writes a state machine as plain sections (see `format.py`), without changing it."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from operator import attrgetter
from typing import Any, TypeVar

from quorate.cluster.state_machine import event_history
from quorate.cluster.state_machine.events import values_of_event
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.model import Task, Worker
from quorate.cluster.state_machine.new_task import TypeOptions, values_of_extras, values_of_kind
from quorate.cluster.state_machine.operations.records import Operation
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.idempotency import REMEMBERED_MS
from quorate.cluster.state_machine.records.sub_queues import LimitedSubQueue, SubQueue
from quorate.cluster.state_machine.records.worker_groups import WorkerGroup
from quorate.cluster.state_machine.schedules.records import Schedule
from quorate.cluster.state_machine.snapshot import flow_control
from quorate.cluster.state_machine.snapshot.format import (
    SCHEDULE_COUNTS,
    SHARED,
    Form,
    Section,
    form_of,
)
from quorate.cluster.state_machine.state import State

# The maximum number of records per section. A record's index in its section must fit in one byte.
RECORDS_MAX = 256
# The maximum total payload size of a section. A larger record gets a section of its own.
BYTES_MAX = 256 * 1024


R = TypeVar("R")


def dump(machine: StateMachine) -> Iterator[Section]:
    """Yield the current state, section by section.

    The state must not change during the iteration.
    """
    for number, content in enumerate(_contents(machine)):
        yield number, *content


def _contents(machine: StateMachine) -> Iterator[tuple[Any, ...]]:
    state = machine.state
    form = form_of(state.machine_version)
    yield "header", form.version, machine.state_hash, *attrgetter(*form.header)(state)
    yield from _rows("limits", flow_control.limits(state))
    yield from _rows("limit_rates", flow_control.limit_rates(state))
    for name in state.spaces:
        yield from _space(state, name, form)
    for named in _batches(state.type_options.items(), _options_bytes):
        yield "type_options", *named
    if state.schedules.newest_number:
        yield "schedule_counts", *attrgetter(*SCHEDULE_COUNTS)(state.schedules)
    for schedules in _batches(state.schedules, sizes.schedule_bytes):
        yield "schedules", *(_schedule(schedule, form) for schedule in schedules)
    yield "ring", *state.ring.dropped, len(state.ring)
    for events in _batches(state.ring, event_history.bytes_of):
        yield "events", *map(values_of_event, events)
    suspended = [node.id for node in state.groups.nodes.values() if node.is_suspended]
    yield from _rows("suspended", sorted(suspended))
    yield from _rows("sessions", state.sessions)
    yield from _rows("lost", state.lost)
    for operations in _batches(state.operations):
        yield "operations", *map(attrgetter(*form.fields[Operation]), operations)
    if state.keys.retention_ms != REMEMBERED_MS:
        yield "key_retention", state.keys.retention_ms
    yield from _rows("keys", (each.plain for each in state.keys))
    yield from _rows("submissions", (each.plain for each in state.unique_tasks))
    yield from _rows("last_turns", flow_control.last_turns(state))
    yield from _rows("yielded", map(_source, state.groups.yielded))
    for sources in _batches(state.groups.fresh):
        yield "fresh", *map(_source, sources)
    yield ("end",)


def _space(state: State, name: str, form: Form) -> Iterator[tuple[Any, ...]]:
    space = state.spaces[name]
    tally = space.tally
    yield "space", name, tally.submitted_ever, tally.removed_ever, tally.completed_ever
    yield from _rows("paused", [queue.name for queue in space.queues if queue.is_paused])
    yield from _rows("queues", flow_control.queues(state, space))
    yield from _rows("tenant_rates", flow_control.tenant_rates(state, space))
    yield from _rows("tenants", flow_control.tenants(space))
    yield from _rows("overruns", flow_control.overruns_of(state, space))
    yield from _rows("durations", space.durations.rows())
    for tasks in _batches(space.listing, _task_bytes):
        yield "tasks", *_tasks_and_runs(tasks, form)
    for workers in _batches(space.roster, _worker_bytes):
        yield "workers", *_columns(workers, form)


def _rows(kind: str, rows: Iterable[Any]) -> Iterator[tuple[Any, ...]]:
    """Split *rows* into sections of the type *kind*."""
    for batch in _batches(rows):
        yield kind, *batch


def _batches(
    records: Iterable[R], bytes_of: Callable[[R], int] = lambda _: 0
) -> Iterator[Sequence[R]]:
    batch: list[R] = []
    batch_bytes = 0
    for record in records:
        record_bytes = bytes_of(record)
        if batch and (len(batch) >= RECORDS_MAX or batch_bytes + record_bytes > BYTES_MAX):
            yield batch
            batch = []
            batch_bytes = 0
        batch.append(record)
        batch_bytes += record_bytes
    if batch:
        yield batch


def _task_bytes(task: Task) -> int:
    """The size of the fields that may be large."""
    size = len(task.payload)
    if task.extras is not None:
        size += sum([len(key) + len(value) for key, value in task.extras.meta])
    run = task.run
    if run is not None:
        size += len(run.result or b"") + len(run.progress or b"") + len(run.error or "")
        size += sizes.timeline_bytes(run.timeline) + sizes.exceptions_bytes(run.exceptions)
    return size


def _worker_bytes(worker: Worker) -> int:
    return 50 * len(worker.leases)  # About the size of a token and a UUID.


def _options_bytes(named: tuple[str, TypeOptions]) -> int:
    return sizes.type_options_bytes(named[1])


def _schedule(schedule: Schedule, form: Form) -> tuple[Any, ...]:
    names = form.fields[Schedule]
    values = dict(zip(names, attrgetter(*names)(schedule), strict=True))
    return tuple((values | {"definition": schedule.definition.plain}).values())


def _tasks_and_runs(tasks: Sequence[Task], form: Form) -> tuple[Any, ...]:
    """Return the task columns, the indexes of the tasks that have a run, and the run columns."""
    started = [at for at, task in enumerate(tasks) if task.run is not None]
    runs = [tasks[at].run for at in started]
    return tuple(_columns(tasks, form)), bytes(started), tuple(_columns(runs, form)) if runs else ()


def _columns(records: Sequence[Any], form: Form) -> Iterator[tuple[Any, ...]]:
    """The columns of the records. If all values of a column are equal, only one is stored."""
    names = form.fields[type(records[0])]
    rows = map(attrgetter(*names), records)
    for name, values in zip(names, zip(*rows, strict=True), strict=True):
        column = values
        if values[0] == values[-1] and values.count(values[0]) == len(values):
            column = values[:1]
        if name == "created":
            column = tuple([moment.plain for moment in column])
        elif name == "kind":
            column = tuple([values_of_kind(kind.plain) for kind in column])
        elif name == "extras":
            column = tuple([values_of_extras(extras) for extras in column])
        if name in SHARED:
            column = _numbered(column)
        elif name == "leases":
            column = tuple([tuple(leases.items()) for leases in column])
        yield column


def _numbered(values: tuple[Any, ...]) -> tuple[tuple[Any, ...], bytes]:
    """The distinct values, and for each record the index of its value."""
    distinct = tuple(dict.fromkeys(values))
    number_of = {value: number for number, value in enumerate(distinct)}
    return distinct, bytes(map(number_of.__getitem__, values))


def _source(source: SubQueue | WorkerGroup) -> tuple[Any, ...] | None:
    """How a snapshot stores an item of `WorkerGroups.fresh`; None if the item has been removed."""
    if isinstance(source, WorkerGroup):
        return (source.profile,) if source.members else None
    partition = source.partition
    if isinstance(source, LimitedSubQueue):
        there = partition.limited.get(source.type, {}).get(source.limits)
        return (partition.key, source.type, source.limits) if there is source else None
    return (partition.key, source.type) if partition.sub_queues.get(source.type) is source else None
