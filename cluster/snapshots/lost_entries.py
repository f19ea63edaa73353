"""Saves this node's history as a backup before a leader replaces entries that were committed.

Raft never does that by itself. It happens if disks were restored from older copies, and their nodes
elected a leader while this node was away. This node may then have the only copy of acknowledged
tasks, which `quorate resubmit` reads from the backup.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterator
from pathlib import Path

from quorate.base.errors import StorageError
from quorate.cluster import codec
from quorate.cluster.bodies.offline import DirectoryBodies
from quorate.cluster.bodies.store import BodyStore
from quorate.cluster.host import Host
from quorate.cluster.raft.disk_records import Held
from quorate.cluster.raft.engine import Engine
from quorate.cluster.raft.storage import Storage
from quorate.cluster.snapshots import file, offline
from quorate.cluster.snapshots.file import SnapshotPoint
from quorate.cluster.state_machine.machine import StateMachine

logger = logging.getLogger(__name__)

_PREFIX, _SUFFIX = "lost-", ".backup"


def names(storage: Storage) -> list[str]:
    """The saved histories that an operator has not removed yet."""
    return [name for name in storage.names() if name.startswith(_PREFIX) and name.endswith(_SUFFIX)]


def contradicts(machine: StateMachine, committed: Held) -> bool:
    """Whether the history of *machine* is known to lack the entry *committed*.

    Terms never decrease along a log. So the history lacks the entry if it has a later term at or
    before the entry's index, or an earlier term at or after that index.
    """
    positions = (*machine.state.term_starts, (machine.applied_term, machine.applied_index))
    return committed.log_index > 0 and any(
        (term > committed.log_term and index <= committed.log_index)
        or (term < committed.log_term and index >= committed.log_index)
        for term, index in positions
    )


def _absolute(path: str) -> Path:
    return Path(path).absolute()


class LostEntries:
    """Saves the state that results from applying all entries of this node's log."""

    def __init__(
        self, *, host: Host, bodies: BodyStore, engine: Engine, machine: StateMachine
    ) -> None:
        self._host = host
        self._bodies = bodies
        self._storage = bodies.packs.storage
        self._engine = engine
        self._machine = machine
        self._lock = asyncio.Lock()

    @property
    def is_saving(self) -> bool:
        """Whether a backup is being written."""
        return self._lock.locked()

    async def before_installing(self, other: StateMachine) -> None:
        """Save the history if the state *other* lacks an entry that is known to be committed.

        Raises:
            StorageError: the backup cannot be saved.
        """
        if contradicts(other, self._engine.memory.committed):
            await self.save(first_index=None)

    async def save(self, *, first_index: int | None) -> None:
        """Save the history, and then let the leader replace the entries that it lacks.

        *first_index* is the first entry that the leader lacks, or None if that is unknown.

        Raises:
            StorageError: the backup cannot be saved.
        """
        async with self._lock, self._bodies.keeping_packs():
            committed = self._engine.memory.committed
            if not committed.log_index:
                return  # It was saved meanwhile.
            if self._engine.is_out:
                raise StorageError(
                    "the leader lacks acknowledged entries, and this node is out of service, so it "
                    "cannot save them. Keep its data directory, and run: quorate resubmit DIRECTORY"
                )
            name = f"{_PREFIX}{committed.log_index}-{committed.log_term}{_SUFFIX}"
            await self._host.save(self._storage, name, self._frames)
            self._engine.memory.forget_committed()
        path = _absolute(self._storage.path(name))
        option = "" if first_index is None else f" --from-index {first_index}"
        logger.error(
            "ACKNOWLEDGED TASKS ARE LOST: the leader lacks entry %d, which this node knows to be "
            "committed. Other nodes were started from older copies of their data directories. "
            "This node has saved its tasks. To submit them again, run: quorate resubmit %s%s",
            committed.log_index, path, option,
        )  # fmt: skip

    def _frames(self) -> Iterator[bytes]:
        loader = codec.StateMachineLoader(DirectoryBodies(self._storage))
        for section in codec.dump_state_machine(self._machine):
            loader.feed(section)
        machine, log = loader.finish(), self._engine.log
        offline.apply(machine, log[self._engine.applied_index + 1 - log.first_index :])
        _, last_index, last_term = log[-1]
        point = SnapshotPoint(last_index, last_term, self._engine.configuration)
        return file.frames(file.contents(point, codec.dump_state_machine(machine)))
