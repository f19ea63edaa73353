"""Three nodes of a release are killed, and two of them start with this version: nothing is lost.

The leader's log ends with entries that were not committed. The third node stays dead until the end.
Requests are plain HTTP, which every release understands.
"""

import asyncio
import uuid

import aiohttp
import pytest

from quorate.base.values.rule_versions import OLDEST_SERVED_VERSION
from quorate.node.local.cluster import LocalCluster, LocalSettings
from tests.ports import next_base
from tests.upgrade.released import RELEASES, program
from tests.waiting import wait_until

pytestmark = pytest.mark.long

FIRST, *_, BEFORE_LAST, _ = RELEASES
STORED = ("id", "type", "queue", "status", "data", "result", "error", "attempts", "lease_token")


async def send(url, path, body=None):
    async with aiohttp.request(
        "GET" if body is None else "POST", url + path, json=body
    ) as response:
        assert response.ok, await response.text()
        return await response.json()


async def is_ready(url):
    try:
        async with aiohttp.request("GET", f"{url}/readyz") as response:
            return response.ok
    except aiohttp.ClientError:
        return False


async def stored(url, ids):
    tasks = [await send(url, f"/tasks/{each}") for each in ids]
    return [{name: task[name] for name in STORED} for task in tasks]


async def fill(url):
    """Make a completed, a failed, a running and a pending task. Return their ids."""
    ids = [str(uuid.uuid4()) for _ in range(4)]
    for number, each in enumerate(ids):
        await send(url, "/tasks", {"id": each, "type": "work", "data": number, "max_attempts": 1})
    worker = (await send(url, "/workers", {"queues": ["default"], "slots": 3}))["worker_id"]
    leased = (await send(url, f"/workers/{worker}/lease", {"max": 3, "wait": 5}))["tasks"]
    tokens = {task["id"]: {"lease_token": task["lease_token"]} for task in leased}
    await send(url, f"/tasks/{ids[0]}/complete", tokens[ids[0]] | {"result": "done"})
    await send(url, f"/tasks/{ids[1]}/fail", tokens[ids[1]] | {"error": "broken"})
    return ids


def log_of(cluster, node):
    return b"".join(file.read_bytes() for file in (cluster.settings.data / node).glob("*.log"))


async def submit_in_vain(cluster, leader):
    """Let only the leader store a task, and kill all nodes. Return the task's id."""
    task = {"id": str(uuid.uuid4()), "type": "work", "data": "not committed", "queue": "late"}
    for follower in cluster.places.keys() - {leader}:
        cluster.freeze(follower)
    request = asyncio.create_task(send(cluster.places[leader].url, "/tasks", task))
    await wait_until(lambda: b"not committed" in log_of(cluster, leader))
    await cluster.kill_all()
    with pytest.raises((aiohttp.ClientError, AssertionError)):
        await request
    return task["id"]


@pytest.mark.parametrize(
    ("release", "dead"),
    [(FIRST, "follower"), (BEFORE_LAST, "follower"), (BEFORE_LAST, "leader")],
    indirect=["release"],
)
async def test_a_majority_opens_all_data_and_leaves_old_rules(released_root, dead, tmp_path):
    ports = {"http_port": next_base(), "raft_port": next_base()}
    settings = LocalSettings(data=tmp_path, workers=0, lease_seconds=600, **ports)
    async with LocalCluster(settings) as cluster:
        urls = {node: place.url for node, place in cluster.places.items()}
        cluster.programs = dict.fromkeys(urls, program(released_root))
        for node in urls:
            await cluster.start_node(node)
        for url in urls.values():
            await wait_until(lambda url=url: is_ready(url))
        leader = (await send(urls["node1"], "/cluster"))["leader"]
        ids = await fill(urls[leader])  # A node needs a majority to accept its first task.
        before = await stored(urls[leader], ids)
        late = await submit_in_vain(cluster, leader)
        absent = leader if dead == "leader" else min(urls.keys() - {leader})
        running = sorted(urls.keys() - {absent})
        cluster.programs = {}

        for node in running:
            await cluster.start_node(node)
        for node in running:
            await wait_until(lambda node=node: is_ready(urls[node]))

        for node in running:
            assert await stored(urls[node], ids) == before
            assert (await send(urls[node], "/cluster"))["rules"] == OLDEST_SERVED_VERSION
        assert [each["status"] for each in before] == [
            *("completed", "failed", "processing", "pending")
        ]
        for node in running:  # The old entries leave the disks.
            await wait_until(lambda node=node: b"broken" not in log_of(cluster, node))
        # The longer log wins the election, so the task is there if its only copy has taken part.
        found = (await send(urls[running[0]], "/tasks?queue=late"))["tasks"]
        assert [each["id"] for each in found] == ([] if dead == "leader" else [late])

        await cluster.start_node(absent)
        await wait_until(lambda: is_ready(urls[absent]))

        assert await stored(urls[absent], ids) == before
        assert len((await send(urls[absent], "/tasks?queue=late"))["tasks"]) == len(found)
