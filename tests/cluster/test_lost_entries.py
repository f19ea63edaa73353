"""A node whose leader lacks committed entries saves its tasks before it follows that leader."""

import shutil

import pytest

from quorate.base.errors import BrokenPromise
from quorate.cluster.raft.disk_copies import SKIPPED_TERMS
from quorate.cluster.results import Consistency
from quorate.cluster.snapshots.offline import read_directory
from quorate.cluster.snapshots.restore import read_backup
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.tasks.queries import GetCounts
from tests.cluster.conftest import a_task
from tests.waiting import wait_until


async def submit(replica, count):
    commands = [a_task() for _ in range(count)]
    for command in commands:
        await replica.propose(command)
    return [command.tasks[0].id for command in commands]


async def until_upgraded(nodes):
    """A new cluster switches to the newest rules once its leader has heard from all members."""

    async def is_upgraded():
        return not any(each.status().is_upgrade_pending for each in nodes.replicas.values())

    await wait_until(is_upgraded, what="the newest rules")


def copy_node2(nodes):
    drafts = shutil.ignore_patterns("*.tmp")  # The running node may rename them meanwhile.
    shutil.copytree(nodes.data / "node2", nodes.data / "copy", ignore=drafts)


async def lose_tasks(cluster, *, before_stopping=None, **options):
    """Let node2 and node3 continue without tasks that only node1 has, and return those."""
    nodes = await cluster(3, election_seconds=0.15, **options)
    await until_upgraded(nodes)
    await submit(nodes.replicas["node1"], 5)
    await nodes.stop("node3")
    # Nobody but node1 will know that node2 ever had more than this.
    copy_node2(nodes)
    lost = await submit(nodes.replicas["node1"], 10)
    if before_stopping:
        await before_stopping(nodes.replicas["node1"])
    await nodes.close()
    shutil.rmtree(nodes.data / "node2")
    (nodes.data / "copy").rename(nodes.data / "node2")
    await nodes.start("node2")
    await (await nodes.start("node3")).read(GetCounts(), timeout_seconds=30)
    return nodes, lost


async def rejoin(nodes):
    index = (await nodes.replicas["node3"].propose(a_task())).index
    node = await nodes.start("node1")
    await node.read(GetCounts(), consistency=Consistency.STALE, min_index=index, timeout_seconds=30)
    return node


@pytest.mark.slow
@pytest.mark.parametrize("way", ["entries", "snapshot"])
async def test_committed_tasks_are_saved_before_they_are_replaced(cluster, caplog, way):
    nodes, lost = await lose_tasks(cluster, tail_entries=0)
    if way == "snapshot":
        await submit(nodes.replicas["node3"], 20)
        for replica in nodes.replicas.values():
            await replica._snapshots.take()

    node = await rejoin(nodes)

    [saved] = (nodes.data / "node1").glob("lost-*.backup")
    assert all(read_backup(saved).machine.answer(GetTask(each)) for each in lost)
    assert f"quorate resubmit {saved}" in caplog.text
    assert node.usage().lost_backups == 1
    assert node.machine.answer(GetTask(lost[0])) is None
    assert node.status().term > SKIPPED_TERMS


@pytest.mark.slow
async def test_a_node_whose_snapshot_has_the_lost_tasks_stops_and_keeps_its_files(cluster):
    nodes, lost = await lose_tasks(cluster, before_stopping=lambda node: node._snapshots.take())
    await submit(nodes.replicas["node3"], 20)

    error = await (await nodes.start("node1")).wait_failed()

    await nodes.stop("node1")
    assert isinstance(error, BrokenPromise)
    assert "quorate resubmit" in str(error)
    assert all(read_directory(nodes.data / "node1").machine.answer(GetTask(each)) for each in lost)


@pytest.mark.slow
async def test_a_node_that_was_only_behind_saves_nothing(cluster):
    nodes = await cluster(3, tail_entries=0)
    await until_upgraded(nodes)
    await nodes.stop("node1")
    await submit(nodes.replicas["node2"], 5)
    await nodes.leader().change_leader()
    await submit(nodes.replicas["node2"], 5)
    for replica in nodes.replicas.values():
        await replica._snapshots.take()

    node = await rejoin(nodes)

    assert list((nodes.data / "node1").glob("*.snapshot"))
    assert node.usage().lost_backups == 0


async def test_every_node_shows_whom_an_older_copy_waits_for_and_passes_on_the_order(cluster):
    nodes = await cluster(3, election_seconds=0.15)
    await until_upgraded(nodes)
    copy_node2(nodes)
    await nodes.stop("node2")
    await nodes.start("node2")

    async def is_restart_known():
        records = nodes.replicas["node3"]._engine.memory.records()
        return any(each.node_id == "node2" and each.start == 2 for each in records)

    await wait_until(is_restart_known, what="node3 to hear from node2")
    await nodes.close()
    shutil.rmtree(nodes.data / "node2")
    (nodes.data / "copy").rename(nodes.data / "node2")
    await nodes.start("node2")
    node3 = await nodes.start("node3")

    async def waits():
        return {each.id: each.waits_for for each in node3.status().members if each.waits_for}

    assert await wait_until(waits, what="node2 to wait") == {"node2": ("node1",)}
    assert node3.status().leader is None

    node3.continue_without("node1")

    await node3.propose(a_task(), timeout_seconds=30)
    assert await waits() == {}
