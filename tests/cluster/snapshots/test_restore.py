"""Backups of real replicas, and new clusters that start from a backup."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from quorate.base.backups import saving
from quorate.base.errors import EventsLost, StorageDamaged, StorageError, UnsupportedVersion
from quorate.cluster.replica import Replica
from quorate.cluster.results import Consistency
from quorate.cluster.snapshots import file
from quorate.cluster.snapshots.restore import read_backup, restore
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.tasks.queries import GetCounts
from tests.cluster.conftest import Cluster, MakeCluster, a_task
from tests.waiting import wait_until

NOW_MS = 1_800_000_000_000


async def submit(replica: Replica, count: int) -> list[str]:
    commands = [a_task() for _ in range(count)]
    await asyncio.gather(*(replica.propose(command) for command in commands))
    return [command.tasks[0].id for command in commands]


async def back_up(replica: Replica, path: Path) -> None:
    async with replica.copy() as copy:
        await saving.save(copy.parts(), path)


@pytest.fixture
async def backup(cluster: MakeCluster, tmp_path: Path) -> Path:
    """The backup of a cluster with 1,000 tasks."""
    nodes = await cluster(1)
    await submit(nodes.leader(), 1_000)
    await back_up(nodes.leader(), tmp_path / "backup")
    return tmp_path / "backup"


async def begin_with(nodes: Cluster, backup: Path, *, cluster_id: str = "5" * 16) -> None:
    """Restore *backup* as the data of the last node, and start all nodes."""
    restored = list(nodes.addresses)[-1]
    data = nodes.data / restored
    restore(read_backup(backup), data, cluster_id=cluster_id, wall_ms=NOW_MS)
    for node_id in nodes.addresses:
        await nodes.start(node_id)


async def test_a_backup_from_any_node_has_all_that_was_acknowledged(
    cluster: MakeCluster, tmp_path: Path
) -> None:
    nodes = await cluster(3)
    submitted = await submit(nodes.leader(), 300)

    for node_id, replica in nodes.replicas.items():
        submitted += await submit(nodes.leader(), 1)
        await back_up(replica, tmp_path / f"{node_id}.backup")

        content = read_backup(tmp_path / f"{node_id}.backup")
        assert all(content.machine.answer(GetTask(task_id)) for task_id in submitted)


@pytest.mark.slow
async def test_nodes_with_empty_disks_get_the_state_from_the_restored_one(
    cluster: MakeCluster, backup: Path, tmp_path: Path
) -> None:
    nodes = await cluster(3, start=())
    nodes.data = tmp_path / "new"

    await begin_with(nodes, backup)

    for replica in nodes.replicas.values():
        counts = (await replica.read(GetCounts())).value
        assert sum(count for _, count in counts.by_status) == 1_000
        assert replica.cluster_id == "5" * 16
    index = (await nodes.leader().propose(a_task())).index
    assert index > NOW_MS
    hashes = set()
    for replica in nodes.replicas.values():
        await replica.read(GetCounts(), consistency=Consistency.STALE, min_index=index)
        hashes.add(replica.machine.state_hash)
    assert len(hashes) == 1


@pytest.mark.slow
async def test_one_restored_node_is_a_cluster_of_its_own(
    cluster: MakeCluster, backup: Path, tmp_path: Path
) -> None:
    nodes = await cluster(1, start=())
    nodes.data = tmp_path / "new"

    await begin_with(nodes, backup)
    (node,) = nodes.replicas.values()
    await submit(node, 10)
    await nodes.stop("node1")
    node = await nodes.start("node1")

    counts = (await node.read(GetCounts())).value
    assert sum(count for _, count in counts.by_status) == 1_010


@pytest.mark.slow
async def test_an_old_event_position_is_refused(
    cluster: MakeCluster, backup: Path, tmp_path: Path
) -> None:
    nodes = await cluster(1, start=())
    nodes.data = tmp_path / "new"
    old = read_backup(backup).machine.state.ring.newest

    await begin_with(nodes, backup)

    (node,) = nodes.replicas.values()
    for position in (old, old._replace(index=old.index + 100_000)):
        with pytest.raises(EventsLost):
            node.watch(position)


@pytest.mark.slow
async def test_a_node_of_the_old_cluster_cannot_join_the_restored_one(
    cluster: MakeCluster, backup: Path, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """One node still has its old data directory, which must not replace the restored state."""
    nodes = await cluster(2, start=())
    nodes.data = tmp_path / "new"
    for node_id in nodes.addresses:
        await nodes.start(node_id)
    await submit(nodes.replicas["node1"], 5)
    for node_id in nodes.addresses:
        await nodes.stop(node_id)
    (nodes.data / "node2").rename(tmp_path / "away")

    await begin_with(nodes, backup)

    async def is_refused() -> bool:
        return "belongs to cluster" in caplog.text

    await wait_until(is_refused, what="a refusal")
    assert not any(replica.status().has_quorum for replica in nodes.replicas.values())


@pytest.mark.slow
def test_a_backup_with_one_flipped_bit_is_refused(backup: Path, tmp_path: Path) -> None:
    whole = backup.read_bytes()
    chance = random.Random(7)
    damaged = tmp_path / "damaged"
    places = [*range(16), *range(len(whole) - 8, len(whole))]
    places += [chance.randrange(len(whole)) for _ in range(200)]

    for place in places:
        content = bytearray(whole)
        content[place] ^= 1 << chance.randrange(8)
        damaged.write_bytes(content)

        with pytest.raises(StorageDamaged, match=r"damaged is damaged at byte \d+"):
            read_backup(damaged)


@pytest.mark.slow
def test_a_backup_cut_short_is_refused(backup: Path, tmp_path: Path) -> None:
    whole = backup.read_bytes()
    chance = random.Random(7)
    short = tmp_path / "short"

    for size in (0, 3, 4, len(whole) - 1, *(chance.randrange(len(whole)) for _ in range(100))):
        short.write_bytes(whole[:size])

        with pytest.raises(StorageDamaged, match="the file ends early"):
            read_backup(short)


@pytest.mark.slow
def test_a_backup_with_something_behind_it_is_refused(backup: Path) -> None:
    with backup.open("ab") as end:
        end.write(b"\0")

    with pytest.raises(StorageDamaged, match="bytes follow the end"):
        read_backup(backup)


@pytest.mark.slow
def test_a_backup_of_a_newer_version_says_what_to_install(
    backup: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quorate.cluster.snapshots.restore.NEWEST_VERSION", 1)

    with pytest.raises(UnsupportedVersion, match="comes from a newer version"):
        read_backup(backup)


@pytest.mark.slow
def test_a_directory_with_anything_in_it_is_refused(backup: Path, tmp_path: Path) -> None:
    data = tmp_path / "data"
    data.mkdir()
    (data / "identity").write_text("another node")

    with pytest.raises(StorageError, match="is not empty: it contains identity"):
        restore(read_backup(backup), data, cluster_id="5", wall_ms=NOW_MS)

    assert [entry.name for entry in data.iterdir()] == ["identity"]


@pytest.mark.slow
async def test_a_snapshot_stays_while_it_is_read_as_a_backup(
    cluster: MakeCluster, tmp_path: Path
) -> None:
    nodes = await cluster(1)
    node = nodes.leader()
    await submit(node, 10)

    async with node.copy() as copy:
        for _ in range(2):
            await submit(node, 10)
            await asyncio.shield(node._snapshots.take())
        kept = len(file.names(node._parts.storage))
        await saving.save(copy.parts(), tmp_path / "backup")

    assert kept == 2
    assert (
        sum(n for _, n in read_backup(tmp_path / "backup").machine.answer(GetCounts()).by_status)
        == 10
    )


@pytest.mark.slow
def test_half_a_backup_leaves_the_older_file(backup: Path) -> None:
    whole = backup.read_bytes()

    async def half() -> AsyncIterator[bytes]:
        yield whole[: len(whole) // 2]

    with pytest.raises(StorageDamaged, match="the file ends early"):
        asyncio.run(saving.save(half(), backup))

    assert backup.read_bytes() == whole
    assert [entry.name for entry in backup.parent.glob(".*")] == []
