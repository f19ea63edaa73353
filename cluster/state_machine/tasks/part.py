"""Tasks as a part of the state, with their durations and their runs that have timed out."""

from __future__ import annotations

from collections.abc import Container, Iterator, Sequence
from functools import partial
from operator import attrgetter
from typing import Any

from quorate.base.values import payloads
from quorate.base.values.new_task import (
    Extras,
    TaskSpec,
    values_of_extras,
    values_of_spec,
)
from quorate.base.values.rule_versions import BOUNDED_BLOCKS_FROM
from quorate.cluster.state_machine import event_history
from quorate.cluster.state_machine.archive.records import Archive
from quorate.cluster.state_machine.layouts import Layout
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.parts import (
    Clock,
    Contents,
    Loading,
    Part,
    Row,
    TablesSection,
    Timer,
    Urgency,
    batches,
    packed_size,
)
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.items import item_of_values
from quorate.cluster.state_machine.records.overrun_records import Overrun
from quorate.cluster.state_machine.records.streams import stream_of_values, values_of_stream
from quorate.cluster.state_machine.records.tables import Tables
from quorate.cluster.state_machine.records.tasks import (
    AsideReason,
    EntryStamp,
    SharedSpec,
    SharedSpecs,
    Task,
    TaskRun,
)
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import deadlines, overruns, restoring, timeouts

KEYS_A_STEP = 1_000  # `_free` pauses after this many ordering keys.
SPECS_BYTES_MAX = 4 << 20  # A section ends with the task whose spec takes its specs to this size.

_TASKS = Layout(
    Task,
    last={2: "expires_at_ms", 3: "has_key"},
    derived=("run", "timer"),  # Runs have their own columns.
    shared=("spec", "extras", "created", "status"),
)
_RUNS = Layout(
    TaskRun,
    last={
        2: "timeline",
        3: "code_version",
        4: "stepped_at_ms",
        5: "item",
        9: "kept_until_ms",
        10: "awaits_start",
        11: "is_overdue",
    },
    derived=("steps", "timeout"),  # Steps have their own sections.
    shared=("worker_id", "progress_content_type", "result_content_type", "code_version"),
)
_OVERRUNS = Layout(Overrun, last={4: "until_ms"})


def _dump_tasks(state: State, tables: Tables) -> Contents:
    """The task columns, the indexes of the tasks that have a run, and the run columns.

    A spec that an earlier section has is replaced by its number, in the order of first use.
    """
    # `_sections` reads this while the loop fills it. Before `BOUNDED_BLOCKS_FROM`, it stays empty.
    numbers: dict[SharedSpec, int] = {}

    def of_spec(spec: SharedSpec) -> Row | int:
        return numbers[spec] if spec in numbers else values_of_spec(spec.plain)

    for tasks in _sections(tables, numbers):
        columns = _TASKS.columns(
            state, tasks, spec=of_spec, extras=values_of_extras, created=attrgetter("plain")
        )
        if state.machine_version >= BOUNDED_BLOCKS_FROM:
            for task in tasks:
                numbers.setdefault(task.spec, len(numbers))
        runs = {at: task.run for at, task in enumerate(tasks) if task.run is not None}
        run_columns = _RUNS.columns(
            state, list(runs.values()), output=values_of_stream, logs=values_of_stream
        )
        yield columns, bytes(runs), run_columns  # One byte for each key: sections are that short.


def _sections(tables: Tables, dumped: Container[SharedSpec]) -> Iterator[Sequence[Task]]:
    """Split the tasks by their own sizes, and then by the sizes of the specs not yet *dumped*."""
    for tasks in batches(tables.listing, _task_bytes):
        start = size = 0
        seen: dict[SharedSpec, None] = {}
        for at, task in enumerate(tasks):
            if size >= SPECS_BYTES_MAX:
                yield tasks[start:at]
                start, size, seen = at, 0, {}
            if task.spec not in seen and task.spec not in dumped:
                seen[task.spec] = None
                size += packed_size(values_of_spec(task.spec.plain))
        yield tasks[start:]


def _task_bytes(task: Task) -> int:
    """The size of the fields that may be large."""
    size = payloads.inline_size(task.payload)
    if task.extras is not None:
        size += sum([len(key) + len(value) for key, value in task.extras.meta])
        size += sum(map(len, task.extras.depends_on))
    run = task.run
    if run is not None:
        size += payloads.inline_size(run.result) + payloads.inline_size(run.progress)
        size += len(run.error or "") + len(payloads.unset_of(run.result_content_type))
        size += sizes.timeline_bytes(run.timeline) + sizes.exceptions_bytes(run.exceptions)
        size += sizes.stream_bytes(run.output) + sizes.stream_bytes(run.logs)
    return size


def _load_tasks(
    loading: Loading, columns: Sequence[Any], started: bytes, run_columns: Sequence[Any]
) -> None:
    state = loading.state
    records = _TASKS.records(
        loading,
        columns,
        len(columns[0]),  # Ids are unique, so their column is never collapsed into one value.
        spec=partial(loading.notes(_Specs).find, loading),
        extras=_extras,
        created=partial(loading.notes(_Stamps).find, state),
        status=TaskStatus,
    )
    tasks = list(records)
    runs = _RUNS.records(
        loading,
        run_columns,
        len(started),
        output=stream_of_values,
        logs=stream_of_values,
        item=item_of_values,
        aside=lambda values: None if values is None else AsideReason(*values),
    )
    for at, run in zip(started, runs, strict=True):
        run.timeline = event_history.loaded(run.timeline, loading.intern)
        tasks[at].run = run
    loading.state.tables.listing.extend(tasks)
    for task in tasks:
        restoring.put_in(state, task)


class _Specs:
    """Finds the `SharedSpec` for its values, or for its number."""

    def __init__(self) -> None:
        self._numbered: list[SharedSpec] = []

    def find(self, loading: Loading, values: Row | int) -> SharedSpec:
        numbered = self._numbered
        if isinstance(values, int):
            return numbered[values]
        plain = TaskSpec.of_plain(values)
        numbered.append(loading.state.specs.find(plain) or loading.state.open_spec(plain))
        return numbered[-1]


def _extras(values: tuple[Any, ...] | None) -> Extras | None:
    return None if values is None else Extras.of_plain(values)


class _Stamps:
    """Finds the `EntryStamp` that all tasks submitted in the same log entry share."""

    def __init__(self) -> None:
        self._newest = EntryStamp(0, 0, 0, 0)  # These tasks are adjacent in a snapshot.

    def find(self, state: State, values: tuple[int, ...]) -> EntryStamp:
        if state.now.plain == values:
            return state.now
        if self._newest.plain != values:
            self._newest = EntryStamp(*values)
        return self._newest


def _loaded(loading: Loading) -> None:
    tables = loading.state.tables
    expected = tables.tally.submitted_ever - tables.tally.removed_ever
    expected -= loading.state.of(Archive).tasks
    if len(tables.tasks) != expected:
        raise ValueError(f"the snapshot has {len(tables.tasks)} tasks, expected {expected}")


def values_of_past(state: State, spec: TaskSpec) -> Row:
    """The values to store for a hold's or an overrun's *spec*. No rule reads its `meta`."""
    return values_of_spec(
        spec if state.machine_version < BOUNDED_BLOCKS_FROM else spec._replace(meta=())
    )


def _dump_overruns(state: State, _tables: Tables) -> Contents:
    records = state.flow.overruns.by_deadline
    rows = _OVERRUNS.rows(state, records, spec=lambda spec: values_of_past(state, spec.plain))
    return batches(rows, packed_size)


def _load_overruns(loading: Loading, *rows: Row) -> None:
    """Load overruns, before the tasks that they hold back."""
    tables = loading.state.tables
    for values, *rest in rows:
        plain = TaskSpec.of_plain(values)
        # The record is not shared, because no task of this spec need exist any more.
        spec = SharedSpec(plain, tables, tables.queues.open(plain.queue))
        overruns.enter(loading.state, Overrun(spec, *rest))


def _dump_durations(_state: State, tables: Tables) -> Contents:
    return batches(tables.durations.stored())


def _load_durations(loading: Loading, *rows: Row) -> None:
    loading.state.tables.durations.load(*rows)


def _free(state: State) -> Iterator[None]:
    for timers in (state.timeouts, state.timers, state.dated):
        yield from timers.drain()
    for spec in state.specs.shared.values():
        yield from spec.level.drain()
    state.specs = SharedSpecs()
    tables = state.tables
    for queue in tables.queues:
        while queue.keys:
            for _ in range(min(KEYS_A_STEP, len(queue.keys))):
                queue.keys.popitem()
            yield
    # `listing` comes last, so that it holds the last reference to each task. It has the tasks
    # in the order in which they were allocated. Freeing them in that order returns memory
    # gradually instead of all at the end.
    for tasks in (tables.dead, tables.ended, tables.tasks, tables.listing):
        yield from tasks.drain()


TASKS = Part(
    records=None,
    sections=(
        TablesSection("overruns", _dump_overruns, _load_overruns),
        TablesSection("durations", _dump_durations, _load_durations),
        TablesSection("tasks", _dump_tasks, _load_tasks),
    ),
    loaded=_loaded,
    free=_free,
    timers=(
        Timer(Clock.CLUSTER, timeouts.next_ms, timeouts.pass_deadline, Urgency.URGENT),
        Timer(Clock.CLUSTER, overruns.next_ms, overruns.end_due, Urgency.URGENT),
        Timer(Clock.WALL, deadlines.next_timer_ms, deadlines.fire_timer),
    ),
)
# A part of its own, because its timer must run after those of the workers.
EVICTION = Part(
    records=None,
    sections=(),
    free=None,
    timers=(Timer(Clock.CLUSTER, deadlines.next_eviction_ms, deadlines.evict, Urgency.URGENT),),
)
