"""Adds, changes and drops the summaries of blocks, and keeps all counts right. It reads no block.

Archived tasks count in their queue and in the tally like those in memory.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from quorate.cluster.state_machine import packing
from quorate.cluster.state_machine.archive.blocks import PackedBlock
from quorate.cluster.state_machine.archive.records import (
    DEAD,
    KEPT,
    KEYS,
    NEVER,
    Archive,
    ArchiveSection,
    Block,
    PageBlocks,
    TaskClass,
)
from quorate.cluster.state_machine.packing import Manifest
from quorate.cluster.state_machine.state import State


def open_section(state: State, number: int) -> ArchiveSection:
    """The section with this number, which is created if necessary."""
    archive = state.of(Archive)
    if number not in archive.sections:
        archive.sections[number] = ArchiveSection(archive.settings.buckets)
    return archive.sections[number]


def is_protected(state: State, section: int) -> bool:
    """Whether the blocks of this section are never evicted."""
    return state.protected.is_on and section in (DEAD, KEPT)


def store_manifest(state: State, packed: PackedBlock) -> Manifest | None:
    """Store the list of the bodies to which a block refers, if there are any."""
    if not packed.manifest:
        return None
    ranges = packing.ranges_of(packing.references_in(packed.manifest))
    return Manifest(state.store_outside(packed.manifest), ranges)


def add(state: State, block: Block) -> None:
    """Enter a new or loaded block, and count its tasks. The caller indexes it."""
    archive = state.of(Archive)
    archive.blocks[block.number] = block
    open_section(state, block.section).blocks.add(block)
    if block.section == DEAD:
        archive.dead.add(block)
    for number in block.pages:
        if number not in archive.by_page:
            archive.by_page[number] = PageBlocks(number, [])
            archive.pages.add(archive.by_page[number])
        archive.by_page[number].blocks.append(block)
    count_block(state, block, 1)
    for task_class, count in block.classes.items():
        _count_tasks(state, task_class, count)


def take_out(state: State, block: Block, taken: Sequence[tuple[int, TaskClass]]) -> None:
    """Remove the rows at these positions. Their bytes stay until the block is rewritten."""
    counts: dict[TaskClass, int] = {}
    state.search_cache.forget(block.number, [position for position, _ in taken])
    with changing(state, block):
        for position, task_class in taken:
            block.gone |= 1 << position
            _add_to(counts, task_class, 1)
        for task_class, count in counts.items():
            _add_to(block.classes, task_class, -count)
            _count_tasks(state, task_class, -count)
        block.count -= len(taken)
        rewrite_ms = state.now.wall_ms + state.of(Archive).settings.rewrite_ms
        block.rewrite_ms = min(block.rewrite_ms, rewrite_ms)
    if not block.count:
        drop(state, block)


def forget_last_run(state: State, task_id: str, schedule: str | None) -> None:
    """Note that a task has left the archive, in case it is the last one of its schedule."""
    last_runs = state.of(Archive).last_runs
    if schedule in last_runs and last_runs[schedule][0] == task_id:
        del last_runs[schedule]


def drop(state: State, block: Block) -> None:
    """Remove a block with all its rows."""
    archive = state.of(Archive)
    section = archive.sections[block.section]
    count_block(state, block, -1)
    for task_class, count in block.classes.items():
        _count_tasks(state, task_class, -count)
    del archive.blocks[block.number]
    state.search_cache.forget(block.number)
    section.blocks.remove(block)
    if block.section == DEAD:
        archive.dead.remove(block)
    for number in block.pages:
        archive.by_page[number].blocks.remove(block)
        if not archive.by_page[number].blocks:
            archive.pages.remove(archive.by_page.pop(number))
    count_indexes(state, block.section, -1)
    if section.blocks.first is None:
        del archive.sections[block.section]
        return
    for index in section.indexes:
        index.sweep(archive.blocks, section.has_any)
    count_indexes(state, block.section, 1)


@contextmanager
def changing(state: State, block: Block) -> Iterator[None]:
    """Let the caller change the times and sizes of *block*."""
    count_block(state, block, -1)
    yield
    count_block(state, block, 1)


def count_indexes(state: State, section: int, sign: int) -> None:
    """Add (1) or subtract (-1) the sizes of a section's indexes."""
    for index in state.of(Archive).sections[section].indexes:
        _grow(state, section, sign * index.memory, sign * index.stored)


def count_block(state: State, block: Block, sign: int) -> None:
    """Add (1) or remove (-1) *block* in the totals of sizes, and in the lists of due work."""
    archive = state.of(Archive)
    if block.section == KEYS:
        archive.keys += sign * block.count
        _grow(state, KEYS, sign * block.memory, sign * block.body.size)
        return
    _grow(state, block.section, sign * block.memory, sign * sum(block.sizes.values()))
    if not is_protected(state, block.section):
        for queue, size in block.sizes.items():
            _add_to(archive.sizes, (block.section == DEAD, queue), sign * size)
    if block.due[0] != NEVER:
        (archive.due.add if sign > 0 else archive.due.remove)(block)
    archive.to_rewrite.pop(block.number, None)
    if sign > 0 and block.rewrite_ms != NEVER:
        archive.to_rewrite[block.number] = block


def _grow(state: State, section: int, memory: int, stored: int) -> None:
    """Count a section's growth. Keys are never evicted, so they count like unfinished tasks."""
    archive = state.of(Archive)
    state.bytes_used += memory
    if section == KEYS:
        archive.key_memory += memory
        archive.key_bytes += stored
    else:
        state.bytes_ended += memory
        archive.task_memory += memory
        archive.task_bytes += stored
    if is_protected(state, section):
        protected = state.protected
        for space in (protected.dead if section == DEAD else protected.kept, protected.archived):
            space.memory += memory
            space.stored += stored


def _count_tasks(state: State, task_class: TaskClass, count: int) -> None:
    tables = state.open_tables()
    queue = tables.queues.open(task_class.queue)
    state.of(Archive).tasks += count
    _add_to(state.of(Archive).classes, task_class, count)
    tables.tally.by_status[task_class.status] += count
    queue.by_status[task_class.status] += count
    queue.size += count
    if task_class.is_dead:
        tables.dead.change_counts(task_class.queue, task_class.type, count)
    tables.queues.close_if_idle(queue)


def _add_to(counts: dict[Any, int], key: object, amount: int) -> None:
    counts[key] = counts.get(key, 0) + amount
    if not counts[key]:
        del counts[key]
