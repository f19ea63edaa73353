"""Real nodes that are too old for a rolling upgrade are refused, and the remedy works."""

from contextlib import suppress

import aiohttp
import pytest

from quorate import Client
from quorate.runtime.child_process import QUORATE
from tests.upgrade.conftest import install, with_releases
from tests.upgrade.released import LAST, RELEASES, output_of, program, unpack
from tests.waiting import wait_until

pytestmark = pytest.mark.long

BEFORE_LAST = [*RELEASES][-2]


async def request(url, body=None):
    """The JSON of a successful response, or None. Today's client is not for old nodes."""
    with suppress(aiohttp.ClientError):
        async with aiohttp.request("POST" if body else "GET", url, json=body) as response:
            return await response.json() if response.ok else None
    return None


async def submit(url, data):
    body = {"type": "echo", "data": data}
    return (task := await request(f"{url}/tasks", body)) and task["id"]


def log_of(cluster, node):
    return (cluster.settings.data / "logs" / f"{node}.log").read_text()


async def refusal_by(cluster, node, remedy):
    """The first line in which *node* gives the *remedy*."""
    return await wait_until(
        lambda: next((line for line in log_of(cluster, node).splitlines() if remedy in line), None),
        f"{node} to say {remedy!r}",
    )


@with_releases(BEFORE_LAST)
async def test_a_node_from_before_the_last_release_is_refused_until_it_is_upgraded(
    start_released, released_root, report
):
    cluster = await start_released()
    await wait_until(lambda: submit(cluster.urls[0], "before"), "a leader")
    await cluster.stop()

    await install(cluster, QUORATE, "node1", "node2")
    await install(cluster, program(released_root), "node3")
    async with Client(cluster.urls[:2]) as client:
        handle = await client.submit("echo", "after")
        refusal = await refusal_by(cluster, "node1", "Stop all nodes, install this version")
        members = (await client.cluster())["members"]

    report(refusal)
    assert "node3" in refusal
    assert [each["id"] for each in members if not each["reachable"]] == ["node3"]
    assert await request(f"{cluster.urls[2]}/tasks/{handle.id}?consistency=stale") is None
    await install(cluster, QUORATE, "node3")
    async with cluster.client("node3", patience_seconds=60) as client:
        assert [each["data"] async for each in client.tasks()] == ["after", "before"]


@with_releases(BEFORE_LAST)
async def test_a_running_cluster_of_the_last_release_must_have_finished_its_own_upgrade(
    start_released, release, tmp_path_factory, report
):
    last = program(unpack(LAST, tmp_path_factory.mktemp("last")))
    cluster = await start_released()
    task_id = await wait_until(lambda: submit(cluster.urls[0], "before"), "a leader")
    await cluster.stop()
    await install(cluster, last, *cluster.places)
    await cluster.wait_ready()
    assert (await cluster.view("node1"))["rules"] == RELEASES[release].rules
    checking = "check", "quorate.worker.builtin_tasks", "--url", cluster.urls[0]
    assert "has not finished its last upgrade" in await output_of(QUORATE, *checking)

    await install(cluster, QUORATE, "node3")
    report(await refusal_by(cluster, "node3", "quorate cluster upgrade"))

    await wait_until(lambda: not cluster.is_running("node3"), "the new node to stop")
    assert await wait_until(lambda: submit(cluster.urls[0], "meanwhile"), "the old nodes")
    await install(cluster, last, "node3")
    await cluster.wait_ready()
    await output_of(last, "cluster", "upgrade", "--url", cluster.urls[0])
    await install(cluster, QUORATE, "node3")
    async with cluster.client("node3", patience_seconds=60) as client:
        assert (await client.task(task_id))["data"] == "before"
