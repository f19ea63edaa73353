"""The invariants of bulk operations, also in the maintenance mode."""

from __future__ import annotations

from collections.abc import Iterator

from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.operations import records
from quorate.cluster.state_machine.operations.records import Operations
from quorate.cluster.state_machine.state import State


def check_held(state: State) -> Iterator[str]:
    for operation in state.of(Operations):
        may_be_held = state.of(Maintenance).mode is not None and operation.finished_ms is None
        if operation.is_held and not may_be_held:
            yield f"operation {operation.id} is held, but it has finished or the mode is off"


def check(state: State) -> Iterator[str]:
    """Unfinished and finished operations are in separate lists. Neither list exceeds its limit."""
    operations = state.of(Operations)
    for part, is_finished in ((operations.open, False), (operations.finished, True)):
        for key, operation in part.items():
            if operation.id != key:
                yield f"operation {operation.id} is stored under the key {key}"
            if (operation.finished_ms is not None) != is_finished:
                yield f"operation {operation.id} has the wrong end time {operation.finished_ms}"
            if operation.done > operation.total:
                yield (
                    f"operation {operation.id} has done {operation.done} of {operation.total} tasks"
                )
    finished = [operation.finished_ms or 0 for operation in operations.finished.values()]
    if finished != sorted(finished):
        yield "the finished operations are not sorted by end time"
    if len(operations.open) > records.OPEN_MAX or len(finished) > records.REMEMBERED_MAX:
        yield (
            f"{len(operations.open)} open and {len(finished)} finished operations are kept; "
            f"the limits are {records.OPEN_MAX} and {records.REMEMBERED_MAX}"
        )
    if any(key in operations.finished for key in operations.open):
        yield "an operation is both open and finished"
