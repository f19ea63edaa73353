"""Which workers run the workflows of the newest version of replays, before and after an upgrade."""

from quorate import Client
from quorate.base.values.step_values import NEWEST_REPLAY
from quorate.runtime.child_process import QUORATE
from tests.upgrade import workflow_trees
from tests.upgrade.conftest import install
from tests.upgrade.pauses import reach
from tests.upgrade.workflows_of_0_3_0 import EFFECTS_VARIABLE
from tests.waiting import wait_until


async def begin(client, name):
    """A workflow that waits for its signals, and the version of its replays."""
    handle = await client.submit(workflow_trees.destroy, name)
    await reach(handle, "blocked")
    return handle, (await handle.task())["replay"]


async def wake(handle):
    for _ in range(workflow_trees.PAUSES):
        await handle.signal("go")


async def test_a_new_worker_follows_the_upgrade_and_only_it_runs_the_new_workflows(
    start_released, tmp_path, monkeypatch
):
    async def replays():
        return [each["replay"] for each in await client.workers() if each["name"] == "new"]

    async def has_gained():
        return await replays() == [NEWEST_REPLAY]

    monkeypatch.setenv(EFFECTS_VARIABLE, str(tmp_path / "effects"))
    cluster = await start_released(nodes=1, modules=(workflow_trees.__name__,))
    await cluster.wait_ready()
    await cluster.stop_workers()
    await cluster.start_worker("new")
    async with Client(cluster.urls) as client:
        before, on_old_node = await begin(client, "before")
        await install(cluster, QUORATE, "node1")
        _during, on_old_rules = await begin(client, "during")
        await client.call("upgrade_cluster")
        await wait_until(has_gained, "the idle worker to gain the newest replays")
        after, on_new_rules = await begin(client, "after")
        assert on_old_node == on_old_rules < on_new_rules == NEWEST_REPLAY

        await cluster.stop_workers()
        await cluster.start_worker("old")
        await wake(after)
        await wake(before)
        await before.result(timeout=60)
        waiting = await after.task()
        assert (waiting["status"], waiting["waiting_for"]) == ("pending", "worker")
        assert "that can run steps as Quorate 0.12 does" in waiting["waiting_detail"]

        await cluster.start_worker("new")
        await after.result(timeout=60)
