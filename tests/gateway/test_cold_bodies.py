"""The gateway's features with bodies that are only in files, or that are lost."""

import asyncio
from contextlib import asynccontextmanager

import aiohttp
import msgpack
import pytest
import pytest_asyncio

from quorate.cluster import codec
from quorate.cluster.bodies.live_list import LiveList
from quorate.cluster.replica import Replica
from quorate.cluster.settings import ReplicaSettings
from quorate.cluster.state_machine.scheduling.commands import Offer
from quorate.cluster.state_machine.scheduling.queries import HeldLeases
from quorate.cluster.state_machine.tasks.commands import Cancel
from quorate.gateway.delivery.long_poll import PollRequest, Polls
from quorate.gateway.delivery.notifier import Notifier
from quorate.protocol.wire.ids import new_id
from tests.gateway.access.conftest import bearer, guarded  # noqa: F401 - A fixture.
from tests.gateway.calls import call
from tests.gateway.delivery.test_worker_push import Receiver
from tests.gateway.resources.test_step_groups import replies
from tests.gateway.runs import Run
from tests.ports import next_port
from tests.waiting import wait_until

pytestmark = pytest.mark.asyncio(loop_scope="module")


def large(name, size=1_000):
    return name.ljust(size, ".")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def replica(tmp_path_factory):
    """A node that writes every body to a file at once, and caches none."""
    settings = ReplicaSettings(
        node_id="node1",
        members={"node1": f"127.0.0.1:{next_port()}"},
        data=tmp_path_factory.mktemp("node1") / "data",
        http="127.0.0.1:5000",
        lease_seconds=300,
        pack_bytes=1,
        body_cache_bytes=0,
    )
    replica = await Replica.start(settings)

    async def is_upgraded():
        return replica.machine.version == settings.newest_version

    await wait_until(is_upgraded, what="the newest rules")
    yield replica
    await replica.stop()


class Node:
    """The node, as a test with its own queue uses it."""

    def __init__(self, replica, http, queue):
        self.replica, self.http, self.queue = replica, http, queue

    async def cool(self):
        """Wait until no body is in memory."""
        machine = self.replica.machine
        live = list(LiveList.of(codec.dump_state_machine(machine)).references)

        async def is_cold():
            return not any(map(machine.state.bodies.get, live))

        await wait_until(is_cold, what="the bodies to be written")

    async def post(self, path, **body):
        status, response = await call(self.http, "POST", path, **body)
        assert status < 300, response
        await self.cool()
        return response

    async def get(self, path):
        await self.cool()
        return (await call(self.http, "GET", path))[1]

    async def listed(self, query="", path="/tasks"):
        return (await self.get(f"{path}?queue={self.queue}{query}"))["tasks"]

    async def submit(self, *values, **options):
        tasks = [{"type": "t", "data": each, "queue": self.queue, **options} for each in values]
        return [(await self.post("/tasks", **task))["id"] for task in tasks]

    async def submit_and_lose(self):
        mark = new_id()
        (task_id,) = await self.submit(large(mark))

        def is_lost():
            """The node may be merging its packs, which deletes some and writes another."""
            try:
                packs = {
                    each: each.read_bytes() for each in self.replica.settings.data.rglob("*.pack")
                }
            except FileNotFoundError:
                return False
            intact = {path: content for path, content in packs.items() if mark.encode() in content}
            for path, content in intact.items():
                path.write_bytes(content.replace(mark.encode(), bytes(len(mark))))
            return not intact

        await wait_until(is_lost)
        return task_id

    async def worker(self, slots=1):
        worker = await self.post("/workers", queues=[self.queue], types=["t"], slots=slots)
        return worker["worker_id"]

    async def act(self, action, **wanted):
        started = await self.post(f"/tasks/{action}", queue=self.queue, **wanted)

        async def is_finished():
            return (await self.get(f"/operations/{started['operation']}"))["finished"]

        await wait_until(is_finished, what="the operation to finish")

    @asynccontextmanager
    async def pushing(self, slots):
        worker_id = await self.worker(slots)
        await self.replica.propose(Offer(worker_id, 2, slots, is_standing=True))
        receiver = Receiver(self.replica, worker_id)
        try:
            yield receiver
        finally:
            for task in receiver.tasks:
                task.cancel()
            await asyncio.gather(*receiver.tasks, return_exceptions=True)

    @asynccontextmanager
    async def during_next_load(self):
        """Wait until bodies are to be loaded, and delay that until the context ends."""
        reads, begun, may_go_on = self.replica.reads, asyncio.Event(), asyncio.Event()
        load = reads._load

        async def delayed(bodies, **limits):
            reads._load = load
            begun.set()
            await may_go_on.wait()
            return await load(bodies, **limits)

        reads._load = delayed
        try:
            await asyncio.wait_for(begun.wait(), 30)
            yield
        finally:
            may_go_on.set()


@pytest.fixture
def node(replica, http, queue):
    return Node(replica, http, queue)


async def test_a_task_is_read_with_all_its_bodies(node, http, queue):
    await node.submit(large("data"))
    run = await Run(http, queue).start(delay=3_600)
    await run.post("progress", progress=large("progress"))
    await run.post("fail", error="no", retry_after=0, exception={"traceback": large("trace")})
    await node.cool()
    lease = await run.lease()
    await run.post("complete", result=large("result"))

    task = await node.get(run.path)

    assert (lease["data"], lease["progress"]) == (large("data"), large("progress"))
    assert (task["data"], task["result"]) == (large("data"), large("result"))
    assert task["exceptions"][0]["traceback"] == large("trace")
    assert await node.get(f"{run.path}?wait=5") == task
    assert (await node.get(f"{run.path}/watch"))["task"] == task
    assert await node.listed("&status=completed") == await node.listed("&text=result") == [task]
    assert (await run.post("complete", result="other"))[1]["result"] == large("result")


async def test_steps_signals_output_and_logs_are_read(node, http, queue):
    run = await Run(http, queue).start()
    line = {"time": "2030-01-01T00:00:00Z", "attempt": 1, "message": large("line")}
    await run.add({"name": "f#1", "result": large("step")})
    await run.signal("go", data=large("signal"))
    await run.post("output", offset=0, values=[1, large("value"), 2])
    await run.post("logs", offset=0, lines=[line])
    await node.cool()

    _, added = await run.add({"name": "f#2", "result": 1})
    await run.post("suspend", until=[["f#1"]])

    for page in (added, await run.get("/steps"), (await run.lease())["steps"]):
        assert [step["result"] for step in page["steps"]] == [large("step"), large("signal"), 1]
    assert [item["value"] for item in (await run.get("/output"))["items"]] == [1, large("value"), 2]
    assert (await run.get("/logs"))["lines"][0]["message"] == large("line")


async def test_a_group_of_calls_gets_earlier_steps_from_files(node, http, queue):
    run = await Run(http, queue).start()
    await run.add({"name": "b#1", "result": large("step")})
    await node.cool()

    ((_, page, _),) = await replies(http, run, [{}])

    assert [step["result"] for step in page["steps"]] == [large("step"), [1]]


async def test_dependants_and_notifications_get_the_result_of_a_removed_task(node, http, queue):
    run = await Run(http, queue).start(notify={"type": "tell"}, retention=0)
    (dependant,) = await node.submit(1, depends_on=[run.id])

    await run.post("complete", result=large("result"))

    (step,) = (await node.get(f"/tasks/{dependant}/steps"))["steps"]
    (notification,) = (await node.get(f"/tasks?origin={run.id}"))["tasks"]
    assert step["result"] == notification["data"]["result"] == large("result")


@pytest.mark.parametrize(("name", "status"), [("data", 200), ("other", 409)])
async def test_a_repeated_id_is_compared_across_formats(node, http, queue, name, status):
    (task_id,) = await node.submit(large("data"))
    body = msgpack.packb({"id": task_id, "type": "t", "data": large(name), "queue": queue})

    async with http.post(
        "/tasks", data=body, headers={"Content-Type": "application/msgpack"}
    ) as response:
        assert response.status == status


@pytest.mark.slow
async def test_a_bulk_action_searches_files(node, queue):
    ids = await node.submit(*[large(name, 400_000) for name in ("needle", "hay") * 4])

    counted = await node.post("/tasks/delete", queue=queue, text="needle", dry_run=True)
    await node.act("delete", text="needle")

    assert counted == {"matching": 4}
    assert [task["id"] for task in await node.listed()] == ids[::-2]


@pytest.mark.slow
async def test_leases_are_pushed_in_order_and_once_although_they_take_several_reads(node):
    values = [large(str(number), size) for number, size in enumerate((600_000, 1) * 4)]
    await node.submit(*values)

    async with node.pushing(slots=9) as receiver:
        receiver.pusher.restate(())
        pushed = []
        while len(pushed) < len(values):
            pushed += (await receiver.next())[1]
        await node.submit("last")
        receiver.pusher.wake()
        pushed += (await receiver.next())[1]

    assert [lease["data"] for lease in pushed] == [*values, "last"]


@pytest.mark.slow
async def test_leases_that_one_entry_grants_to_a_connected_worker_all_arrive(node, replica, queue):
    await node.submit("first")
    async with node.pushing(slots=5) as receiver:
        receiver.pusher.restate(())
        await receiver.next()
        await node.post(f"/queues/{queue}/pause")
        ids = await node.submit(*[large("data", 600_000)] * 4)
        notifier, pushed = Notifier(), []

        with replica.subscribed(notifier), notifier.subscribed(receiver.worker_id, receiver.pusher):
            await node.post(f"/queues/{queue}/resume")
            while len(pushed) < len(ids):
                pushed += (await receiver.next())[1]

    assert [lease["id"] for lease in pushed] == ids


async def test_a_push_has_the_state_after_its_load(node, replica):
    ended, known, cancelled = await node.submit(*map(large, "abc"))

    async with node.pushing(slots=4) as receiver:
        tokens = await receiver.tokens()
        receiver.pusher.restate(())
        async with node.during_next_load():
            await replica.propose(Cancel(ended, force=True))
            await replica.propose(Cancel(cancelled))
            (newer,) = await node.submit(large("d"))
            receiver.pusher.restate([tokens[known]])
        _, leases = await receiver.next()

    pushed = [(lease["id"], lease["cancel_requested"]) for lease in leases]
    assert pushed == [(cancelled, True), (newer, False)]


async def test_a_poll_whose_client_leaves_during_the_load_releases_its_task(node, replica):
    await node.submit(large("data"))
    polls, worker_id = Polls(replica, Notifier()), await node.worker()

    polling = asyncio.create_task(polls.lease(worker_id, PollRequest(1, 0, None)))
    async with node.during_next_load():
        polling.cancel()
    await asyncio.gather(polling, return_exceptions=True)
    await polls.close()

    assert replica.machine.answer(HeldLeases(worker_id)) == ()


async def test_a_lost_body_is_no_error_if_its_task_is_deleted_during_the_load(node):
    task_id = await node.submit_and_lose()

    reading = asyncio.create_task(node.get(f"/tasks/{task_id}"))
    async with node.during_next_load():
        await node.act("delete")

    assert (await reading)["code"] == "task_unknown"


@pytest.mark.slow
async def test_a_lost_body_hides_no_other_task_and_holds_up_no_action(node):
    await node.submit(large("needle"))
    lost = await node.submit_and_lose()

    await node.act("cancel", text="needle")

    listed = [(t["data"], t["status"], t.get("body_unavailable")) for t in await node.listed()]
    assert listed == [(None, "pending", True), (large("needle"), "cancelled", None)]
    assert (await node.get(f"/tasks/{lost}"))["code"] == "body_unavailable"
    assert await call(node.http, "DELETE", f"/tasks/{lost}") == (
        202,
        {"id": lost, "status": "cancelled"},
    )


async def test_a_task_with_a_lost_body_leaves_its_slot_to_the_next(node):
    await node.submit_and_lose()
    (intact,) = await node.submit(large("data"))

    async with node.pushing(slots=1) as receiver:
        receiver.pusher.restate(())
        _, leases = await receiver.next()

    _, lost = await node.listed()
    assert [lease["id"] for lease in leases] == [intact]
    assert (lost["attempts"], lost["error"].partition(":")[0]) == (0, "body_unavailable")


async def test_a_lost_body_does_not_tell_of_a_hidden_task(node, guarded):  # noqa: F811
    task_id = await node.submit_and_lose()
    headers = bearer(guarded.issue("other", ["read"], ["other"]))

    async with aiohttp.ClientSession(guarded.url, headers=headers) as other:
        assert (await call(other, "GET", f"/tasks/{task_id}"))[0] == 404


async def test_values_of_the_store_are_read_from_files(node):
    path = f"/store/{node.queue}"
    await call(node.http, "PUT", f"{path}/k", value=large("first"))

    assert (await node.get(f"{path}/k"))["value"] == large("first")
    assert (await node.get(path))["entries"][0]["value"] == large("first")
    _, lost = await call(node.http, "PUT", f"{path}/k", value=2, if_version=0)
    assert (lost["stored"], lost["value"]) == (False, large("first"))
