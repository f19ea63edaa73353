"""Restored, damaged and distant disks in clusters of `quorate node`, as an operator meets them."""

import asyncio
import contextlib
import re
import shutil

import pytest

from quorate import Client, Submission
from quorate.base.errors import NoQuorum
from quorate.chaos.lab.tcp_proxy import Relay
from quorate.node.local.cluster import LocalCluster, LocalSettings
from tests.ports import next_base
from tests.waiting import wait_until

pytestmark = pytest.mark.faults


async def submit(cluster, name, count, *, data="x", **options):
    async with cluster.client(name, patience_seconds=30) as client:
        bodies = [Submission("echo", data, **options).body() for _ in range(count)]
        return [(await client.call("submit", body))["id"] for body in bodies]


async def ids_in(cluster, name):
    async with cluster.client(name, patience_seconds=30) as client:
        return {task["id"] async for task in client.tasks()}


async def logged(cluster, name, pattern):
    async def found():
        return re.search(pattern, log_of(cluster, name))

    return await wait_until(found, what=f"{name} to log {pattern}")


def log_of(cluster, name):
    return (cluster.settings.data / "logs" / f"{name}.log").read_text()


async def run(command_line, *arguments):
    done = await asyncio.to_thread(command_line.run, *map(str, arguments))
    assert done.returncode == 0, done.stderr
    return done


async def restore_node2(start_cluster):
    """Start node3, and node2 from an older copy. Only node1, which is down, has the new tasks."""
    cluster = await start_cluster(workers=0)
    data = cluster.settings.data
    kept = await submit(cluster, "node1", 20)
    await cluster.kill("node2")
    shutil.copytree(data / "node2", data / "copy")
    await cluster.start_node("node2")
    await cluster.wait_ready()
    await cluster.kill("node3")
    newest = await submit(cluster, "node1", 50, data={"n": 1}, key="k", meta={"a": "b"}, ttl=600)
    await cluster.children["node1"].stop(timeout_seconds=30)
    await cluster.kill("node2")
    shutil.rmtree(data / "node2")
    (data / "copy").rename(data / "node2")
    await cluster.start_node("node2")
    await cluster.start_node("node3")
    await logged(cluster, "node2", "does not vote until node1 is back")
    return cluster, kept, newest


async def test_a_restored_disk_loses_nothing_however_late_the_other_member_is(
    start_cluster, command_line
):
    cluster, kept, newest = await restore_node2(start_cluster)
    with pytest.raises(NoQuorum):
        await ids_in_now(cluster, "node3")
    shown = await asyncio.to_thread(command_line.run, "cluster", "--url", cluster.urls[2])

    await cluster.start_node("node1")

    assert await ids_in(cluster, "node3") == {*kept, *newest}
    assert "run: quorate cluster continue-without node1" in shown.stdout


async def ids_in_now(cluster, name):
    async with cluster.client(name) as client:
        return await client.tasks_page()


async def test_tasks_that_an_operator_gave_up_can_be_submitted_again(start_cluster, command_line):
    cluster, kept, newest = await restore_node2(start_cluster)
    url = ("--url", cluster.urls[2])
    ordered = await run(command_line, "cluster", "continue-without", "node1", *url)
    assert ordered.stdout.startswith("node2 stopped waiting for node1. ")
    assert await ids_in(cluster, "node3") == set(kept)
    await cluster.start_node("node1")
    advice = (await logged(cluster, "node1", r"run: quorate (resubmit .*)"))[1].split()

    first = await run(command_line, *advice, *url)
    second = await run(command_line, *advice, *url)

    assert "node1 has saved tasks" in (await run(command_line, "cluster", *url)).stdout
    assert first.stdout.split() == newest
    assert second.stderr == "0 tasks submitted; the cluster already has 50\n"
    assert await ids_in(cluster, "node1") == {*kept, *newest}
    async with cluster.client("node1") as client:
        task = await client.task(newest[0])
    assert [task[name] for name in ("data", "key", "meta", "ttl")] == [
        *({"n": 1}, "k", {"a": "b"}, 600)
    ]


async def test_a_flipped_bit_in_the_leaders_log_and_a_new_disk_do_not_end_the_cluster(
    start_cluster, command_line, tmp_path
):
    cluster = await start_cluster(workers=0)
    leader = await cluster.wait_ready()
    follower, third = (name for name in cluster.places if name != leader)
    task_ids = await submit(cluster, leader, 60, data="x" * 100_000)
    with min((tmp_path / leader).glob("*.log")).open("r+b") as segment:
        segment.seek(500_000)
        segment.write(b"y")

    await cluster.kill(follower)
    shutil.rmtree(tmp_path / follower)
    await cluster.start_node(follower)

    assert await ids_in(cluster, follower) == set(task_ids)
    await logged(cluster, leader, "the log is repaired")
    assert (await cluster.view(leader))["damaged_files"] == 1
    for name in (leader, third):
        await cluster.kill(name)
    await run(command_line, "backup", "saved", "--data", tmp_path / leader)
    assert "complete: 60 tasks" in (await run(command_line, "restore", "--check", "saved")).stdout


async def test_a_follower_catches_up_over_a_slow_link_with_one_snapshot(tmp_path, monkeypatch):
    monkeypatch.setenv("QUORATE_SNAPSHOT_BYTES", "4000000")
    settings = LocalSettings(data=tmp_path, workers=1, http_port=next_base(), raft_port=next_base())
    async with LocalCluster(settings) as cluster, contextlib.AsyncExitStack() as stack:
        relays = []
        for pair in [(a, b) for a in cluster.places for b in cluster.places if a != b]:
            if "node3" in pair:
                relays.append(await Relay.start(cluster.places[pair[1]].raft))
                stack.push_async_callback(relays[-1].stop)
                cluster.detours[pair] = relays[-1].address
        await cluster.start()
        await cluster.wait_ready()
        await cluster.kill("node3")
        client = await stack.enter_async_context(Client(cluster.urls[:2], patience_seconds=30))
        for _ in range(45):
            waiting = [Submission("echo", "x", queue="idle").body() for _ in range(1_000)]
            await client.call("submit_batch", {"tasks": waiting})
        while (await client.call("cluster_log", {"limit": 1}))["first"] < 10:
            await write(client, delay=0)
        writing = asyncio.create_task(write_steadily(client))
        for relay in relays:
            relay.delay(0.4)

        await cluster.start_node("node3")

        async def is_near():
            index = (await cluster.view("node1"))["applied_index"]
            return (view := await cluster.view("node3")) and view["applied_index"] > index - 100

        try:
            await wait_until(is_near, what="node3 to catch up", timeout_seconds=120)
        finally:
            assert writing.cancel()
        assert log_of(cluster, "node3").count("installed a snapshot") == 1


async def write(client, *, delay):
    """Add 100 kB to the log, but not to the state: the task and its result are removed soon."""
    task = Submission("echo", "x" * 50_000, delay=delay, retention=2)
    await client.task((await client.call("submit", task.body()))["id"], wait=10)


async def write_steadily(client):
    """Add about a megabyte to the log each second."""
    while True:
        await write(client, delay=0.09)
