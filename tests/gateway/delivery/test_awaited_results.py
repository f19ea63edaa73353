"""A result that nothing waits for shares the next entry, and is as safe as any other."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from quorate import Client, Context, task
from quorate.base.errors import StorageError
from quorate.cluster.replication import lingering
from quorate.cluster.state_machine.model import TaskStatus
from tests.served_nodes import ServedNodes
from tests.waiting import wait_until
from tests.worker.working import working

pytestmark = pytest.mark.long


class Scene:
    """A worker and a client on the leader. A result that lingers does so until the next write."""

    def __init__(self, nodes, stack):
        self.nodes, self.stack = nodes, stack
        self.leader = nodes.replicas[nodes.leader]
        self.runs, self.go = [], asyncio.Event()

        @task("job")
        async def job(context: Context) -> int:
            self.runs.append(context.task_id)
            await self.go.wait()
            return 7

        @task("parent")
        async def parent(context: Context) -> int:
            return await context.step("child", job)

        self.job, self.parent = job, parent

    async def start(self, slots=4):
        urls = ",".join(
            dict.fromkeys([self.nodes.urls[self.leader.node_id], *self.nodes.urls.values()])
        )
        self.client = await self.stack.enter_async_context(Client(urls))
        self.worker = await self.stack.enter_async_context(
            working(urls, self.job, self.parent, slots=slots)
        )
        self.stack.callback(self.go.set)
        await self.worker.joined()
        # A worker may register on a follower, which holds no result back, and then moves.
        sessions, home = self.leader.machine.state.sessions.values(), self.leader.node_id
        await wait_until(lambda: any(each.is_standing and each.node == home for each in sessions))
        await self.client.submit("unserved")

    async def is_held(self, *, is_watched=False):
        """Let the job end, and say whether the leader holds its result back."""
        await wait_until(lambda: self.runs and self.leader.may_be_watched_elsewhere == is_watched)
        self.go.set()
        waits = self.leader._parts.proposals.lingering
        await wait_until(lambda: waits._timer is not None or self.is_completed())
        return not self.is_completed()

    def is_completed(self):
        found = (each.machine.state.task(self.runs[0]) for each in self.nodes.replicas.values())
        return any(each and each.status is TaskStatus.COMPLETED for each in found)


@pytest.fixture
async def scene(tmp_path, monkeypatch):
    monkeypatch.setattr(lingering, "LINGER_SECONDS", 600)
    # The leader's own entries and the worker's heartbeats would take the result with them.
    monkeypatch.setattr("quorate.cluster.replication.upkeep.QUIET_SECONDS", 600)
    async with ServedNodes(tmp_path, 3, lease_seconds=1_800) as nodes, AsyncExitStack() as stack:
        await nodes.start_all()
        yield Scene(nodes, stack)


@pytest.fixture
async def held(scene):
    await scene.start()
    handle = await scene.client.submit(scene.job)
    assert await scene.is_held()
    return handle


@pytest.mark.usefixtures("held")
async def test_a_result_shares_the_entry_of_the_next_submission(scene):
    before = scene.leader.machine.applied_index

    await scene.client.submit("unserved")

    assert scene.is_completed()
    assert scene.leader.machine.applied_index == before + 1


async def test_a_caller_who_begins_to_wait_ends_the_lingering(held):
    assert await held.result(timeout=30) == 7


@pytest.mark.parametrize("who", ["slot", "key", "limit", "parent", "dependant", "notification"])
async def test_a_result_for_which_a_task_may_wait_is_not_held(scene, who):
    await scene.start(slots=1 if who == "slot" else 4)
    await scene.client.set_limit("crm", concurrency=1)
    options = {
        "key": {"key": "a"},
        "limit": {"limits": ["crm"]},
        "notification": {"notify": "told"},
    }

    handler = scene.parent if who == "parent" else scene.job
    handle = await scene.client.submit(handler.using(**options.get(who, {})))
    if who == "dependant":
        await scene.client.submit("unserved", depends_on=[handle.id])

    assert not await scene.is_held()


@pytest.mark.parametrize("role", ["leader", "follower"])
async def test_a_result_for_which_a_caller_waits_is_not_held(scene, role):
    await scene.start()
    handle, node = await scene.client.submit(scene.job), getattr(scene.nodes, role)
    subscribers = scene.nodes.replicas[node]._parts.watches._subscribers

    async with Client(scene.nodes.urls[node]) as client:
        waiting = asyncio.create_task(client.handle(handle.id).result(timeout=60))
        await wait_until(lambda: subscribers[0].is_task_watched(handle.id))

        assert not await scene.is_held(is_watched=role == "follower")
        assert await waiting == 7


@pytest.mark.parametrize("fault", ["worker stops", "node stops", "node fails", "transfer"])
async def test_a_held_result_is_stored_without_a_second_run(scene, held, fault):
    if fault == "worker stops":
        scene.worker.stop()
    elif fault == "transfer":
        await scene.leader.change_leader(None)
    else:
        if fault == "node fails":  # From now on it writes and sends nothing.
            scene.leader._parts.driver.fail(StorageError("the disk is gone"))
        await scene.nodes.stop(scene.leader.node_id)

    await wait_until(scene.is_completed)

    assert await held.result(timeout=60) == 7
    assert scene.runs == [held.id]
