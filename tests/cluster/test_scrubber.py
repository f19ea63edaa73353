"""A running node repairs its damaged files, and is not stopped by reading one."""

import asyncio

import pytest

from quorate.base.errors import StorageDamaged
from quorate.cluster.results import Consistency
from quorate.cluster.snapshots.offline import read_directory
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.tasks.queries import GetCounts
from tests.cluster.conftest import a_task
from tests.waiting import wait_until

SMALL_FILES = {"segment_bytes": 2_000}


async def submit(replica, count):
    commands = [a_task() for _ in range(count)]
    for command in commands:
        await replica.propose(command)
    return [command.tasks[0].id for command in commands]


def flip(file, *, at=0.5):
    with file.open("r+b") as opened:
        opened.seek(int(file.stat().st_size * at))
        byte = opened.read(1)[0]
        opened.seek(-1, 1)
        opened.write(bytes([byte ^ 4]))


def files(nodes, replica, pattern):
    return sorted((nodes.data / replica.node_id).glob(pattern))


async def has_all(replica, task_ids):
    return all([(await replica.read(GetTask(each))).value for each in task_ids])


async def replace_the_disk(nodes, name):
    await nodes.stop(name)
    (nodes.data / name).rename(nodes.data / "old")
    return await nodes.start(name)


@pytest.mark.long
@pytest.mark.parametrize("kind", ["log", "snapshot"])
async def test_a_leader_with_a_damaged_file_fills_a_new_disk_from_its_memory(cluster, kind):
    nodes = await cluster(3, tail_entries=0, **SMALL_FILES)
    leader = nodes.leader()
    await submit(leader, 60)
    if kind == "snapshot":
        await leader._snapshots.take()
    leader._engine.log.evict(leader._engine.applied_index)
    for file in files(nodes, leader, f"*.{kind}")[:2]:
        flip(file)

    new = await replace_the_disk(nodes, nodes.follower().node_id)

    index = leader.status().applied_index
    counts = await new.read(GetCounts(), consistency=Consistency.STALE, min_index=index)
    assert counts.value.submitted_ever == 60
    assert not leader._hooks.failure.done()
    await wait_until(lambda: leader.usage().damaged_files == 1)


DAMAGE = {
    "first segment": lambda data: flip(min(data.glob("*.log"))),
    "last segment": lambda data: flip(max(data.glob("*.log")), at=0.99),
    "missing segment": lambda data: sorted(data.glob("*.log"))[-2].unlink(),
    "snapshot": lambda data: flip(max(data.glob("*.snapshot"))),
    "identity": lambda data: flip(data / "identity"),
    "missing identity": lambda data: (data / "identity").unlink(),
}


@pytest.mark.long
@pytest.mark.parametrize("damage", DAMAGE)
async def test_an_idle_node_repairs_its_files_and_can_start_from_them(cluster, damage):
    nodes = await cluster(1, **SMALL_FILES)
    node = nodes.leader()
    task_ids = await submit(node, 20)
    await node._snapshots.take()
    task_ids += await submit(node, 20)
    DAMAGE[damage](nodes.data / "node1")

    await node._snapshots.scrubber._scrub()

    assert node.usage().damaged_files == 1
    await nodes.stop("node1")
    assert await has_all(await nodes.start("node1"), task_ids)


@pytest.mark.long
async def test_a_log_is_repaired_while_tasks_arrive(cluster):
    nodes = await cluster(3, scrub_seconds=0.05, **SMALL_FILES)
    node = nodes.follower()
    task_ids = await submit(node, 30)
    damaged = files(nodes, node, "*.log")[0]
    flip(damaged)

    while damaged.exists():
        task_ids += await submit(node, 1)

    await nodes.stop(node.node_id)
    assert await has_all(await nodes.start(node.node_id), task_ids)


@pytest.mark.long
async def test_whole_files_are_left_alone_while_they_change(cluster):
    nodes = await cluster(1, scrub_seconds=0, snapshot_entries=15, tail_entries=2, **SMALL_FILES)
    node = nodes.leader()

    await asyncio.gather(submit(node, 60), submit(node, 60))
    await node._snapshots.scrubber._scrub()

    assert node.usage().damaged_files == 0


# The state of a stopped node.


async def stopped_node(cluster):
    """A directory whose oldest segment is covered by its snapshot, and the ids of its tasks."""
    nodes = await cluster(1, **SMALL_FILES)
    task_ids = await submit(nodes.leader(), 40)
    await nodes.leader()._snapshots.take()
    task_ids += await submit(nodes.leader(), 20)
    state_hash = nodes.leader().machine.state_hash
    await nodes.stop("node1")
    return nodes.data / "node1", task_ids, state_hash


async def test_the_state_is_read_from_a_stopped_node_without_changing_its_files(cluster):
    data, task_ids, state_hash = await stopped_node(cluster)
    with max(data.glob("*.log")).open("ab") as last:
        last.write(b"QLG1")  # A write that was interrupted.
    before = {file: (file.read_bytes(), file.stat().st_mtime_ns) for file in data.iterdir()}

    machine = read_directory(data).machine

    assert machine.state_hash == state_hash
    assert all(machine.answer(GetTask(each)) for each in task_ids)
    assert {file: (file.read_bytes(), file.stat().st_mtime_ns) for file in data.iterdir()} == before


async def test_damage_that_the_snapshot_covers_does_not_matter_for_reading(cluster):
    data, _, state_hash = await stopped_node(cluster)
    flip(min(data.glob("*.log")))

    assert read_directory(data).machine.state_hash == state_hash


async def test_damage_after_the_snapshot_is_not_skipped(cluster):
    data, *_ = await stopped_node(cluster)
    damaged = sorted(data.glob("*.log"))[-2]
    flip(damaged, at=0.99)

    with pytest.raises(StorageDamaged, match=damaged.name):
        read_directory(data)
