"""Removes archived tasks whose retention is over or that must make room, and rewrites blocks.

The summaries say when this is due. The leader then reads the blocks, and proposes which rows go.
"""

from __future__ import annotations

from collections.abc import Container, Iterable
from dataclasses import dataclass
from itertools import islice, takewhile
from typing import Any, ClassVar, Final, NamedTuple

from quorate.cluster.state_machine.archive import blocks, rows, summaries
from quorate.cluster.state_machine.archive.blocks import Columns, Written
from quorate.cluster.state_machine.commands import Command, Noted
from quorate.cluster.state_machine.memory import disk_quota, quota
from quorate.cluster.state_machine.new_task import DEFAULT_NAMESPACE
from quorate.cluster.state_machine.payloads import Stored
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.records.archive import ARCHIVE_FROM, DEAD, KEYS, NEVER, Block
from quorate.cluster.state_machine.registry import UPKEEP, answers, handles
from quorate.cluster.state_machine.scope import Hides, all_queues
from quorate.cluster.state_machine.state import State

ROUND_MS: Final = 1_000  # The tasks that expire within this time are removed together, at its end.
BLOCKS_MAX: Final = 4  # For one command.
# An eviction frees one in this many bytes of the disk beyond the need, because it costs a rewrite.
SPARE_PARTS: Final = 256

# The values of a `TaskClass`, a schedule, and the position and id of each task that has these.
Removed = tuple[tuple[str, str, str, bool], str | None, tuple[tuple[int, str], ...]]


class BlockChange(NamedTuple):
    """What the leader has decided for one block."""

    block: int
    rows_before: int  # If the block has another number of rows by now, nothing is changed.
    removed: tuple[Removed, ...] | None  # None drops a block that no member can read.
    expires_ms: int = NEVER
    rewritten: Written | None = None

    @classmethod
    def of_plain(cls, values: tuple[Any, ...]) -> BlockChange:
        """Build the record from unpacked *values*."""
        change = cls(*values)
        return change._replace(rewritten=change.rewritten and Written.of_plain(change.rewritten))


@dataclass(frozen=True, slots=True)
class RemoveArchived(Command[Noted]):
    """Remove rows of the archive. *why* is the reason in the events of an eviction."""

    op: ClassVar[str] = "remove_archived"
    changes: tuple[BlockChange, ...]
    why: str | None


def _described(command: RemoveArchived) -> dict[str, Any]:
    count = sum([len(each[2]) for change in command.changes for each in change.removed or ()])
    return {"blocks": len(command.changes), "removed": count, "why": command.why or "retention"}


@handles(
    RemoveArchived,
    code=55,
    since=ARCHIVE_FROM,
    traffic=UPKEEP,
    scope=all_queues,
    describe=_described,
)
def remove_archived(state: State, command: RemoveArchived) -> Noted:
    """Change the blocks that have not changed since the leader read them."""
    if state.maintenance.mode is not None:  # The leader proposed it before the mode began.
        return Noted(is_news=False)
    is_news = False
    for change in command.changes:
        block = state.archive.blocks.get(change.block)
        if block is not None and block.count == change.rows_before:
            _change(state, block, change, command.why)
            is_news = True
    return Noted(is_news)


def _change(state: State, block: Block, change: BlockChange, why: str | None) -> None:
    tally = state.namespace(DEFAULT_NAMESPACE).tally
    if change.removed is None:
        tally.removed_ever += block.count
        summaries.drop(state, block)
        return
    taken = []
    for values, schedule, tasks in change.removed:
        task_class = rows.task_class(*values)
        for position, task_id in tasks:
            taken.append((position, task_class))
            summaries.forget_last_run(state, task_id, schedule)
            state.removed_archived(task_id, task_class, schedule, why)
    tally.removed_ever += len(taken)
    if taken:
        summaries.take_out(state, block, taken)
    if not block.count:
        return
    with summaries.changing(state, block):
        block.expires_ms = change.expires_ms
        if change.rewritten is not None:
            block.body = state.store_outside(change.rewritten.content)
            block.manifest = summaries.store_manifest(state, change.rewritten)
            block.sizes, block.rewrite_ms = dict(change.rewritten.sizes), NEVER


def next_ms(state: State) -> int | None:
    """The wall time that the state must reach before the leader has work."""
    block = state.archive.due.first
    return None if block is None or _has_expired(state, block) else _due_ms(block)


def is_due(state: State) -> bool:
    """Whether `PlanRemovals` has an answer."""
    if not state.archive.tasks:
        return False
    block = state.archive.due.first
    return (
        (block is not None and _has_expired(state, block))
        or quota.is_archive_too_large(state)
        or disk_quota.evicted_archive(state) is not None
    )


@dataclass(frozen=True, slots=True)
class PlanRemovals(Query[RemoveArchived | None]):
    """The next removals that are due. A block that cannot be read waits, unless it is *lost*."""

    skips_lost_bodies: ClassVar[bool] = True
    lost: Container[Stored] = ()


@answers(PlanRemovals, scope=all_queues, hides=Hides.NOTHING)
def plan_removals(state: State, query: PlanRemovals) -> RemoveArchived | None:
    """Expired and deleted rows go before any other is evicted."""
    archive, history = state.archive, disk_quota.evicted_archive(state)
    due: Iterable[Block] = takewhile(lambda block: _has_expired(state, block), archive.due)
    changes, why = _expire(state, query, due, rewrites=history is not None), None
    if not changes and history is not None:
        changes = _expire(state, query, archive.to_rewrite.values(), rewrites=True)
    if not changes and history is not None:
        need = disk_quota.excess(state) + state.disk.room // SPARE_PARTS
        changes, why = _evict(state, query, history[0], history[1], need), disk_quota.EVICTED
    if not changes and quota.is_archive_too_large(state):
        is_dead = all(section in (KEYS, DEAD) for section in archive.sections)
        changes, why = _evict(state, query, is_dead, None, NEVER), quota.EVICTED
    return RemoveArchived(tuple(changes), why) if changes else None


def _expire(
    state: State, query: PlanRemovals, due: Iterable[Block], *, rewrites: bool
) -> list[BlockChange]:
    now_ms, changes = state.now.wall_ms, []
    for block in islice(due, BLOCKS_MAX):
        if block.body in query.lost:
            changes.append(BlockChange(block.number, block.count, None))
        elif (columns := blocks.read(state, block)).rows:
            expired = [at for at in _left(block, columns) if columns.expiries[at] <= now_ms]
            is_rewritten = rewrites or block.rewrite_ms <= now_ms
            changes.append(_planned(block, columns, expired, rewrites=is_rewritten))
    return changes


def _evict(
    state: State,
    query: PlanRemovals,
    is_dead: bool,
    queue: str | None,
    need: int,
) -> list[BlockChange]:
    """Free *need* bytes of the oldest dead letters or other tasks of *queue*, or of any queue."""
    oldest = (
        block
        for block in state.archive.blocks.values()
        if block.section != KEYS and is_dead == (block.section == DEAD)
        if queue is None or queue in block.sizes
    )
    changes = []
    for block in islice(oldest, 1 if queue is None else BLOCKS_MAX):
        if block.body in query.lost:
            return [BlockChange(block.number, block.count, None)]
        columns, evicted = blocks.read(state, block), []
        for at in _left(block, columns):
            if need > 0 and queue in (None, rows.label_of(columns.rows[at])[1].queue):
                evicted.append(at)
                need -= columns.sizes[at]
        if evicted:
            changes.append(_planned(block, columns, evicted, rewrites=True))
    return changes


def _planned(block: Block, columns: Columns, going: list[int], *, rewrites: bool) -> BlockChange:
    groups: dict[tuple[Any, str | None], list[tuple[int, str]]] = {}
    left = dict.fromkeys(_left(block, columns))
    for at in going:
        task_id, task_class, schedule = rows.label_of(columns.rows[at])
        groups.setdefault((task_class, schedule), []).append((at, task_id))
        del left[at]
    rewritten = None
    if rewrites and left:
        kept = [rows.unpack(row) if at in left else None for at, row in enumerate(columns.rows)]
        rewritten = blocks.write(kept)
    removed = tuple([(*group, tuple(tasks)) for group, tasks in groups.items()])
    expires_ms = min([NEVER, *[columns.expiries[at] for at in left]])
    return BlockChange(block.number, block.count, removed, expires_ms, rewritten)


def _left(block: Block, columns: Columns) -> list[int]:
    return [at for at in range(len(columns.rows)) if block.has(at)]


def _due_ms(block: Block) -> int:
    return block.due[0] + -block.due[0] % ROUND_MS


def _has_expired(state: State, block: Block) -> bool:
    return _due_ms(block) <= state.now.wall_ms
