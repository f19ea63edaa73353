"""Reads and writes the content of a block of the archive.

Each *row* is one packed task or idempotency key. The other columns repeat a few values of each
task, so that rows can be selected without unpacking them.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

import msgspec

from quorate.base.values.payloads import Stored, pack_reference
from quorate.cluster.state_machine.archive import rows
from quorate.cluster.state_machine.archive.records import NEVER, Block
from quorate.cluster.state_machine.idempotency.records import KeyRecord
from quorate.cluster.state_machine.packing import Packer
from quorate.cluster.state_machine.records.tasks import SharedSpec, Task, removal_ms
from quorate.cluster.state_machine.state import State

_REFERENCE_BYTES: Final = 84  # A body is listed in its manifest, and twice in its pack.
_COLUMN_BYTES: Final = 20  # What a row takes in the other columns.


class Columns(NamedTuple):
    """Each list has a value for each position. A block of keys has only `rows`."""

    rows: list[bytes]  # Empty where a rewrite has left a row out.
    numbers: list[int]
    expiries: list[int]  # The wall time at which the retention ends.
    sizes: list[int]  # With the bodies to which no earlier row refers.


class PackedBlock(NamedTuple):
    """What is stored for a block of tasks."""

    content: bytes
    manifest: bytes  # The packed references to the bodies of the tasks.
    sizes: tuple[tuple[str, int], ...]  # By queue.

    @classmethod
    def of_plain(cls, values: tuple[Any, ...]) -> PackedBlock:
        """Build the record from unpacked *values*."""
        return cls(*values)


def read(state: State, block: Block) -> Columns:
    """The content of *block*, for a query. It has no rows while its body is missing."""
    content = state.read_archive(block.body)
    return Columns(*msgspec.msgpack.decode(content)) if content else Columns([], [], [], [])


def write(tasks: Sequence[Task | None]) -> PackedBlock:
    """The block with these tasks. None keeps the position of a row that is gone."""
    packer, columns = Packer(), Columns([], [], [], [])
    specs: dict[SharedSpec, bytes] = {}
    bodies: dict[Stored, None] = {}
    by_queue: dict[str, int] = {}
    for task in tasks:
        row, size = b"", 0
        if task is not None:
            spec = task.spec
            if spec not in specs:
                specs[spec] = rows.pack_spec(spec.plain)
            row = rows.pack(packer, task, specs[spec])
            size = _COLUMN_BYTES + len(row) + _note_bodies(packer.seen, bodies)
            by_queue[spec.queue] = by_queue.get(spec.queue, 0) + size
        columns.rows.append(row)
        columns.numbers.append(0 if task is None else task.number)
        columns.expiries.append(0 if task is None else expiry_of(task))
        columns.sizes.append(size)
    manifest = b"".join(sorted([pack_reference(stored) for stored in bodies]))
    return PackedBlock(msgspec.msgpack.encode(columns), manifest, tuple(by_queue.items()))


def write_keys(keys: Sequence[KeyRecord]) -> bytes:
    """The content of a block of idempotency keys."""
    packed = [msgspec.msgpack.encode(key) for key in keys]
    return msgspec.msgpack.encode(Columns(packed, [], [], []))


def expiry_of(task: Task) -> int:
    """When the retention of an ended task is over."""
    expiry_ms = removal_ms(task)
    return NEVER if expiry_ms is None else expiry_ms


def finished_ms(task: Task) -> int:
    """When an ended task has ended."""
    assert task.run is not None, "an ended task must have a Run record"
    return task.run.finished_at_ms or 0


def _note_bodies(seen: list[Stored], bodies: dict[Stored, None]) -> int:
    """Move *seen* to *bodies*, and return the size of those that are new there."""
    size = 0
    while seen:
        stored = seen.pop()
        if stored not in bodies:
            bodies[stored] = None
            size += stored.size + _REFERENCE_BYTES
    return size
