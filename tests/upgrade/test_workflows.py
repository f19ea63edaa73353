"""Workflows with released clients, workers and nodes, across an upgrade, and in a backup."""

import asyncio
import json
import sys

import pytest

from quorate import Client, RequestRefused
from quorate.node.local.cluster import LocalCluster, LocalSettings
from quorate.runtime.child_process import QUORATE
from tests.upgrade.conftest import with_releases
from tests.upgrade.released import LAST, REPOSITORY, program
from tests.waiting import wait_until
from tests.worker.steps import exposed_flows
from tests.worker.steps.trail import noted

SAVED = {"name": "a#1", "result": 1}
RELEASES_WITHOUT_STEPS = with_releases("0.1.0", "0.2.0")


async def leased(client, worker_id):
    """The id and the token of the worker's next task."""
    (lease,) = await client.lease(worker_id, wait=30)
    return lease["id"], lease["lease_token"]


@with_releases("0.1.0", "0.2.0", LAST)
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


@RELEASES_WITHOUT_STEPS
async def test_a_released_worker_runs_children_and_dependants_but_not_their_parent(
    start_cluster, released_root
):
    cluster = await start_cluster(nodes=1, workers=0)
    async with Client(cluster.urls) as client:
        parent = await client.submit("echo", "parent")
        worker_id = (await client.register(steps=True))["worker_id"]
        run = await leased(client, worker_id)
        page = await client.add_steps(*run, [{"name": "a#1", "task": {"type": "echo", "data": 1}}])
        await client.suspend(*run, [["a#1"]])
        await client.leave(worker_id)
        dependant = await client.submit("echo", 2, depends_on=[page["steps"][0]["task_id"]])

        cluster.programs["released"] = program(released_root)
        await cluster.start_worker("released")

        assert await dependant.result(timeout=30) == 2
        task = await parent.task()
    assert (task["status"], task["waiting_for"], task["deliveries"]) == ("pending", "worker", 1)


async def check_refusals(client, handle, token):
    for request in (
        handle.steps,
        lambda: handle.signal("go"),
        lambda: handle.cancel(force=True),
        lambda: handle.retry(from_step="a#1"),
        lambda: client.add_steps(handle.id, token, [SAVED]),
        lambda: client.suspend(handle.id, token, [[]]),
        lambda: client.restart(handle.id, token),
        lambda: client.submit("t", depends_on=[handle]),
        lambda: client.submit("t", notify="hook"),
    ):
        with pytest.raises(RequestRefused, match="upgrade_pending"):
            await request()
    with pytest.raises(RequestRefused, match="limit is 1,048,576 until the cluster is upgraded"):
        await client.submit("t", bytes(1 << 20))


@RELEASES_WITHOUT_STEPS
async def test_workflows_wait_for_the_upgrade_and_then_reach_the_workers_from_before(
    start_cluster, released_root
):
    cluster = await start_cluster(nodes=1, workers=0, node_program=program(released_root))
    session = {"steps": True, "large": True, "options": {"t": {"notify": {"type": "hook"}}}}
    async with Client(cluster.urls) as client:
        oldest = (await client.register(**session))["worker_id"]
        handle = await client.submit("t")
        _, token = await leased(client, oldest)
        await check_refusals(client, handle, token)

        await cluster.kill("node1")
        cluster.programs["node1"] = QUORATE
        await cluster.start_node("node1")
        await client.register(**session)
        await client.call("lease", {"id": oldest, "steps": True, "large": True})
        await check_refusals(client, handle, token)
        await client.call("upgrade_cluster")

        async def all_run_steps():
            return [each["steps"] and each["large"] for each in await client.workers()] == [
                True,
                True,
            ]

        await wait_until(all_run_steps, what="the workers to run steps")
        await client.suspend(handle.id, token, [[]])
        assert (await leased(client, oldest))[0] == handle.id
        assert (await (await client.submit("t")).task())["notify"]["type"] == "hook"


@with_releases("0.2.0")
async def test_a_handler_starts_no_step_and_uses_no_attempt_before_the_upgrade(
    start_cluster, released_root, tmp_path
):
    cluster = await start_cluster(
        nodes=1, workers=0, node_program=program(released_root), modules=(exposed_flows.__name__,)
    )
    trail = str(tmp_path / "trail")
    async with Client(cluster.urls) as client:
        handle = await client.submit(exposed_flows.long.using(max_attempts=1), trail)
        await client.call("upgrade_cluster")  # To the rules of the release.
        await cluster.kill("node1")
        cluster.programs["node1"] = QUORATE
        await cluster.start_node("node1")
        await cluster.start_worker("worker1")

        async def was_refused():
            return "cluster upgrade" in ((await handle.task())["error"] or "")

        await wait_until(was_refused, what="the first run")
        assert not noted(trail)
        await client.call("upgrade_cluster")

        assert (await handle.ended(timeout=60))["status"] == "completed"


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
    await asyncio.to_thread(command_line.run, "restore", "backup", "--data", data)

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
