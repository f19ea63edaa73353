"""The nodes of a cluster write their snapshots one after another."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from quorate.base.errors import StorageError, WireError
from quorate.cluster.host import Frames, RealHost
from quorate.cluster.raft.storage import Storage
from quorate.cluster.state_machine.tasks.queries import GetCounts
from quorate.cluster.transport.wire import Channel
from tests.cluster.conftest import Cluster, MakeCluster, a_task

ENTRIES = 40  # A snapshot is due after this many entries.


class HeldHost(RealHost):
    """A host on which a snapshot ends only when the test allows it."""

    def __init__(self, node_id: str, writers: asyncio.Queue[HeldHost]) -> None:
        super().__init__()
        self.node_id = node_id
        self.end: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._writers = writers

    async def save(self, storage: Storage, name: str, frames: Frames) -> None:
        self._writers.put_nowait(self)
        await super().save(storage, name, frames)
        await self.end


Writers = asyncio.Queue[HeldHost]  # The hosts that have begun a snapshot.


async def due_everywhere(cluster: MakeCluster, **options: Any) -> tuple[Cluster, Writers]:
    nodes = await cluster(3, start=(), snapshot_entries=ENTRIES, **options)
    writers = Writers()
    for node_id in nodes.addresses:
        await nodes.start(node_id, host=HeldHost(node_id, writers))
    await write(nodes, ENTRIES)
    return nodes, writers


async def write(nodes: Cluster, entries: int) -> None:
    """Append entries, and let every node exchange messages with the leader afterwards."""
    node = next(iter(nodes.replicas.values()))
    for _ in range(entries):
        await node.propose(a_task(), timeout_seconds=30)
    for node in nodes.replicas.values():
        await node.read(GetCounts())


async def next_writer(writers: Writers) -> HeldHost:
    return await asyncio.wait_for(writers.get(), 30)


@pytest.mark.slow
async def test_each_node_starts_after_the_previous_one_has_finished(cluster: MakeCluster) -> None:
    nodes, writers = await due_everywhere(cluster)
    order = []

    for _ in range(3):
        writer = await next_writer(writers)
        await write(nodes, 2)
        assert writers.empty()
        order.append(writer.node_id)
        writer.end.set_result(None)

    assert sorted(order) == list(nodes.addresses)


@pytest.mark.slow
async def test_a_failed_snapshot_ends_the_turn(cluster: MakeCluster) -> None:
    _, writers = await due_everywhere(cluster)
    first = await next_writer(writers)

    first.end.set_exception(StorageError("the disk is full"))

    assert await next_writer(writers) is not first


@pytest.mark.slow
async def test_a_follower_that_stops_loses_its_turn(cluster: MakeCluster) -> None:
    nodes, writers = await due_everywhere(cluster)
    while (writer := await next_writer(writers)).node_id == nodes.leader().node_id:
        writer.end.set_result(None)

    await nodes.stop(writer.node_id)

    assert await next_writer(writers) is not writer


@pytest.mark.slow
async def test_waiting_nodes_get_their_turns_from_a_new_leader(cluster: MakeCluster) -> None:
    nodes, writers = await due_everywhere(cluster)

    await nodes.stop(nodes.leader().node_id)

    waiting = set(nodes.replicas)
    while waiting:
        writer = await next_writer(writers)
        if writer.node_id in waiting:
            waiting.remove(writer.node_id)
            writer.end.set_result(None)


@pytest.mark.slow
async def test_nodes_stop_waiting_when_the_log_is_twice_its_limit(cluster: MakeCluster) -> None:
    nodes, writers = await due_everywhere(cluster)

    await write(nodes, ENTRIES)

    assert len({await next_writer(writers) for _ in range(3)}) == 3


async def test_an_unknown_stage_is_rejected(cluster: MakeCluster) -> None:
    node = (await cluster(1)).leader()

    with pytest.raises(WireError, match="invalid message about snapshot scheduling"):
        node._hooks.peer_message("node2", Channel.SNAPSHOT, ["stage", "resting"])
