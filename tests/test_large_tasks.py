"""Large tasks on real processes: failures during an upload, backups, and the command line."""

import asyncio
import json
import random

import aiohttp
import pytest

from quorate.gateway.client.client import Client
from quorate.node.local.cluster import wait_until

TEXT = random.Random(0).randbytes(8 << 20).hex()


async def leader_and_follower(cluster):
    async with Client(cluster.urls) as client:
        leader = (await client.cluster())["leader"]
    return leader, next(place.url for name, place in cluster.places.items() if name != leader)


async def until_uploading(url):
    async with aiohttp.ClientSession(url) as http:

        async def has_chunks():
            return "quorate_upload_bytes 0.0" not in await (await http.get("/metrics")).text()

        await wait_until(has_chunks, what="the first chunk", timeout_seconds=30)


@pytest.mark.faults
async def test_uploads_outlast_the_leader(start_cluster):
    cluster = await start_cluster(nodes=3, workers=1)
    leader, follower = await leader_and_follower(cluster)
    body = json.dumps({"type": "echo", "data": TEXT}).encode()

    async def parts():
        yield body[: 4 << 20]
        await cluster.kill(leader)
        yield body[4 << 20 :]

    async with (
        Client([cluster.places[leader].url, follower]) as client,
        aiohttp.ClientSession(follower) as http,
    ):
        submitting = asyncio.create_task(client.submit("echo", TEXT))
        await until_uploading(follower)
        answer = await http.post(
            "/tasks", data=parts(), headers={"Content-Type": "application/json"}
        )
        handles = (await submitting, client.handle((await answer.json())["id"]))

        assert [await each.result(timeout=90) == TEXT for each in handles] == [True, True]


@pytest.mark.slow
async def test_a_large_task_comes_back_from_a_backup(start_cluster, command_line, tmp_path):
    cluster = await start_cluster(nodes=1, workers=0)
    value, backup = TEXT[: 2 << 20], str(tmp_path / "backup")

    async def run(*arguments):
        done = await asyncio.to_thread(command_line.run, *arguments, "--url", cluster.urls[0])
        assert done.returncode == 0, done.stderr
        return done.stdout

    async with Client(cluster.urls) as client:
        handle = await client.submit("echo", value)
        await client.backup(backup)
        assert (await client.operation(await client.purge_queue("default")))["done"] == 1
    await run("resubmit", backup)

    assert "no worker that can take data over 1 MiB" in await run("task", handle.id)
    assert json.loads(await run("task", handle.id, "--data")) == value
