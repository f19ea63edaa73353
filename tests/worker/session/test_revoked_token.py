"""A worker whose token is refused stops its runs, because the cluster gives them to others."""

import asyncio

import pytest

from quorate import Client, Context, task
from quorate.client.credentials import Credentials
from quorate.gateway.access.authenticator import Authenticator
from quorate.worker.session.heartbeat import Beat, HeartbeatSender
from tests.gateway.access.conftest import Guarded
from tests.served_nodes import ServedNodes
from tests.worker.session.test_heartbeat import Ear
from tests.worker.working import working

pytestmark = pytest.mark.slow

ANY_WORKER = "01a2c6eb-12e3-7877-8df6-bd5fa863409a"


async def guarded_node(nodes, tmp_path):
    (path := tmp_path / "tokens.toml").write_text("")
    await nodes.start("node1", tokens=(authenticator := Authenticator(path)))
    return Guarded(nodes.urls["node1"], authenticator, path)


@pytest.mark.parametrize("status", [401, 403])
async def test_a_handler_is_stopped_after_a_lease_of_refusals(tmp_path, caplog, status):
    began, reason = asyncio.Event(), asyncio.get_running_loop().create_future()

    @task("endless")
    async def endless(context: Context) -> None:
        began.set()
        try:
            await asyncio.Event().wait()
        finally:
            reason.set_result(context.cancelled.reason)

    async with ServedNodes(tmp_path, 1, lease_seconds=1) as nodes, asyncio.timeout(30):
        node = await guarded_node(nodes, tmp_path)
        token = node.issue("worker", ["work"])
        async with Client(node.url, token=node.issue("shop", ["submit"])) as client:
            await client.submit(endless)
        async with working(node.url, endless, token=token) as worker:
            await began.wait()

            node.revoke("worker") if status == 401 else node.change(token, ["read"])

            assert await reason == "lease lost"
            worker.stop()
    assert f"refused all heartbeats for a whole lease: HTTP {status}" in caplog.text


async def test_refusals_stop_nothing_while_there_is_no_leader(tmp_path):
    async with ServedNodes(tmp_path, 2) as nodes:
        node, ear = await guarded_node(nodes, tmp_path), Ear()
        async with HeartbeatSender([node.url], ear, Credentials("wrong")) as sender:
            sender.keep(Beat(ANY_WORKER, 0.01, slots=1))

            heard = [(await ear.heard.get())[0] for _ in range(20)]
            await nodes.start_all()

            await ear.until("over", ANY_WORKER)
    assert set(heard) == {"silence"}


async def test_refusals_that_are_interrupted_do_not_add_up(tmp_path):
    async with ServedNodes(tmp_path, 1) as nodes:
        node, ear = await guarded_node(nodes, tmp_path), Ear()
        token = node.issue("worker", ["work"])
        async with Client(node.url, token=token) as client:
            worker_id = (await client.register(name="w"))["worker_id"]
        async with HeartbeatSender([node.url], ear, Credentials(token)) as sender:
            sender.keep(Beat(worker_id, 0.25, slots=1))

            for _ in range(4):
                node.change(token, ["read"])
                await ear.until("silence", node.url)
                node.change(token, ["work"])
                await ear.until("orders", worker_id, ())
