"""The queries for the progress of operations, and their results."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

from quorate.cluster.state_machine.operations.records import Operation, OperationKind, Operations
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scope import Hides, no_queue
from quorate.cluster.state_machine.state import State


class OperationView(NamedTuple):
    """An operation's progress.

    `done` may never reach `total`, because a task that was counted at the start can change its
    status before the operation gets to it.
    """

    id: str
    kind: OperationKind
    queue: str | None
    type: str | None
    done: int
    total: int
    is_finished: bool
    is_cut_short: bool = False
    is_held: bool = False
    is_cancelled: bool = False
    by: str | None = None
    skipped: int = 0
    children: int = 0
    unfinished: int = 0
    hidden: int = 0
    over_ms: int = 0
    compensated: int = 0
    overtaken: int = 0
    cut_off: int = 0


@dataclass(frozen=True, slots=True)
class GetOperation(Query[OperationView | None]):
    """One operation; None if it never existed or finished long ago."""

    operation_id: str


@answers(GetOperation, scope=no_queue, hides=Hides.RESULT)
def get_operation(state: State, query: GetOperation) -> OperationView | None:
    """The operation, if it exists."""
    operation = state.of(Operations).find(query.operation_id)
    return None if operation is None else _view_of(operation)


@dataclass(frozen=True, slots=True)
class ListOperations(Query[tuple[OperationView, ...]]):
    """The unfinished operations, the oldest first."""

    sees: Callable[[str], bool] | None = None  # Which queues the caller sees; None for all.


@answers(ListOperations, scope=no_queue, hides=Hides.RECORDS)
def list_operations(state: State, query: ListOperations) -> tuple[OperationView, ...]:
    """The visible operations. One without a queue is visible only to those who see all queues."""
    sees = query.sees
    return tuple(
        _view_of(operation)
        for operation in state.of(Operations).open.values()
        if sees is None or (operation.queue is not None and sees(operation.queue))
    )


def _view_of(operation: Operation) -> OperationView:
    return OperationView(
        id=operation.id,
        kind=operation.kind,
        queue=operation.queue,
        type=operation.type,
        done=operation.done,
        total=operation.total,
        is_finished=operation.finished_ms is not None,
        is_cut_short=operation.is_cut_short,
        is_held=operation.is_held,
        is_cancelled=operation.is_cancelled,
        by=operation.by,
        skipped=operation.skipped,
        children=operation.children,
        unfinished=operation.unfinished,
        hidden=operation.hidden,
        over_ms=operation.over_ms,
        compensated=operation.compensated,
        overtaken=operation.overtaken,
        cut_off=operation.cut_off,
    )
