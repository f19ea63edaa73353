"""Large tasks on real processes: failures during an upload, backups, and the command line."""

import asyncio
import json
import random

import aiohttp
import pytest

from quorate.client.client import Client
from quorate.node.local.cluster import LocalCluster, LocalSettings
from tests.encryption.judge import KEY, VARIABLE
from tests.waiting import wait_until
from tests.worker.large_handlers import gallery
from tests.worker.working import working

TEXT = random.Random(0).randbytes(8 << 20).hex()


async def leader_and_follower(cluster):
    async with Client(cluster.urls) as client:
        leader = (await client.cluster())["leader"]
    return leader, next(place.url for name, place in cluster.places.items() if name != leader)


async def until_uploading(url):
    async with aiohttp.ClientSession(url) as http:

        async def has_chunks():
            return "quorate_upload_bytes 0.0" not in await (await http.get("/metrics")).text()

        await wait_until(has_chunks, what="the first chunk")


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


@pytest.mark.faults
async def test_large_results_of_a_process_are_encrypted_and_come_back_from_a_backup(
    start_cluster, command_line, tmp_path, free_port, monkeypatch
):
    monkeypatch.setenv(VARIABLE, KEY)
    cluster, size = await start_cluster(nodes=1, workers=0), 156 * 10_000
    async with Client(cluster.urls) as client, working(cluster.urls, gallery), asyncio.timeout(60):
        handle = await client.submit(gallery, size)
        while (await handle.task())["status"] != "blocked":
            await client.steps_page(handle.id, wait=1)
        await client.backup(tmp_path / "backup")
    await cluster.stop()
    backup = (tmp_path / "backup").read_bytes()
    assert (b"plain-marker" in backup, b"secret-marker" in backup) == (True, False)

    data = tmp_path / "new"
    await asyncio.to_thread(
        command_line.run, "restore", "--no-maintenance", "backup", "--data", str(data / "node1")
    )
    ports = {"http_port": free_port, "raft_port": free_port + 5}
    async with LocalCluster(LocalSettings(data=data, nodes=1, workers=0, **ports)) as restored:
        await restored.start()
        await restored.wait_ready()
        async with Client(restored.urls) as client, working(restored.urls, gallery):
            await client.signal(handle.id, "go")

            assert await client.handle(handle.id).result(timeout=60) == [size, size]
