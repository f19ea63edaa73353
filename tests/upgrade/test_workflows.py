"""Workflows with a client of the last release, and in a backup."""

import asyncio
import json
import sys

import pytest

from quorate import Client
from quorate.node.local.cluster import LocalCluster, LocalSettings
from tests.upgrade.released import REPOSITORY, program

SAVED = {"name": "a#1", "result": 1}


async def leased(client, worker_id):
    """The id and the token of the worker's next task."""
    (lease,) = await client.lease(worker_id, wait=30)
    return lease["id"], lease["lease_token"]


async def test_a_released_client_submits_lists_cancels_and_waits_for_workflows(
    small_cluster, released_root
):
    command = ["-m", *program(released_root, "tests.upgrade.workflow_client"), small_cluster[0]]
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(
        sys.executable, *command, cwd=REPOSITORY, stdin=pipe, stdout=pipe
    )
    async with Client(small_cluster) as client:
        worker_id = (await client.register(queues=["orders"], slots=2, steps=True))["worker_id"]
        kept, dropped = await leased(client, worker_id), await leased(client, worker_id)
        for run in (kept, dropped):
            await client.suspend(*run, [["signal:go#1"]])
        process.stdin.write(b"\n")
        await client.fail(*await leased(client, worker_id), "undone", cancelled=True)
        await client.signal(kept[0], "go")
        await client.complete(*await leased(client, worker_id), "shipped")

    seen = json.loads((await process.communicate())[0])
    assert seen.pop("source").startswith(str(released_root))
    assert seen == {"blocked": [2, 1], "ends": ["shipped", "cancelled"]}


@pytest.mark.long
async def test_a_workflow_goes_on_in_a_restored_cluster(
    small_cluster, command_line, tmp_path, free_port
):
    child = {"name": "b#1", "task": {"type": "t", "data": 1, "queue": "saved"}}
    async with Client(small_cluster) as client:
        parent = await client.submit("t", queue="saved", notify="hook")
        dependant = await client.submit("t", queue="saved", depends_on=[parent])
        run = await leased(client, (await client.register(queues=["saved"]))["worker_id"])
        await client.add_steps(*run, [SAVED, child, {"name": "nap#1", "sleep": 600}])
        await client.suspend(*run, [["b#1", "signal:go#2"]])
        await parent.signal("go", id="first")
        saved = await client.steps_page(parent.id)
        await client.backup(tmp_path / "backup")
    data = str(tmp_path / "new" / "node1")
    restore = ("restore", "backup", "--data", data, "--no-maintenance")
    await asyncio.to_thread(command_line.run, *restore)

    ports = {"http_port": free_port, "raft_port": free_port + 5}
    async with LocalCluster(
        LocalSettings(data=tmp_path / "new", nodes=1, workers=0, **ports)
    ) as new:
        await new.start()
        async with Client(new.urls) as client:
            restored = await client.steps_page(parent.id, cursor=saved["next"])
            repeated = await client.signal(parent.id, "go", id="first")
            await client.signal(parent.id, "go")
            worker_id = (await client.register(queues=["saved"], steps=True))["worker_id"]
            woken = await leased(client, worker_id)  # The signals put it before its child.
            await client.suspend(*woken, [["b#1"]])
            ended = [await client.complete(*await leased(client, worker_id)) for _ in range(3)]
            told = [task["type"] async for task in client.tasks(origin=parent.id)]

    assert (restored["after"], restored["steps"]) == (None, saved["steps"])
    assert [each["task_id"] for each in ended[1:]] == [parent.id, dependant.id]
    assert (repeated["duplicate"], told) == (True, ["hook"])
