"""The identity of a node: its id, and the incarnation of its disk.

The incarnation is a random id that is generated when the data directory is created. A member that
returns with another incarnation has lost its log and its votes, so its vote must not count.
"""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

import msgpack

from quorate.base.crash_points import reach
from quorate.base.errors import StorageDamaged, StorageMismatch
from quorate.cluster.raft import disk_records, retirement
from quorate.cluster.raft.storage import Storage, body_of, with_checksum, write_file

IDENTITY_VERSION = 1
FILE = "identity"


class Identity(NamedTuple):
    """The node that a data directory belongs to. The cluster id is stored in the log instead."""

    node_id: str
    incarnation: str


# The identity in a directory that was restored from a backup. The first node that starts with the
# directory replaces this with its own identity.
UNCLAIMED = Identity("", "")


def leave_unclaimed(storage: Storage) -> None:
    """Mark *storage* as unowned, so that any node can start with it although it has a log."""
    write(storage, UNCLAIMED)


def is_unclaimed(data: Path) -> bool:
    """Whether *data* was restored from a backup, and no node has started with it yet."""
    file = data / FILE
    return file.is_file() and file.read_bytes() == _pack(UNCLAIMED)


def claim(storage: Storage, *, node_id: str, incarnation: str) -> Identity:
    """Read the identity in *storage*, or write the given one if no node has used the directory.

    Raises:
        StorageMismatch: the directory belongs to another node.
        StorageDamaged: the identity cannot be read, or it is missing although there is a log.
    """
    # These files are optional, and can exist in an otherwise empty directory.
    optional = (disk_records.FILE, retirement.REINSTATED)
    names = [name for name in storage.names() if not name.startswith(optional)]
    if FILE not in names:
        if names:
            raise StorageDamaged(
                f"{storage.path(FILE)} is missing, but the directory contains {names[0]}. "
                "Restore the file, or move the directory away and start as a new member"
            )
        identity = Identity(node_id, incarnation)
        reach("identity.before_written")
        write(storage, identity)
        reach("identity.after_written")
        return identity
    stored = _read(storage)
    if stored == UNCLAIMED:
        stored = Identity(node_id, incarnation)
        write(storage, stored)
    elif names == [FILE]:
        # There is no log, so this node either never voted or has lost its votes. A new incarnation
        # is safe in both cases.
        stored = stored._replace(incarnation=incarnation)
        reach("identity.before_rewritten")
        write(storage, stored)
    if stored.node_id != node_id:
        raise StorageMismatch(
            f"{storage.path(FILE)} belongs to node {stored.node_id!r}, not {node_id!r}. "
            "Each node needs its own data directory"
        )
    return stored


def write(storage: Storage, identity: Identity) -> None:
    """Store *identity* durably."""
    write_file(storage, FILE, _pack(identity))


def _pack(identity: Identity) -> bytes:
    return with_checksum(msgpack.packb([IDENTITY_VERSION, *identity]))


def _read(storage: Storage) -> Identity:
    body = body_of(storage.read(FILE))
    if body is None:
        raise StorageDamaged(
            f"{storage.path(FILE)} is damaged (wrong checksum). "
            "Move the data directory away and start this node as a new member"
        )
    version, *fields = msgpack.unpackb(body)
    if version != IDENTITY_VERSION:
        raise StorageMismatch(
            f"{storage.path(FILE)} has version {version}; this program supports {IDENTITY_VERSION}"
        )
    return Identity(*fields)
