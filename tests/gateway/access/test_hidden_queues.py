"""A token for some queues learns nothing about the others, and puts no task into them."""

from __future__ import annotations

import asyncio
import json
from contextlib import AsyncExitStack

import pytest
import pytest_asyncio

from quorate.base.values.new_task import TypeOptions
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.client.connection import Connection
from quorate.client.credentials import Credentials
from quorate.cluster.replica import Replica
from quorate.cluster.settings import ReplicaSettings
from quorate.cluster.state_machine.commands import RaiseVersion
from quorate.cluster.state_machine.scheduling.commands import SetTypeOptions
from quorate.gateway.access.authenticator import Authenticator
from quorate.gateway.app import create_app, open_app
from quorate.gateway.server.listener import serve
from quorate.gateway.server.submit_defaults import SubmitDefaults
from quorate.protocol.wire.ids import new_id
from tests.cluster.conftest import SlowDisk
from tests.gateway.access.conftest import bearer

pytestmark = pytest.mark.asyncio(loop_scope="module")

ROLES = ["operate", "submit", "work"]
OURS = ("b.shop", "d.shop")
HIDDEN = ("a.payroll", "c.payroll", "e.payroll")


class User:
    def __init__(self, guarded, web, *queues):
        self.token = guarded.issue(f"u-{new_id()}", ROLES, queues)
        self._web = web

    async def ask(self, method, path, **body):
        headers = bearer(self.token)
        async with self._web.request(method, path, headers=headers, json=body or None) as answer:
            return answer.status, await answer.json(content_type=None)

    async def get(self, path):
        status, value = await self.ask("GET", path)
        assert status == 200, value
        return value

    async def pages(self, path):
        pages = [await self.get(path)]
        while pages[-1]["next"]:
            pages.append(await self.get(f"{path}&cursor={pages[-1]['next']}"))
        return pages


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def root(guarded, web, replica):
    await replica.propose(RaiseVersion(NEWEST_VERSION))
    return User(guarded, web)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def shop(guarded, web, root):
    """Each queue has a worker, a schedule, and a failed, a completed and a pending task."""
    for queue in sorted(OURS + HIDDEN):
        task = {"type": "a", "data": f"secret of {queue}", "queue": queue}
        await root.ask("PUT", f"/schedules/{queue}", every=86_400 * 300, task=task)
        worker = (await root.ask("POST", "/workers", queues=[queue], name=queue))[1]["worker_id"]
        for outcome, body in (("fail", {"error": "no", "retry": False}), ("complete", {})):
            await root.ask("POST", "/tasks", **task)
            (leased,) = (await root.ask("POST", f"/workers/{worker}/lease"))[1]["tasks"]
            path = f"/tasks/{leased['id']}/{outcome}"
            await root.ask("POST", path, lease_token=leased["lease_token"], **body)
        await root.ask("POST", "/tasks", **task)
    return User(guarded, web, "*.shop")


@pytest.fixture(params=[5_000, 1], ids=["one step", "many steps"])
def _examined_max(request, monkeypatch):
    """Make a list take one step for each hidden record, as it does if there are thousands."""
    monkeypatch.setattr("quorate.cluster.state_machine.paging.EXAMINED_MAX", request.param)


@pytest.mark.usefixtures("_examined_max")
@pytest.mark.parametrize("listed", ["queues", "schedules", "workers"])
async def test_pages_are_as_if_there_were_no_other_queues(shop, listed):
    pages = await shop.pages(f"/{listed}?limit=1")

    assert [[each["name"] for each in page[listed]] for page in pages] == [[OURS[0]], [OURS[1]]]
    assert "payroll" not in json.dumps(pages)


@pytest.mark.usefixtures("_examined_max")
@pytest.mark.parametrize("limit", [1, 50])
async def test_the_dead_letters_of_other_queues_make_no_page(shop, limit):
    pages = await shop.pages(f"/dlq/failed-tasks?queue=b.shop&limit={limit}")

    assert [(page["count"], page["total"]) for page in pages] == [(1, 1)]


async def test_pages_of_tasks_are_full(shop):
    pages = await shop.pages("/tasks?limit=2")

    assert [page["count"] for page in pages] == [2, 2, 2]


async def test_a_search_does_not_tell_whether_hidden_tasks_match(shop):
    first = await shop.get("/tasks?limit=6&text=secret")

    assert (first["count"], first["next"]) == (6, None)


@pytest.mark.usefixtures("_examined_max")
async def test_health_counts_the_tokens_queues(shop):
    health = await shop.get("/health")

    assert [health[name] for name in ("workers", "pending_tasks", "completed_tasks")] == [2, 2, 2]


@pytest.mark.parametrize("dry_run", [False, True])
async def test_a_refusal_does_not_name_the_queue_of_a_hidden_schedule(shop, root, dry_run):
    task = {"type": "a", "data": 1}
    await root.ask("PUT", "/schedules/taken", every=10**7, task=task | {"queue": "a.payroll"})

    status, problem = await shop.ask(
        "PUT", "/schedules/taken", every=60, task=task | {"queue": "b.shop"}, dry_run=dry_run
    )

    assert status == 409
    assert "payroll" not in problem["detail"]


async def type_in(replica, type_, queue):
    await replica.propose(SetTypeOptions((type_,), (TypeOptions(type_, queue=queue),)))


async def test_a_refusal_does_not_name_the_hidden_queue_of_a_type(shop, replica):
    await type_in(replica, "pay", "a.payroll")

    status, problem = await shop.ask("POST", "/tasks", type="pay", data=1)

    assert status == 403
    assert "payroll" not in problem["detail"]


async def test_a_schedule_belongs_to_the_queue_of_its_type(guarded, web, root, replica, queue):
    owner, other = User(guarded, web, queue), User(guarded, web, "default")
    await type_in(replica, queue, queue)
    path = f"/schedules/{queue}"
    await root.ask("PUT", path, every=10**7, task={"type": queue, "data": 1})

    for method, suffix in (("GET", ""), ("POST", "/pause"), ("POST", "/resume")):
        assert (await owner.ask(method, path + suffix))[0] == 200
        assert (await other.ask(method, path + suffix))[0] == 404
    assert [each["name"] for each in (await owner.get("/schedules"))["schedules"]] == [queue]
    assert queue not in json.dumps(await other.get("/schedules"))


async def test_the_events_of_a_schedule_have_the_queue_of_its_type(web, root, replica, queue):
    await type_in(replica, queue, queue)
    async with web.get(f"/events?schedule={queue}", headers=bearer(root.token)) as events:
        await root.ask("PUT", f"/schedules/{queue}", every=10**7, task={"type": queue, "data": 1})

        line = b""
        while not line.startswith(b"data: "):
            line = await events.content.readline()

    assert json.loads(line.removeprefix(b"data: "))["queue"] == queue


async def test_a_schedule_of_a_limited_token_stays_in_its_queue(guarded, web, root, replica, queue):
    owner, path = User(guarded, web, queue), f"/schedules/{queue}"
    definition = {"every": 10**7, "task": {"type": queue, "data": 1}}
    await type_in(replica, queue, queue)
    created, _ = await owner.ask("PUT", path, **definition)
    _, again = await owner.ask("PUT", path, **definition, dry_run=True)

    await type_in(replica, queue, "a.payroll")
    _, task = await root.ask("POST", f"{path}/run")

    assert (created, again["change"], task["queue"]) == (201, "none", queue)


async def test_a_type_that_moves_during_a_submission_takes_no_task_along(guarded, tmp_path):
    disk = SlowDisk()
    settings = ReplicaSettings(node_id="n", members={"n": "127.0.0.1:0"}, data=tmp_path, http="")
    async with AsyncExitStack() as stack:
        node = await Replica.start(settings, disk)
        stack.push_async_callback(node.stop)
        await node.propose(RaiseVersion(NEWEST_VERSION))
        credentials = Credentials(guarded.issue("mover", ["submit"], ["default"]))
        app = create_app(defaults=SubmitDefaults(), authenticator=Authenticator(guarded.path))
        runner = await serve(app, "127.0.0.1", 0)
        stack.push_async_callback(runner.cleanup)
        open_app(app, node)
        url = f"http://127.0.0.1:{runner.addresses[0][1]}"
        connection = await Connection.open(url, credentials=credentials)
        stack.push_async_callback(connection.close)

        with disk.stalled():  # The type's move is in the log, but is not applied yet.
            moving = asyncio.create_task(type_in(node, "a", "a.payroll"))
            submitting = connection.ask("submit", {"type": "a", "data": 1})
            for _ in range(3):
                await connection.ask("livez", {})
        await moving
        answer = await submitting

    assert (answer.status, answer.value["code"]) == (403, "forbidden")
    assert "payroll" not in str(answer.value)


async def test_a_submission_can_be_repeated_with_another_token(guarded, web, root, replica, queue):
    await type_in(replica, queue, queue)
    task = {"id": new_id(), "type": queue, "data": 1}

    first, _ = await User(guarded, web, queue).ask("POST", "/tasks", **task)
    second, _ = await root.ask("POST", "/tasks", **task)

    assert (first, second) == (201, 200)


async def test_only_what_is_in_the_tokens_queues_can_be_disowned(shop, root):
    task = {"type": "a", "data": 1, "queue": "z.payroll"}
    await root.ask("PUT", "/schedules/owned", every=10**7, task=task, owners=["tasks"])
    paths = (
        "/schedules/owned",
        "/schedules/none",
        "/queues/z.payroll",
        "/limits/a",
        "/queues/z.shop",
    )

    answers = [await shop.ask("POST", f"{path}/disown", owners=["tasks"]) for path in paths]

    assert [status for status, _ in answers] == [404, 404, 403, 403, 200]
    assert (await root.get("/schedules/owned"))["owners"] == ["tasks"]
