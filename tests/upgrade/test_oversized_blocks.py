"""Quorate 0.3.0 repeats a type's `meta` in each row of the archive, beyond the size of a frame."""

import io
import shutil

import pytest

from quorate.base.values.new_task import LEFT_OUT_BITS, NewTask, TypeOptions
from quorate.base.values.rule_versions import OLDEST_SERVED_VERSION
from quorate.cluster import codec
from quorate.cluster.results import Consistency
from quorate.cluster.snapshots import file
from quorate.cluster.snapshots.offline import read_directory
from quorate.cluster.snapshots.restore import read_backup, restore
from quorate.cluster.state_machine.archive.records import Archive
from quorate.cluster.state_machine.commands import Tick
from quorate.cluster.state_machine.memory import disk_quota
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.scheduling.commands import SetTypeOptions
from quorate.cluster.state_machine.tasks.commands import DeleteTask, Submit
from quorate.cluster.transport.wire import FRAME_BYTES_MAX
from tests.cluster.bodies.test_store import backup_of
from tests.cluster.conftest import Cluster, a_task
from tests.cluster.state_machine.archive.test_sizes import meta_of
from tests.upgrade.conftest import with_releases
from tests.waiting import wait_until

pytestmark = [pytest.mark.long, with_releases("0.3.0")]

ROWS = 512
OPTIONS = {"archive": (ROWS, 0, 600_000, 512, 2_048), "election_seconds": 1.5}
PATIENCE = {"timeout_seconds": 60}


async def archive(nodes, root, *, meta_bytes, blocks):
    """Start the release at *root*, and let it archive small tasks. Return their ids."""
    nodes.roots = dict.fromkeys(nodes.names, root)
    await nodes.start()

    async def is_upgraded():
        return all(each["rules_version"] == 4 for each in await nodes.statuses())

    await nodes.until(is_upgraded, "rules 4")
    options = TypeOptions("report", meta=meta_of(meta_bytes), ttl_ms=1)
    await propose(nodes, SetTypeOptions(("report",), (options,)))
    ids = [f"t{number}" for number in range(blocks * ROWS)]
    left_out = LEFT_OUT_BITS["meta"] | LEFT_OUT_BITS["ttl_ms"]
    tasks = [NewTask.of(each, "report", b"1", "json", left_out=left_out) for each in ids]
    await propose(nodes, Submit(tuple(tasks)))

    async def is_written():
        size = sum(path.stat().st_size for path in nodes.packs())
        return size >= len(nodes.names) * len(ids) * meta_bytes

    await nodes.until(is_written, "the blocks")
    return ids


async def propose(nodes, command):
    answer = await nodes.propose("node1", command, **PATIENCE)
    assert answer["fate"] == "done", answer


async def reach_the_quota(nodes, root):
    """Let the release archive four blocks, and restart it with too little room for them.

    Each block has a deleted row, so the leader rewrites all four to free some space.
    """
    ids = await archive(nodes, root, meta_bytes=40_000, blocks=4)
    for id_ in ids[::ROWS]:
        await propose(nodes, DeleteTask(id_))
    await nodes.close()
    nodes.options["disk_bytes_max"] = 250_000_000
    await nodes.start()
    return ids


async def test_a_cluster_whose_leaders_die_of_a_rewrite_serves_after_an_upgrade(
    released_root, make_nodes
):
    nodes = make_nodes(size=2, **OPTIONS)
    ids = await reach_the_quota(nodes, released_root)

    async def has_died():
        return nodes.count_lines(r"fatal error: a frame of \d+ bytes exceeds the limit")

    await nodes.until(has_died, "the leader to die")
    await nodes.close()
    nodes.roots = {}

    await nodes.start()

    async def has_evicted():
        answer = await nodes["node2"].ask("tasks", ids=[ids[1]], **PATIENCE)
        return answer.get("tasks") == [None]

    await nodes.until(has_evicted, "the eviction", seconds=120)
    await propose(nodes, a_task("new"))
    found = await nodes["node1"].ask("tasks", ids=[ids[-ROWS], ids[-1], "new"], **PATIENCE)
    assert [each and each[0] for each in found["tasks"]] == [None, "expired", "pending"]

    async def at_one_entry():
        """The eviction goes on, so a follower may be an entry behind."""
        statuses = await nodes.whole()
        return statuses if len({each["applied_index"] for each in statuses}) == 1 else None

    statuses = await nodes.until(at_one_entry, "both nodes to apply the same entry")
    assert {(each["rules_version"], each["state_hash"]) for each in statuses} == {
        (OLDEST_SERVED_VERSION, statuses[0]["state_hash"])
    }
    assert (len(statuses), nodes.count_lines("upkeep failed")) == (2, 0)


async def test_a_log_entry_that_exceeds_a_frame_reaches_a_new_member(released_root, make_nodes):
    """Without followers, the release commits the entry that it could not send."""
    nodes = make_nodes(size=1, snapshot_bytes=1 << 30, tail_bytes=1 << 30, **OPTIONS)
    ids = await reach_the_quota(nodes, released_root)

    async def is_logged():
        sizes = [path.stat().st_size for path in nodes.data["node1"].glob("*.log")]
        if max(sizes) <= FRAME_BYTES_MAX:
            return False
        return (await nodes.propose("node1", Tick(), **PATIENCE))["fate"] == "done"  # It is whole.

    await nodes.until(is_logged, "the entry")
    await nodes.close()
    # Both nodes share this event loop, which the entry blocks for seconds.
    options = {"snapshot_bytes": 1 << 30, "tail_bytes": 1 << 30, "election_seconds": 8}
    both = Cluster(2, nodes.data["node1"].parent, options)
    joiner, both.addresses = both.addresses["node2"], dict(nodes.addresses)
    try:
        first = await both.start("node1")
        both.addresses = {**nodes.addresses, "node2": joiner}
        second = await both.start("node2")

        await first.wait_readable(Consistency.LINEARIZABLE, 0, 60)
        await first.add_member("node2", joiner)

        assert (await second.read(GetTask(ids[-1]), **PATIENCE)).value.status == "expired"
        assert second.usage().log_bytes > FRAME_BYTES_MAX
    finally:
        await both.close()


async def test_a_block_that_exceeds_a_frame_is_backed_up_restored_and_sent(
    released_root, make_nodes, cluster, tmp_path
):
    old = make_nodes(tmp_path / "old", size=1, **OPTIONS)
    old.data["node1"].parent.mkdir()
    ids = await archive(old, released_root, meta_bytes=144_000, blocks=1)
    await old.close()
    machine, place = read_directory(old.data["node1"])
    content = b"".join(file.frames(file.contents(place, codec.dump_state_machine(machine))))
    assert machine.state.of(Archive).blocks[1].body.size > FRAME_BYTES_MAX

    for name in ("offline", "online"):
        backup = read_backup(io.BytesIO(content))
        restore(backup, tmp_path / "node1", cluster_id=name, wall_ms=machine.wall_time_ms)
        # Without `start`, the fixture would allow only a few seconds for sending the block.
        nodes = await cluster(2, start=("node1", "node2"), election_seconds=1.5)
        node = nodes.replicas["node2"]
        task = (await node.read(GetTask(ids[-1]), **PATIENCE)).value
        await wait_until(lambda node=node: node.bodies.packs.size_bytes > FRAME_BYTES_MAX)
        assert (task.status, backup.missing_bodies) == ("expired", 0)
        assert disk_quota.used(node.machine.state) > FRAME_BYTES_MAX
        content = await backup_of(node)
        await nodes.close()
        for each in nodes.addresses:
            shutil.rmtree(tmp_path / each)
