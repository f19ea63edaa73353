"""Recovery at start: reads the identity, the state and the log from the data directory.

Recovery changes little on the disk. It writes the node's identity, records this startup, and
rewrites the last log segment without any partly written frame at its end.
"""

from __future__ import annotations

import asyncio
from typing import NamedTuple

from quorate.base.errors import ConfigurationError, StorageError
from quorate.base.system.volumes import describe_error
from quorate.cluster import codec
from quorate.cluster.bodies.memory import RecentBodies
from quorate.cluster.bodies.packs import Packs
from quorate.cluster.host import Host
from quorate.cluster.raft.disk_records import Memory, load
from quorate.cluster.raft.identity import claim
from quorate.cluster.raft.interfaces import Start
from quorate.cluster.raft.log import Log
from quorate.cluster.raft.membership import unformed
from quorate.cluster.raft.retirement import check_not_retired
from quorate.cluster.raft.storage import Storage
from quorate.cluster.replication.upgrade import check_version
from quorate.cluster.settings import ReplicaSettings
from quorate.cluster.snapshots import file
from quorate.cluster.snapshots.file import SnapshotPoint
from quorate.cluster.state_machine.machine import StateMachine

_SLICE_SECONDS = 0.005  # While a snapshot is loading, yield to the event loop this often.


class Recovered(NamedTuple):
    """What was read from the data directory. The caller must close the storage."""

    storage: Storage
    memory: Memory  # Records of all disks, including this node's.
    machine: StateMachine
    log: Log
    start: Start
    bodies: RecentBodies
    packs: Packs


async def recover(settings: ReplicaSettings, host: Host) -> Recovered:
    """Open the data directory and read everything in it.

    Raises:
        StorageError: the directory is damaged, is not writable, or belongs to another node.
        ConfigurationError: the settings contradict each other, or the node is retired.
    """
    if settings.node_id not in settings.members:
        raise ConfigurationError(
            f"node {settings.node_id!r} is not one of the cluster's members "
            f"({', '.join(sorted(settings.members))}); add it to --cluster"
        )
    storage = host.open_storage(settings.data)
    try:
        check_not_retired(storage)
        identity = claim(storage, node_id=settings.node_id, incarnation=host.token())
        bodies, packs = RecentBodies(cache_bytes=settings.body_cache_bytes), Packs(storage)
        machine, place = await _restore(storage, bodies)
        check_version(machine, newest=settings.newest_version)
        log = Log.recover(storage, segment_bytes=settings.segment_bytes)
        start = Start(configuration=unformed(settings.members))
        if place is not None:
            configuration = place.configuration.joined_by(start.configuration.members)
            start = Start(configuration=configuration, index=place.log_index)
        log.begin_after_snapshot(place.log_index if place else 0, place.term if place else 0)
        memory = load(storage, identity, start=host.token())
    except OSError as error:
        storage.close()
        reason = describe_error(error, own_directory=settings.data)
        raise StorageError(
            f"cannot read or write data directory {settings.data}: {reason}"
        ) from error
    except BaseException:
        storage.close()
        raise
    return Recovered(storage, memory, machine, log, start, bodies, packs)


async def _restore(
    storage: Storage, bodies: RecentBodies
) -> tuple[StateMachine, SnapshotPoint | None]:
    """Load the newest snapshot, or return an empty state machine if there is none.

    Raises:
        StorageDamaged: the snapshot is damaged.
        UnsupportedVersion: a newer program wrote it.
    """
    names = file.names(storage)
    if not names:
        return StateMachine(bodies=bodies), None
    loop = asyncio.get_running_loop()
    contents = file.read_contents(storage, names[-1])
    place = file.parse_place(next(contents), source=storage.path(names[-1]))
    loader = codec.StateMachineLoader(bodies)
    since = loop.time()
    for section in contents:
        loader.feed(section)
        if loop.time() - since > _SLICE_SECONDS:
            await asyncio.sleep(0)
            since = loop.time()
    return loader.finish(), place
