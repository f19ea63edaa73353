"""Lets a bulk deletion drop *lost* blocks of the archive: those that no member has any more.

A lost block cannot be read, so it is dropped only if its summary shows that the deletion selects
all of its tasks.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import ClassVar, Final

from quorate.cluster.state_machine.archive import summaries
from quorate.cluster.state_machine.archive.records import KEYS, Archive, Block
from quorate.cluster.state_machine.archiving import repairs
from quorate.cluster.state_machine.archiving.removals import BlockChange, RemoveArchived
from quorate.cluster.state_machine.commands import Command, Noted
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.operations import archived_tasks
from quorate.cluster.state_machine.operations.records import Operation, OperationKind
from quorate.cluster.state_machine.payloads import Stored
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.registry import UPKEEP, answers, handles
from quorate.cluster.state_machine.rule_versions import DAMAGED_FROM
from quorate.cluster.state_machine.scope import Hides, all_queues
from quorate.cluster.state_machine.state import State

DROPPED_MAX: Final = 16  # For one command.


@dataclass(frozen=True, slots=True)
class DropBlocks(Command[Noted]):
    """Let a deletion remove blocks that no member has. Their tasks get no events."""

    op: ClassVar[str] = "drop_blocks"
    operation_id: str
    blocks: tuple[int, ...]


@handles(
    DropBlocks, code=63, since=DAMAGED_FROM, traffic=UPKEEP, scope=all_queues, describe=all_fields
)
def drop_blocks(state: State, command: DropBlocks) -> Noted:
    """Change nothing if the operation has ended meanwhile."""
    operation = archived_tasks.waiting(state)
    if operation is None or operation.id != command.operation_id:
        return Noted(is_news=False)
    for block in filter(None, map(state.of(Archive).blocks.get, command.blocks)):
        if block.section != KEYS:
            state.tables.tally.removed_ever += block.count
            operation.done += block.count
        summaries.drop(state, block)
    operation.total = max(operation.total, operation.done)
    return Noted(is_news=True)


@dataclass(frozen=True, slots=True)
class PlanOperation(Query[Command[Noted] | None]):
    """Like `PlanAction`, but first drops lost blocks and makes repairs (`PlanRepairs`)."""

    skips_lost_bodies: ClassVar[bool] = True
    lost: Callable[[], Collection[Stored]]
    is_paused: Callable[[int], bool]


@answers(PlanOperation, scope=all_queues, hides=Hides.NOTHING)
def plan_operation(state: State, query: PlanOperation) -> Command[Noted] | None:
    """A deletion of damaged tasks includes the repairs, so that the next backup is complete."""
    operation, command = archived_tasks.waiting(state), None
    if operation is not None and (lost := query.lost()):
        command = _plan_drop(state, operation, _lost_blocks(state, operation, lost)[:DROPPED_MAX])
        repairs_too = operation.filter is not None and operation.filter.is_damaged
        if command is None and repairs_too and state.of(Maintenance).mode is None:
            command = repairs.plan_repairs(state, repairs.PlanRepairs(query.lost, query.is_paused))
        if operation.kind is OperationKind.ERASE:  # A lost page of the index would hide tasks.
            command = repairs.plan_repairs(state, repairs.PlanRepairs(query.lost, query.is_paused))
            if command is not None and state.of(Maintenance).mode is not None:
                return None
    return command or archived_tasks.plan_action(state, archived_tasks.PlanAction(query.lost))


def _plan_drop(state: State, operation: Operation, blocks: list[Block]) -> Command[Noted] | None:
    if not blocks:
        return None
    if state.machine_version >= DAMAGED_FROM:
        return DropBlocks(operation.id, tuple([block.number for block in blocks]))
    return RemoveArchived(tuple([BlockChange(b.number, b.count, None) for b in blocks]), None)


def _lost_blocks(state: State, operation: Operation, lost: Collection[Stored]) -> list[Block]:
    """The lost blocks to delete. Keys have no queue, so only deleting all damage includes them."""
    if operation.kind is not OperationKind.DELETE:
        return []
    search = archived_tasks.search_of(state, operation, lost)
    found = [block for block in search.lost_blocks() if block.sort_keys[1] <= operation.end]
    keys = state.of(Archive).sections.get(KEYS)
    if keys is not None and operation.filter == TaskFilter(is_damaged=True):
        found += [block for block in keys.blocks if block.body in lost]
    return found
