"""Operations as a part of the state."""

from __future__ import annotations

from quorate.cluster.state_machine.layouts import Layout
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.operations import bulk_operations
from quorate.cluster.state_machine.operations.records import Operation, OperationKind, Operations
from quorate.cluster.state_machine.parts import (
    Clock,
    Contents,
    Loading,
    Part,
    Row,
    Section,
    Timer,
    Urgency,
    batches,
)
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.state import State

_OPERATIONS = Layout(
    Operation,
    last={
        2: "finished_ms",
        3: "by",
        4: "is_cut_short",
        5: "erase_before",
        6: "hidden",
        7: "visible",
        8: "keeps_keys",
        9: "compensated",
        11: "excluded",
        12: "overtaken",
    },
    namespace_at=1,
)


def _dump(state: State) -> Contents:
    return batches(_OPERATIONS.rows(state, state.of(Operations), filter=_stored, schedules=dict))


def _stored(filter_: TaskFilter | None) -> Row | None:
    return None if filter_ is None else filter_.stored


def _load(loading: Loading, *rows: Row) -> None:
    for id_, _namespace, kind, *rest in rows:
        operation = Operation(id_, OperationKind(kind), *rest)
        if operation.filter is not None:
            operation.filter = TaskFilter.of_plain(operation.filter)
        loading.state.of(Operations).add(operation)


def _dump_erasures(state: State) -> Contents:
    before, erasing = state.of(Operations).erase_before, state.of(Maintenance).erasing
    return [(before, *erasing.items())] if before or erasing else []


def _load_erasures(loading: Loading, before: int, *erasing: tuple[str, str]) -> None:
    loading.state.of(Operations).erase_before = before
    loading.state.of(Maintenance).erasing.update(erasing)


OPERATIONS = Part(
    records=Operations,
    sections=(
        Section("operations", _dump, _load),
        Section("erasures", _dump_erasures, _load_erasures),
    ),
    free=None,
    timers=(
        Timer(
            Clock.CLUSTER,
            bulk_operations.next_step_ms,
            bulk_operations.advance,
            Urgency.BACKGROUND,
            runs_in_maintenance=True,
        ),
        Timer(Clock.CLUSTER, bulk_operations.next_removal_ms, bulk_operations.remove_due),
    ),
)
