"""Plans the next command of a bulk operation, given that bodies of the archive may be *lost*.

A body is lost if no member has it any more. The leader asks `PlanOperation`, which deals with such
bodies before the operation's search goes on. A lost block cannot be read, so a deletion drops it
(`DropBlocks`) only if its summary shows that the deletion selects all of its tasks.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import ClassVar, Final

from quorate.base.values.payloads import Stored
from quorate.base.values.rule_versions import DAMAGED_FROM
from quorate.cluster.state_machine.archive import summaries
from quorate.cluster.state_machine.archive.records import KEYS, Archive, Block
from quorate.cluster.state_machine.archiving import repairs
from quorate.cluster.state_machine.archiving.removals import BlockChange, RemoveArchived
from quorate.cluster.state_machine.commands import Command, Noted
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.operations import archived_tasks
from quorate.cluster.state_machine.operations.records import Operation, OperationKind
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.registry import UPKEEP, answers, handles
from quorate.cluster.state_machine.scope import Hides, all_queues
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import forgetting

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
    """Drop the blocks that still exist, unless the operation has ended meanwhile."""
    operation = archived_tasks.waiting(state)
    if operation is None or operation.id != command.operation_id:
        return Noted(is_news=False)
    for block in filter(None, map(state.of(Archive).blocks.get, command.blocks)):
        if block.section != KEYS:
            state.tables.tally.removed_ever += block.count
            operation.done += block.count
            forgetting.note_block(state, block, is_early=True)
        summaries.drop(state, block)
    operation.total = max(operation.total, operation.done)
    return Noted(is_news=True)


@dataclass(frozen=True, slots=True)
class PlanOperation(Query[Command[Noted] | None]):
    """Like `PlanAction`, but first drops lost blocks and makes repairs (`PlanRepairs`)."""

    skips_lost_bodies: ClassVar[bool] = True
    lost: Callable[[], Collection[Stored]]
    is_paused: Callable[[int], bool]  # Whether repairs leave out the block with this number.


@answers(PlanOperation, scope=all_queues, hides=Hides.NOTHING)
def plan_operation(state: State, query: PlanOperation) -> Command[Noted] | None:
    """The next drop, repair or search result; None if there is nothing to propose now."""
    operation = archived_tasks.waiting(state)
    if operation is not None and (lost := query.lost()):
        if blocks := _lost_blocks(state, operation, lost):
            return _plan_drop(state, operation, blocks[:DROPPED_MAX])
        # A deletion of damaged tasks makes repairs so that the next backup is complete. An erasure
        # must have them, because a lost page of the index would hide tasks. Maintenance mode
        # allows no repairs, so the deletion goes on without them, and the erasure waits.
        in_maintenance = state.of(Maintenance).mode is not None
        selects_damaged = operation.filter is not None and operation.filter.is_damaged
        if operation.kind is OperationKind.ERASE or (selects_damaged and not in_maintenance):
            repair = repairs.plan_repairs(state, repairs.PlanRepairs(query.lost, query.is_paused))
            if repair is not None:
                return None if in_maintenance else repair
    return archived_tasks.plan_action(state, archived_tasks.PlanAction(query.lost))


def _plan_drop(state: State, operation: Operation, blocks: list[Block]) -> Command[Noted]:
    if state.machine_version >= DAMAGED_FROM:
        return DropBlocks(operation.id, tuple([block.number for block in blocks]))
    # Older rules have no `DropBlocks`. This drops the same blocks, but does not count their tasks
    # in the operation's progress.
    changes = [BlockChange(block.number, rows_before=block.count, removed=None) for block in blocks]
    return RemoveArchived(tuple(changes), why=None)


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
