"""Finds a task by its id, or an idempotency key, in memory or in the archive.

A query reads the archive. A command cannot, because applying an entry reads no body. For nearly all
new ids and keys, the part of the index that is in memory shows that the archive lacks them.
Otherwise the command changes nothing, and its reply names what it needs (`NotLookedUp`). Its node
reads that, and proposes the command again with the rows (`WithRows`). The state machine uses a row
only if it is still in its block, and checks the blocks that were added after the read.

A *name* is a task's id, or `terms.KEY_PREFIX` followed by the slot of an idempotency key.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from quorate.cluster.state_machine import packing
from quorate.cluster.state_machine.archive import blocks, rows, terms
from quorate.cluster.state_machine.archive.index import IndexPage, blocks_in, hash_of
from quorate.cluster.state_machine.archive.records import KEYS, Archive, Found
from quorate.cluster.state_machine.commands import NotLookedUp
from quorate.cluster.state_machine.idempotency.records import KeyRecord, Keys
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State

_TASK_HEADER_BYTES: Final = 3  # The header of the msgpack array with which a row begins.
_KEY_HEADER_BYTES: Final = 1


def read_task(state: State, task_id: str) -> Task | None:
    """The task, for a query."""
    task = state.task(task_id)
    if task is not None or not state.of(Archive).tasks:
        return task
    found = read(state, task_id).rows
    return rows.unpack(found[-1][2]) if found else None


def read(state: State, name: str) -> Found:
    """The rows with this name, the oldest first, for a query."""
    if terms.is_dated(name):
        # An id has one row, and most tasks are archived about in the order of their UUIDv7s.
        found = _read(state, name, pages_max=1)
        if found.rows or state.lacks_bodies():
            return found
    return _read(state, name, pages_max=None)


def named_task(state: State, task_id: str) -> Task | None:
    """The task that a command names. Call this before the command changes anything.

    Raises:
        NotLookedUp: the archive may have the task.
    """
    task = state.task(task_id)
    if task is None and is_undecided(state, task_id):
        raise NotLookedUp((task_id,), needs_whole_rows=True)
    return task or known_task(state, task_id)


def require(state: State, names: Iterable[str]) -> None:
    """Raise `NotLookedUp` unless `known_task` and `known_keys` are right for all *names*."""
    undecided = [name for name in names if is_undecided(state, name)]
    if undecided:
        raise NotLookedUp(tuple(dict.fromkeys(undecided)), needs_whole_rows=False)


def is_undecided(state: State, name: str) -> bool:
    """Whether the archive may have a row with this name that the command does not carry."""
    archive = state.of(Archive)
    if not archive.blocks or (name > archive.highest_dated_id and terms.is_dated(name)):
        return False
    if not name.startswith(terms.KEY_PREFIX) and (
        state.task(name) is not None or carried_rows(state, name)
    ):
        return False
    # An id has only one row, so it was decided above if the row is known. A key can have several.
    found = state.of(Archive).looked_up.get(name)
    searched = 0 if found is None else found.newest_block  # The node has read up to this block.
    numbers, pages = _candidates(archive, name)
    return any(number > searched and number in archive.blocks for number in numbers) or any(
        page.last_block > searched for page in pages
    )


def known_task(state: State, task_id: str) -> Task | None:
    """The task, if it is in memory or the command carries its row."""
    task = state.task(task_id)
    if task is not None or not state.of(Archive).looked_up:
        return task
    found = carried_rows(state, task_id)
    return rows.unpack(found[-1][2]) if found else None


def known_keys(state: State, slot: str) -> list[KeyRecord]:
    """The records of an idempotency key that the command carries or that are in memory."""
    if not state.of(Archive).looked_up:
        return state.of(Keys).find(slot)
    old = [key_of_row(row) for _, _, row in carried_rows(state, terms.KEY_PREFIX + slot)]
    kept = [key for key in old if state.of(Keys).expiry_ms(key.created_ms) > state.now.wall_ms]
    return kept + state.of(Keys).find(slot)


def key_of_row(row: bytes) -> KeyRecord:
    """The idempotency key in a row."""
    return KeyRecord(*packing.unpack(row))


def carried_rows(state: State, name: str) -> list[tuple[int, int, bytes]]:
    """The rows with this name that the command carries, unless they have left the archive since."""
    archive = state.of(Archive)
    found, live = archive.looked_up.get(name), archive.blocks
    if found is None:
        return []
    return [
        (block, position, row)
        for block, position, row in found.rows
        if block in live and live[block].has(position)
    ]


def _read(state: State, name: str, *, pages_max: int | None) -> Found:
    archive = state.of(Archive)
    numbers, pages = _candidates(archive, name, pages_max)
    for page in pages:
        numbers += blocks_in(state.read_archive(page.body), hash_of(name))
    start = rows.start_of(name.removeprefix(terms.KEY_PREFIX))
    at = _KEY_HEADER_BYTES if name.startswith(terms.KEY_PREFIX) else _TASK_HEADER_BYTES
    found = []
    for number in sorted(dict.fromkeys(numbers)):
        block = archive.blocks.get(number)
        if block is not None:
            for position, row in enumerate(blocks.read(state, block).rows):
                if row[at : at + len(start)] == start and block.has(position):
                    found.append((number, position, row))
    return Found(name, archive.newest_block, tuple(found))


def _candidates(
    archive: Archive, name: str, pages_max: int | None = None
) -> tuple[list[int], list[IndexPage]]:
    """The blocks that may have *name*, and up to *pages_max* pages of each index."""
    is_key = name.startswith(terms.KEY_PREFIX)
    is_dated = terms.is_dated(name)
    hashed = hash_of(name)
    numbers: list[int] = []
    pages: list[IndexPage] = []
    for number, section in archive.sections.items():
        if is_key == (number == KEYS):  # Keys are only in that section, and ids only in the others.
            for index in [section.names, section.dated_ids] if is_dated else [section.names]:
                in_memory, stored = index.find(name, hashed)
                numbers += in_memory
                pages += stored[:pages_max]
    return numbers, pages
