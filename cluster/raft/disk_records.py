"""The records that a node keeps of all disks, to detect disks restored from older copies.

An operator may restore a node's disk from a snapshot of a volume or a virtual machine. The restored
disk still has the expected incarnation (the random id of the disk, see `identity.py`), but it lacks
votes and entries that other members rely on. So each node keeps a record of every disk that it has
had contact with. A record contains the latest startup of the disk's node, and the last log entry
that the disk is known to hold. The node sends these records on each new connection
(`disk_exchange.py`), and the receiver compares its own disk with them (`disk_copies.py`). If the
disk lacks a startup or an entry that a peer has recorded for it, the disk must be an older copy.

The records are in a small file, which is written every few seconds and at each start. If the
changes of the last seconds are lost, an older copy may remain undetected, but nothing else fails.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable
from typing import Any, NamedTuple

import msgpack

from quorate.base.errors import WireError
from quorate.cluster.raft.storage import Storage, body_of, with_checksum, write_file

logger = logging.getLogger(__name__)

FILE = "disks"
_VERSION = 1
# How many of its own startups a node records. Peers' records of older startups cannot be checked.
_TOKENS_MAX = 32
_RECORDS_MAX = 64  # How many disks a node remembers, including those of former members.
_NUMBER_MAX = 2**62

# Term and index of an entry. Of two logs, the one that ends at the higher position is newer.
Position = tuple[int, int]
NO_POSITION: Position = (0, 0)


class Held(NamedTuple):
    """Records that during *term*, a node's log contained entry *log_index* of term *log_term*.

    Within a term a log only grows, and terms only rise. So on an intact disk the triple (*term*,
    *log_term*, *log_index*) never decreases.
    """

    term: int = 0
    log_term: int = 0
    log_index: int = 0

    @property
    def position(self) -> Position:
        return self.log_term, self.log_index


class DiskRecord(NamedTuple):
    """What is known of one disk."""

    node_id: str
    incarnation: str
    start: int = 0  # How many times the node has started with this disk.
    token: str = ""  # The random id of the node's latest startup.
    term: int = 0  # The newest term that the disk's node is known to have seen.
    held: Held = Held()

    def merged(self, newer: DiskRecord) -> DiskRecord:
        """Combine both records, keeping the newer value of each field."""
        is_later = newer.start > self.start
        return self._replace(
            start=newer.start if is_later else self.start,
            token=newer.token if is_later else self.token,
            term=max(self.term, newer.term),
            held=max(self.held, newer.held),
        )


class Memory:
    """One node's records of all disks, including its own."""

    def __init__(self, node_id: str, incarnation: str) -> None:
        self.node_id = node_id
        self.incarnation = incarnation
        self.start = 0  # How many times a node has started with this disk.
        self.tokens: list[str] = []  # The random ids of recent startups, oldest first.
        self.former_end: Position = NO_POSITION  # Where the log ended before it lost entries.
        # Whether this disk is known to be an older copy, and some member has not reported since.
        self.is_unverified = False
        self.committed = Held()  # The newest entry that is known to be committed.
        self.is_changed = False  # Whether anything has changed since the last `pack`.
        self._records: dict[str, DiskRecord] = {}

    def begin(self, token: str) -> None:
        """Record that the node has started again. *token* identifies this startup."""
        self._continue(self.start, token)

    def _continue(self, start: int, token: str) -> None:
        self.start = start + 1
        self.tokens = [*self.tokens, token][-_TOKENS_MAX:]
        self.is_changed = True

    def is_continued(self, record: DiskRecord) -> bool:
        """Whether the node startup in *record* is part of this disk's own startup history."""
        age = self.start - record.start
        if record.start == 0 or age >= len(self.tokens):
            return True  # The record contains no startup, or the startup is too old to check.
        return age >= 0 and self.tokens[-1 - age] == record.token

    def follow(self, record: DiskRecord) -> None:
        """Continue the startup count from *record*, whose startup is missing from this disk."""
        token = self.tokens[-1]  # The current startup now follows that of *record*.
        self.tokens = [record.token]
        self._continue(record.start, token)

    def set_former_end(self, position: Position) -> None:
        """Record that this disk once held the log up to *position*."""
        if position != self.former_end:
            self.former_end = position
            self.is_changed = True

    def mark(self, *, is_unverified: bool) -> None:
        """Record whether it is still unknown how much this disk has lost."""
        self.is_unverified = is_unverified
        self.is_changed = True

    def forget_committed(self) -> None:
        """Allow a leader to replace entries that are known to be committed."""
        self.committed = Held()
        self.is_changed = True

    def note_committed(self, held: Held) -> None:
        """Record that the log is committed up to *held*."""
        if held.position > self.committed.position:
            self.committed = held
            self.is_changed = True

    def merge(self, record: DiskRecord) -> None:
        """Add *record*, or merge it into the existing record of the same disk."""
        existing = self._records.get(record.incarnation)
        merged = record if existing is None else existing.merged(record)
        if merged != existing:
            self._records[record.incarnation] = merged
            self.is_changed = True
        if len(self._records) > _RECORDS_MAX:
            del self._records[next(iter(self._records))]

    def records(self) -> list[DiskRecord]:
        """Return all records, including one for this node's current startup."""
        current = DiskRecord(self.node_id, self.incarnation, self.start, self.tokens[-1])
        return [current, *self._records.values()]

    # These methods convert the records to the content of the file and back.

    def pack(self) -> bytes:
        """Return the content of the file, and reset `is_changed`."""
        self.is_changed = False
        fields = [self.incarnation, self.start, self.tokens, self.former_end, self.committed]
        if self.is_unverified:
            fields.append(True)
        return with_checksum(msgpack.packb([_VERSION, fields, list(self._records.values())]))

    def unpack(self, content: bytes) -> None:
        """Load what `pack` returned.

        If the content was saved under another incarnation of this disk, only the records of other
        disks are loaded.

        Raises:
            ValueError: the content is damaged or has another version.
        """
        body = body_of(content)
        if body is None:
            raise ValueError("wrong checksum")
        version, fields, rows = msgpack.unpackb(body)
        if version != _VERSION:
            raise ValueError(f"unsupported version {version}")
        for record in parse_records(rows):
            self.merge(record)
        incarnation, start, tokens, former_end, committed, *unverified = fields
        if incarnation == self.incarnation:
            self.start, self.tokens = start, tokens
            self.former_end, self.committed = (former_end[0], former_end[1]), Held(*committed)
            self.is_unverified = any(unverified)


def load(storage: Storage, owner: tuple[str, str], *, start: str) -> Memory:
    """Load the disk records from the data directory, and durably record this node startup.

    *owner* is the node's id and the incarnation of its disk; *start* is the random id of this
    startup.

    If the file is missing or damaged, a new one is created. The other members then treat this disk
    as an older copy, so the node does not vote until all of them have reported.
    """
    memory = Memory(*owner)
    if FILE in storage.names():
        try:
            memory.unpack(storage.read(FILE))
        except (ValueError, TypeError, WireError) as error:
            logger.warning("cannot use %s: %s. A new file replaces it", storage.path(FILE), error)
            memory = Memory(*owner)
    memory.begin(start)
    save(storage, memory.pack())
    return memory


def save(storage: Storage, content: bytes) -> None:
    """Durably write what `Memory.pack` returned to the data directory."""
    write_file(storage, FILE, content)


def parse_records(rows: Iterable[Any]) -> list[DiskRecord]:
    """Parse records from a file or a peer. Raises `WireError` if a record is invalid."""
    return [_parse_record(row) for row in rows]


def _parse_record(row: Any) -> DiskRecord:
    match row:
        case [str(node_id), str(incarnation), int(start), str(token), int(term), held]:
            return DiskRecord(
                node_id, incarnation, _number(start), token, _number(term), parse_held(held)
            )
        case _:
            raise WireError(f"invalid record of a disk: {row!r:.80}")


def parse_held(row: Any) -> Held:
    """Parse a `Held` from a file or a peer. Raises `WireError` if *row* is invalid."""
    match row:
        case [int(term), int(log_term), int(index)]:
            return Held(_number(term), _number(log_term), _number(index))
        case _:
            raise WireError(f"invalid log position: {row!r:.80}")


def _number(value: int) -> int:
    if not 0 <= value <= _NUMBER_MAX:
        raise WireError(f"{value} is not a valid term, index or start number")
    return value
