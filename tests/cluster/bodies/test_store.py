"""Real replicas keep, fetch, copy and erase the bodies of their tasks."""

import asyncio
import io
import random

import pytest

from quorate.base import crash_points
from quorate.base.backups.saving import save
from quorate.base.errors import BackupIncomplete, BodyUnavailable
from quorate.base.values.new_task import NewTask, Policy
from quorate.cluster.snapshots.offline import read_directory
from quorate.cluster.snapshots.restore import read_backup, restore
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.tasks.commands import Cancel, Submit
from tests.cluster.conftest import a_task
from tests.cluster.test_lost_entries import until_upgraded
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

# Three packs, and one body that is in none.
DATA = {f"t{number}": random.Random(number).randbytes(1_000) for number in range(10)}
SMALL = {"pack_bytes": 3_000, "body_cache_bytes": 0, "tail_entries": 0}


async def filled(cluster, size, *, away=None, **options):
    """A cluster in which only the packs and the snapshots have the tasks' data."""
    nodes = await cluster(size, **SMALL | options)
    await until_upgraded(nodes)
    if away:
        await nodes.stop(away)
    for id_, data in DATA.items():
        task = NewTask.of(id_, "echo", data, "image/png", policy=Policy(retention_ms=0))
        await nodes.replicas["node1"].propose(Submit((task,)))
    for node in nodes.replicas.values():
        await node.propose(a_task())
        await wait_until(lambda node=node: len(node.bodies.memory.waiting) == 1)
        await node._snapshots.take()
    return nodes


async def data_on(node, ids=DATA):
    return {id_: (await node.read(GetTask(id_), timeout_seconds=30)).value.payload for id_ in ids}


def data_in(backup, ids=DATA):
    return {id_: backup.machine.answer(GetTask(id_)).payload for id_ in ids}


def in_files(directory):
    """The tasks whose data is in a file; None if the files change meanwhile."""
    try:
        content = b"".join(path.read_bytes() for path in directory.iterdir())
    except FileNotFoundError:
        return None
    return {id_ for id_, data in DATA.items() if data in content}


async def backup_of(node):
    async with node.copy() as copy:
        return b"".join([part async for part in copy.parts()])


async def test_a_restarted_node_has_all_bodies(cluster):
    nodes = await filled(cluster, 1)
    await nodes.stop("node1")

    assert data_in(read_directory(nodes.data / "node1")) == DATA
    assert await data_on(await nodes.start("node1")) == DATA


async def test_a_node_has_the_bodies_once_it_has_installed_a_snapshot(cluster):
    nodes = await filled(cluster, 3, away="node3")

    await (await nodes.start("node3")).read(GetTask("none"), timeout_seconds=30)
    await nodes.stop("node3")

    assert data_in(read_directory(nodes.data / "node3")) == DATA


async def test_damaged_and_missing_packs_are_fetched_from_a_peer(cluster):
    nodes = await filled(cluster, 3)
    node = nodes.replicas["node1"]
    gone, cut, zeroed = sorted((nodes.data / "node1").glob("*.pack"))
    gone.unlink()
    cut.write_bytes(cut.read_bytes()[:-500])
    zeroed.write_bytes(bytes(100))

    assert await data_on(node) == DATA
    packs = node.bodies.packs
    await wait_until(lambda: not packs.damaged and packs.size_bytes > 9_000)
    await nodes.stop("node1")
    assert data_in(read_directory(nodes.data / "node1")) == DATA


async def test_a_pack_that_went_while_its_node_was_down_counts_as_damage(cluster):
    nodes = await filled(cluster, 3, tail_entries=100)  # A transfer would bring the bodies too.
    await nodes.stop("node1")
    min((nodes.data / "node1").glob("*.pack")).unlink()
    node = await nodes.start("node1")

    assert await data_on(node) == DATA

    await wait_until(lambda: node.usage().damaged_files == 1)


async def test_a_replay_stores_no_body_twice(cluster):
    nodes = await filled(cluster, 1)
    packs = nodes.replicas["node1"].bodies.packs
    first, second, _ = before = packs.all

    packs.write_new(packs.contents(first) | packs.contents(second))

    assert packs.all == before


async def test_bodies_that_nobody_has_block_neither_other_tasks_nor_backups(cluster):
    nodes = await filled(cluster, 1)
    node, others = nodes.replicas["node1"], dict(list(DATA.items())[3:])
    min((nodes.data / "node1").glob("*.pack")).unlink()

    with pytest.raises(BodyUnavailable):
        await data_on(node, ["t0"])
    await wait_until(lambda: node.usage().missing_bodies == 3)

    assert await data_on(node, others) == others
    with pytest.raises(BackupIncomplete, match="missing bodies: 3"):
        async with node.copy() as copy:
            await save(copy.parts(), nodes.data / "backup")
    backup = read_backup(nodes.data / "backup")
    assert (data_in(backup, others), backup.missing_bodies) == (others, 3)


async def test_a_backup_goes_on_past_damage_that_it_is_the_first_to_find(cluster):
    nodes = await filled(cluster, 1)
    node = nodes.replicas["node1"]
    for path in sorted((nodes.data / "node1").glob("*.pack"))[:2]:
        path.unlink()

    backup = read_backup(io.BytesIO(await backup_of(node)))

    assert backup.missing_bodies == node.usage().missing_bodies == 6


async def test_a_body_is_repaired_from_the_snapshot_that_carries_it(cluster):
    nodes = await filled(cluster, 1)
    node = nodes.replicas["node1"]
    await node.propose(Submit((NewTask.of("more", "echo", bytes(3_000), "image/png"),)))
    await wait_until(lambda: not node.bodies.memory.waiting)
    path = max((nodes.data / "node1").glob("*.pack"))
    path.write_bytes(path.read_bytes().replace(DATA["t9"], bytes(1_000)))

    with pytest.raises(BodyUnavailable):
        await data_on(node, ["t9"])
    await wait_until(lambda: not node.bodies.packs.damaged)
    await nodes.stop("node1")

    assert await data_on(await nodes.start("node1")) == DATA


@pytest.mark.parametrize("is_stream", [False, True])
async def test_a_restored_node_has_all_bodies(cluster, tmp_path, is_stream):
    nodes = await filled(cluster, 1)
    path, data = tmp_path / "backup", nodes.data / "node1"
    path.write_bytes(await backup_of(nodes.replicas["node1"]))
    await nodes.stop("node1")
    data.rename(tmp_path / "old")

    backup = read_backup(io.BytesIO(path.read_bytes()) if is_stream else path)
    restore(backup, data, cluster_id="new", wall_ms=backup.machine.wall_time_ms)

    assert (await data_on(await nodes.start("node1")), backup.missing_bodies) == (DATA, 0)


async def test_a_deleted_task_leaves_all_files_of_an_idle_node(cluster):
    # One of nine bodies is too few for an ordinary collection to rewrite a pack.
    nodes = await filled(cluster, 1, erase_seconds=0.6, pack_bytes=9_000)
    node, others = nodes.replicas["node1"], dict(list(DATA.items())[1:-1])

    for id_ in ("t0", "t9"):
        await node.propose(Cancel(id_))
    await wait_until(lambda: in_files(nodes.data / "node1") == others.keys())

    assert await data_on(node, others) == others


async def test_a_collection_pauses_after_one_pack_for_a_snapshot_and_then_goes_on(cluster, request):
    node = (await filled(cluster, 1)).replicas["node1"]
    loop, counts = asyncio.get_running_loop(), []

    async def count_packs():
        async with node.bodies.keeping_packs():
            return len(node.bodies.packs.all)

    def interrupt(point):
        if point == "bodies.before_pack_removed" and not counts:
            counts.append(asyncio.run_coroutine_threadsafe(count_packs(), loop))

    crash_points.arm(interrupt)
    request.addfinalizer(lambda: crash_points.arm(None))
    for id_ in DATA:
        await node.propose(Cancel(id_))
    await wait_until(lambda: not any(node.machine.answer(GetTask(id_)) for id_ in DATA))
    await node._snapshots.take()

    await wait_until(lambda: not node.bodies.packs.all)
    assert await asyncio.wrap_future(counts[0]) == 2


async def test_a_node_notices_at_its_start_that_a_pack_has_gone(cluster):
    nodes = await filled(cluster, 1)
    await nodes.stop("node1")
    min((nodes.data / "node1").glob("*.pack")).unlink()

    node = await nodes.start("node1")

    await wait_until(lambda: node.usage().missing_bodies)
    assert node.usage().missing_bodies == 3
