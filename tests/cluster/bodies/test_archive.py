"""Real replicas keep, fetch, copy and erase archived tasks, and look them up for commands."""

import io

import pytest

from quorate.base.errors import BodyUnavailable
from quorate.base.values.new_task import Idempotency, NewTask
from quorate.cli.commands.resubmit import _tasks_of
from quorate.cluster import codec
from quorate.cluster.replication import archive_lookups
from quorate.cluster.snapshots import file
from quorate.cluster.snapshots.offline import read_directory
from quorate.cluster.snapshots.restore import read_backup, restore
from quorate.cluster.state_machine.archive.records import Archive, ArchiveSettings
from quorate.cluster.state_machine.commands import Refusal, Signed
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.tasks.commands import Cancel, Retry, Submit
from tests.cluster.bodies.test_store import (
    DATA,
    SMALL,
    backup_of,
    data_in,
    data_on,
    in_files,
    until_upgraded,
)
from tests.waiting import wait_until

AT_ONCE = ArchiveSettings(block_rows=2, after_ms=0, rewrite_ms=0, buckets=1, page_postings=4)


def submission(id_, *, new_id=None):
    options = {"idempotency": Idempotency(id_, b"body"), "meta": (("name", f"the {id_}"),)}
    return NewTask.of(new_id or id_, "echo", DATA[id_], "image/png", **options)


async def archived(cluster, size, *, away=None, **options):
    """A cluster in which only the archive has the tasks, after a collection of dead bodies."""
    nodes = await cluster(size, archive=AT_ONCE, **SMALL | options)
    await until_upgraded(nodes)
    if away:
        await nodes.stop(away)
    await nodes.replicas["node1"].propose(Submit(tuple(map(submission, DATA))))
    for id_ in DATA:
        await nodes.replicas["node1"].propose(Cancel(id_))
    for node in nodes.replicas.values():
        await wait_until(lambda node=node: node.machine.state.of(Archive).tasks == len(DATA))
        await node._snapshots.take()
        await node._snapshots.collector._collect()
    return nodes


@pytest.mark.long
@pytest.mark.parametrize("pack_bytes", [3_000, 1_000_000], ids=["in packs", "in the snapshot"])
async def test_restarts_and_both_kinds_of_backup_keep_the_archive(cluster, tmp_path, pack_bytes):
    nodes = await archived(cluster, 1, pack_bytes=pack_bytes)
    data = nodes.data / "node1"
    await nodes.stop("node1")
    machine, place = read_directory(data)
    offline = b"".join(file.frames(file.contents(place, codec.dump_state_machine(machine))))
    online = await backup_of(await nodes.start("node1"))

    assert [task.id for task in _tasks_of(machine, has_archived=True)] == list(DATA)
    for name, content in ("offline", offline), ("online", online):
        await nodes.stop("node1")
        data.rename(tmp_path / name)
        backup = read_backup(io.BytesIO(content))
        restore(backup, data, cluster_id=name, wall_ms=backup.machine.wall_time_ms)
        assert (await data_on(await nodes.start("node1")), backup.missing_bodies) == (DATA, 0)


@pytest.mark.long
async def test_a_node_fetches_the_archive_with_a_snapshot_and_after_damage(cluster):
    nodes = await archived(cluster, 3, away="node3")
    await data_on(await nodes.start("node3"))
    node = nodes.replicas["node1"]

    for path in (nodes.data / "node1").glob("*.pack"):
        path.unlink()

    assert await data_on(node) == DATA
    await wait_until(
        lambda: not node.bodies.packs.damaged and in_files(nodes.data / "node1") == {*DATA}
    )
    for name in ("node3", "node1"):
        await nodes.stop(name)
        assert data_in(read_directory(nodes.data / name)) == DATA


@pytest.mark.long
async def test_a_follower_looks_up_old_ids_and_keys(cluster, monkeypatch):
    node = (await archived(cluster, 3)).follower()
    by_id = [submission(id_)._replace(idempotency=None) for id_ in ("t1", "t5")]

    repeated = await node.propose(Submit((*by_id, submission("t2", new_id="other"))))
    retried = await node.propose(Signed(Retry("t3"), "ops"))
    monkeypatch.setattr(archive_lookups, "ROWS_BYTES_MAX", 100)
    too_many = await node.propose(Submit(tuple(by_id)))

    assert repeated.reply.tasks == tuple((id_, "cancelled", True) for id_ in ("t1", "t5", "t2"))
    assert (retried.reply.status, too_many.reply.refusal) == ("pending", Refusal.TOO_LARGE)


async def test_an_old_key_that_cannot_be_read_is_not_taken_for_a_new_one(cluster):
    nodes = await archived(cluster, 1, pack_bytes=1)
    node = nodes.replicas["node1"]
    await wait_until(lambda: not node.bodies.memory.waiting)
    for path in (nodes.data / "node1").glob("*.pack"):
        path.unlink()

    with pytest.raises(BodyUnavailable):
        await node.propose(Submit((submission("t0", new_id="other"),)))


@pytest.mark.long
async def test_a_deleted_task_leaves_its_block_and_all_files(cluster):
    nodes = await archived(cluster, 1, erase_seconds=0.6)
    node, others = nodes.replicas["node1"], dict(list(DATA.items())[1:])
    wanted = TaskFilter(meta=(("name", "the t0"),))

    await node.propose(ActOnTasks("o", OperationKind.DELETE, wanted))

    await wait_until(lambda: in_files(nodes.data / "node1") == others.keys())
    assert await data_on(node, others) == others
