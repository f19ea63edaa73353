"""Removes archived tasks whose retention is over or that are evicted, and rewrites blocks.

The summaries say when this is due. The leader then reads the blocks, and proposes which rows go.

A rewritten block travels in the command. Version 4 of the rules can make *oversized* blocks, which
are too large for that. Under those rules, such a block is rewritten only when enough of it has
expired or is evicted. Under later rules, its rows move back into memory until the rest fits.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import takewhile
from typing import Any, ClassVar, Final, NamedTuple

from quorate.base.values.events import Event
from quorate.base.values.payloads import Stored
from quorate.base.values.rule_versions import ARCHIVE_FROM, BOUNDED_BLOCKS_FROM
from quorate.cluster.state_machine.archive import blocks, lookups, rows, summaries
from quorate.cluster.state_machine.archive.blocks import Columns, PackedBlock
from quorate.cluster.state_machine.archive.commands import WithRows
from quorate.cluster.state_machine.archive.records import (
    DEAD,
    KEYS,
    NEVER,
    Archive,
    Block,
    Found,
    TaskClass,
)
from quorate.cluster.state_machine.archiving import sealing
from quorate.cluster.state_machine.commands import Command, Noted
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.memory import disk_quota, quota
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.registry import UPKEEP, answers, handles
from quorate.cluster.state_machine.scope import Hides, all_queues
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import forgetting, restoring

ROUND_MS: Final = 1_000  # The tasks that expire within this time are removed together, at its end.
# The limits of one command. A block or row that exceeds them gets a command of its own.
BLOCKS_MAX: Final = 4
BYTES_MAX: Final = 4 << 20
REWRITTEN_BYTES_MAX: Final = 32 << 20  # A block whose rows have more is oversized.
# An eviction costs a rewrite, so it frees this fraction (1/n) of the disk more than is needed.
SPARE_DIVISOR: Final = 256

# The values of a `TaskClass`, a schedule, and the position and id of each task that has these.
Removed = tuple[tuple[str, str, str, bool], str | None, tuple[tuple[int, str], ...]]


class BlockChange(NamedTuple):
    """What the leader has decided for one block."""

    block: int
    rows_before: int  # If the block has another number of rows by now, nothing is changed.
    removed: tuple[Removed, ...] | None  # None drops a block that no member can read.
    expires_ms: int = NEVER
    rewritten: PackedBlock | None = None

    @classmethod
    def of_plain(cls, values: tuple[Any, ...]) -> BlockChange:
        """Build the record from unpacked *values*."""
        change = cls(*values)
        rewritten = change.rewritten and PackedBlock.of_plain(change.rewritten)
        return change._replace(rewritten=rewritten)


@dataclass(frozen=True, slots=True)
class RemoveArchived(Command[Noted]):
    """Remove rows of the archive. *why* is the reason in the events of an eviction."""

    op: ClassVar[str] = "remove_archived"
    changes: tuple[BlockChange, ...]
    why: str | None


def _describe(command: RemoveArchived) -> dict[str, Any]:
    count = sum([len(tasks) for change in command.changes for _, _, tasks in change.removed or ()])
    return {"blocks": len(command.changes), "removed": count, "why": command.why or "retention"}


@handles(
    RemoveArchived,
    code=55,
    since=ARCHIVE_FROM,
    traffic=UPKEEP,
    scope=all_queues,
    describe=_describe,
)
def remove_archived(state: State, command: RemoveArchived) -> Noted:
    """Change the blocks that have not changed since the leader read them."""
    if state.of(Maintenance).mode is not None:  # The leader proposed it before the mode began.
        return Noted(is_news=False)
    has_changed = False
    for change in command.changes:
        block = state.of(Archive).blocks.get(change.block)
        if block is None or block.count != change.rows_before:
            continue
        # The leader may have planned an eviction under the earlier rules.
        if command.why is None or not summaries.is_protected(state, block.section):
            _apply_change(state, block, change, command.why)
            has_changed = True
    return Noted(has_changed)


def _apply_change(state: State, block: Block, change: BlockChange, why: str | None) -> None:
    tally = state.tables.tally
    if change.removed is None:
        tally.removed_ever += block.count
        forgetting.note_block(state, block, is_early=True)
        summaries.drop(state, block)
        return
    taken = []
    for values, schedule, tasks in change.removed:
        task_class = rows.task_class(*values)
        for position, task_id in tasks:
            state.last_task = task_id
            taken.append((position, task_class))
            forgetting.note_id(state, task_id)
            summaries.forget_last_run(state, task_id, schedule)
            _emit_removed(state, task_id, task_class, schedule, why)
    tally.removed_ever += len(taken)
    if taken:
        forgetting.note_block(state, block, is_early=why is not None)
        summaries.take_out(state, block, taken)
    if not block.count:
        return
    with summaries.changing(state, block):
        block.expires_ms = change.expires_ms
        if change.rewritten is not None:
            block.body = state.store_outside(change.rewritten.content)
            block.manifest = summaries.store_manifest(state, change.rewritten)
            block.sizes, block.rewrite_ms = dict(change.rewritten.sizes), NEVER


@dataclass(frozen=True, slots=True)
class RestoreRows(Command[Noted]):
    """Move the tasks whose rows come with this command back into memory."""

    op: ClassVar[str] = "restore_rows"


@handles(
    RestoreRows,
    code=62,
    since=BOUNDED_BLOCKS_FROM,
    traffic=UPKEEP,
    scope=all_queues,
    describe=all_fields,
)
def restore_rows(state: State, _command: RestoreRows) -> Noted:
    """Skip the rows that have left their block since the leader read them."""
    names = [name for name in state.of(Archive).looked_up if lookups.carried_rows(state, name)]
    for name in names:
        task = rows.unpack(lookups.carried_rows(state, name)[-1][2])
        restoring.restore(state, task)
        if state.protected.space_of(task) is not None:
            sealing.stage(state, task)  # No eviction would ever free its memory.
    return Noted(is_news=bool(names))


def next_ms(state: State) -> int | None:
    """The wall time that the state must reach before the leader has work."""
    due = state.of(Archive).due
    block = due.first
    if block is not None and _has_expired(state, block):  # It may have to wait for long.
        block = next(due.after((state.now.wall_ms // ROUND_MS * ROUND_MS, NEVER)), None)
    return None if block is None else _due_ms(block)


def is_due(state: State) -> bool:
    """Whether `PlanRemovals` has work to do."""
    if not state.of(Archive).tasks:
        return False
    block = state.of(Archive).due.first
    return (
        (block is not None and _has_expired(state, block))
        or quota.is_archive_too_large(state)
        or disk_quota.evicted_archive(state) is not None
        or bool(_urgent_rewrites(state))
    )


def _urgent_rewrites(state: State) -> list[Block]:
    """Resumed and deleted rows count until their block is rewritten, and could refuse new tasks."""
    if not state.protected.archived.stored or not quota.is_disk_tight(state):
        return []
    changed = state.of(Archive).to_rewrite.values()
    return [block for block in changed if summaries.is_protected(state, block.section)]


class BlockFailed(Exception):
    """`PlanRemovals` has failed at one block. It can go on with the others."""

    def __init__(self, block: int) -> None:
        super().__init__(f"cannot plan the changes of block {block}")
        self.block = block


@dataclass(frozen=True, slots=True)
class PlanRemovals(Query[Command[Noted] | None]):
    """The next removals that are due. A block that cannot be read waits, unless it is *lost*."""

    skips_lost_bodies: ClassVar[bool] = True
    lost: Container[Stored] = ()
    is_paused: Callable[[int], bool] = ().__contains__  # Whether to leave out this block.


@answers(PlanRemovals, scope=all_queues, hides=Hides.NOTHING)
def plan_removals(state: State, query: PlanRemovals) -> Command[Noted] | None:
    """Remove expired and deleted rows before evicting any others. Raises `BlockFailed`."""
    archive = state.of(Archive)
    history = disk_quota.evicted_archive(state)  # (is_dead, queue) to evict; None if nothing is.
    due: Iterable[Block] = takewhile(lambda block: _has_expired(state, block), archive.due)
    command = expire(state, query, due, rewrites=history is not None)
    if command is None:
        changed = _urgent_rewrites(state) if history is None else archive.to_rewrite.values()
        command = expire(state, query, changed, rewrites=True)
    if command is None and history is not None:
        need = disk_quota.excess(state) + state.disk.capacity // SPARE_DIVISOR
        command = _evict(state, query, *history, need)
    if command is None and quota.is_archive_too_large(state):
        is_dead = all(section in (KEYS, DEAD) for section in archive.sections)
        # Only a block that is gone frees the memory of its summary, so all of its rows are evicted.
        command = _evict(state, query, is_dead, queue=None, need=NEVER)
    return command


def _removal(changes: list[BlockChange], why: str | None) -> RemoveArchived | None:
    return RemoveArchived(tuple(changes), why) if changes else None


def expire(
    state: State, query: PlanRemovals, due: Iterable[Block], *, rewrites: bool
) -> Command[Noted] | None:
    """Plan to remove the expired rows of the first blocks; with *rewrites*, to rewrite them too.

    For a block that is too large to rewrite, the plan is to move rows back into memory instead.
    """
    now_ms, changes = state.now.wall_ms, []
    # An oversized block that only needs a rewrite waits for newer rules, or for free memory.
    may_restore = state.machine_version >= BOUNDED_BLOCKS_FROM and not quota.is_memory_short(state)
    ready = (b for b in due if may_restore or b.expires_ms <= now_ms or not _is_oversized(b))
    for block in _for_one_command(ready, query, BLOCKS_MAX):
        with _wrapping_errors(block):
            if block.body in query.lost:
                changes.append(BlockChange(block.number, block.count, removed=None))
            elif (columns := blocks.read(state, block)).rows:
                remaining = _remaining(block, columns)
                expired = [at for at in remaining if columns.expiries[at] <= now_ms]
                is_rewritten = rewrites or block.rewrite_ms <= now_ms
                if is_rewritten and may_restore and not (expired or _fit(columns, remaining)):
                    return _plan_restore(state, block, columns, remaining)
                changes.append(_plan_change(block, columns, expired, rewrites=is_rewritten))
    return _removal(changes, None)


def _evict(
    state: State, query: PlanRemovals, is_dead: bool, queue: str | None, need: int
) -> Command[Noted] | None:
    """Free *need* bytes of the oldest dead letters or other tasks of *queue*, or else memory."""
    why = quota.EVICTED if queue is None else disk_quota.EVICTED
    oldest = (
        block
        for block in state.of(Archive).blocks.values()
        if block.section != KEYS and is_dead == (block.section == DEAD)
        if not summaries.is_protected(state, block.section)
        if queue is None or queue in block.sizes
    )
    changes = []
    for block in _for_one_command(oldest, query, 1 if queue is None else BLOCKS_MAX):
        if block.body in query.lost:
            return _removal([BlockChange(block.number, block.count, removed=None)], why)
        with _wrapping_errors(block):
            columns = blocks.read(state, block)
            evicted = _rows_to_evict(state, block, columns, queue, need)
            kept = [at for at in evicted if columns.expiries[at] == NEVER]
            if kept and state.protected.is_on:  # Earlier rules could put them in any section.
                return _plan_restore(state, block, columns, kept)
            if evicted:
                need -= sum([columns.sizes[at] for at in evicted])
                changes.append(_plan_change(block, columns, evicted, rewrites=True))
    return _removal(changes, why)


def _rows_to_evict(
    state: State, block: Block, columns: Columns, queue: str | None, need: int
) -> list[int]:
    """The first rows of *queue* with *need* bytes; more if the rest is too large to rewrite."""
    remaining, evicted = _remaining(block, columns), []
    surplus = 0  # The bytes that must go as well, because no rows can move back into memory.
    if need > 0 and (state.machine_version < BOUNDED_BLOCKS_FROM or quota.is_memory_short(state)):
        surplus = sum([len(columns.rows[at]) for at in remaining]) - REWRITTEN_BYTES_MAX
    for at in remaining:
        if max(need, surplus) > 0 and queue in (None, rows.label_of(columns.rows[at])[1].queue):
            evicted.append(at)
            need, surplus = need - columns.sizes[at], surplus - len(columns.rows[at])
    if surplus > 0:
        raise ValueError(f"the tasks of queues other than {queue} make it too large to rewrite")
    return evicted


def _for_one_command(due: Iterable[Block], query: PlanRemovals, count: int) -> Iterator[Block]:
    """The first blocks that are not paused. A rewritten block is never larger than it was."""
    size = 0
    for taken, block in enumerate(block for block in due if not query.is_paused(block.number)):
        size += block.body.size + (0 if block.manifest is None else block.manifest.body.size)
        if taken == count or (taken and size > BYTES_MAX):
            return
        yield block


@contextmanager
def _wrapping_errors(block: Block) -> Iterator[None]:
    try:
        yield
    except Exception as error:
        raise BlockFailed(block.number) from error


def _plan_restore(
    state: State, block: Block, columns: Columns, positions: list[int]
) -> Command[Noted]:
    found, size = [], 0
    for at in positions:
        if size < BYTES_MAX:
            row = columns.rows[at]
            place = block.number, at, row
            found.append(Found(rows.label_of(row)[0], state.of(Archive).newest_block, (place,)))
            size += len(row)
    return WithRows(RestoreRows(), tuple(found))


def _plan_change(
    block: Block, columns: Columns, removing: list[int], *, rewrites: bool
) -> BlockChange:
    groups: dict[tuple[Any, str | None], list[tuple[int, str]]] = {}
    remaining = dict.fromkeys(_remaining(block, columns))
    for at in removing:
        task_id, task_class, schedule = rows.label_of(columns.rows[at])
        groups.setdefault((task_class, schedule), []).append((at, task_id))
        del remaining[at]
    rewritten = None
    if rewrites and remaining and _fit(columns, remaining):
        kept = [
            rows.unpack(row) if at in remaining else None for at, row in enumerate(columns.rows)
        ]
        rewritten = blocks.write(kept)
    removed = tuple([(*group, tuple(tasks)) for group, tasks in groups.items()])
    expires_ms = min([NEVER, *[columns.expiries[at] for at in remaining]])
    return BlockChange(block.number, block.count, removed, expires_ms, rewritten)


def _fit(columns: Columns, positions: Iterable[int]) -> bool:
    """Whether a block with these rows can be rewritten."""
    return sum([len(columns.rows[at]) for at in positions]) <= REWRITTEN_BYTES_MAX


def _is_oversized(block: Block) -> bool:
    return block.body.size > REWRITTEN_BYTES_MAX


def _remaining(block: Block, columns: Columns) -> list[int]:
    return [at for at in range(len(columns.rows)) if block.has(at)]


def _due_ms(block: Block) -> int:
    """When the leader must next read *block*, rounded up to a multiple of `ROUND_MS`."""
    due_ms, _ = block.due
    return due_ms + -due_ms % ROUND_MS


def _has_expired(state: State, block: Block) -> bool:
    return _due_ms(block) <= state.now.wall_ms


def _emit_removed(
    state: State, task_id: str, task_class: TaskClass, schedule: str | None, why: str | None
) -> None:
    """Add the event for a task that was removed from the archive."""
    now, queue, status = state.now, task_class.queue, task_class.status
    place = now.index, len(state.events), now.term, now.cluster_ms
    event = Event(*place, "removed", task_id, queue, status, detail=why, schedule=schedule)
    state.events.append(event)
