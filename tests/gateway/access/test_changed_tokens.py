"""Requests that are in progress when their token is revoked, narrowed or widened."""

from __future__ import annotations

import asyncio
import os

import aiohttp
import pytest

from quorate.base.values.new_task import NewTask
from quorate.client.connection import Connection, ReplyLost
from quorate.client.credentials import Credentials
from quorate.cluster.state_machine.read_only.event_queries import GetEventSpan
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.scheduling.commands import Register
from quorate.cluster.state_machine.scheduling.queries import GetWorker
from quorate.cluster.state_machine.tasks.commands import Cancel, Submit
from quorate.protocol.wire.ids import new_id
from tests.gateway.access.conftest import bearer
from tests.waiting import wait_until

pytestmark = pytest.mark.asyncio(loop_scope="module")

END_SECONDS = 10.0  # Shorter than a lease, whose end would also close an offer.
ROLES = ["read", "work"]


def revoked(guarded, token):
    guarded.revoke(token.name)


def without_role(guarded, token):
    guarded.change(token.secret, ["work"] if token.needs == "read" else ["read"])


def without_queue(guarded, token):
    guarded.change(token.secret, ROLES, ["another"])


LOSSES = [(revoked, 401), (without_role, 403), (without_queue, 404)]


class Issued:
    """A new token with all queues, for a request that *needs* a role."""

    def __init__(self, guarded, web, needs, roles=ROLES):
        self.name, self.needs = f"t-{new_id()}", needs
        self.secret = guarded.issue(self.name, roles)
        self._web = web

    async def begin(self, method, path, **options):
        """Start a request, and return its asyncio task once the node has admitted it."""
        begun = asyncio.create_task(self._ask(method, path, **options))
        # The node handles requests in order of arrival.
        for _ in range(3):
            await self._ask("GET", "/access")
        return begun

    async def _ask(self, method, path, **options):
        async with self._web.request(method, path, headers=bearer(self.secret), **options) as sent:
            return sent.status, await sent.json(content_type=None)


async def submitted(replica, queue, payload=b"1"):
    task = NewTask.of(new_id(), "a", payload, "application/json", queue=queue)
    await replica.propose(Submit((task,)))
    return task.id


async def registered(replica, queue):
    worker_id = new_id()
    await replica.propose(Register(worker_id, "w", (queue,), (), (), 1, "node1"))
    return worker_id


async def offering(replica, worker_id, is_open):
    async def holds():
        epoch = replica.machine.answer(GetWorker(worker_id)).epoch
        return epoch > 0 and (epoch % 2 == 0) is is_open

    await wait_until(holds, what="the offer to change", timeout_seconds=END_SECONDS)


@pytest.mark.parametrize(("lose", "status"), LOSSES)
async def test_a_waiting_lease_request_ends_and_takes_no_task(
    guarded, web, replica, queue, lose, status
):
    token, worker_id = Issued(guarded, web, "work"), await registered(replica, queue)
    poll = await token.begin("POST", f"/workers/{worker_id}/lease", json={"wait": 60})
    await offering(replica, worker_id, is_open=True)

    lose(guarded, token)

    assert (await asyncio.wait_for(poll, END_SECONDS))[0] == status
    await offering(replica, worker_id, is_open=False)
    assert replica.machine.answer(GetTask(await submitted(replica, queue))).status == "pending"


@pytest.mark.parametrize(("lose", "status"), LOSSES)
async def test_a_wait_for_a_result_ends(guarded, web, replica, queue, lose, status):
    token = Issued(guarded, web, "read")
    waiting = await token.begin("GET", f"/tasks/{await submitted(replica, queue)}?wait=60")

    lose(guarded, token)

    assert (await asyncio.wait_for(waiting, END_SECONDS))[0] == status


@pytest.mark.parametrize(("lose", "status"), LOSSES)
async def test_a_read_that_waits_for_a_log_index_gets_nothing(
    guarded, web, replica, queue, lose, status
):
    token, task_id = Issued(guarded, web, "read"), await submitted(replica, queue)
    index = (await replica.read(GetEventSpan())).index + 3
    waiting = await token.begin("GET", f"/tasks/{task_id}/events?min_index={index}")

    lose(guarded, token)
    for _ in range(3):
        await submitted(replica, queue)

    assert (await waiting)[0] == status


async def test_requests_that_are_still_allowed_go_on(guarded, web, replica, queue):
    token, worker_id = Issued(guarded, web, "work"), await registered(replica, queue)
    awaited = await submitted(replica, f"{queue}.other")
    poll = await token.begin("POST", f"/workers/{worker_id}/lease", json={"wait": 60})
    waiting = await token.begin("GET", f"/tasks/{awaited}?wait=60")

    guarded.change(token.secret, [*ROLES, "submit"], [f"{queue}*"])
    task_id = await submitted(replica, queue)
    await replica.propose(Cancel(awaited))

    assert [each["id"] for each in (await poll)[1]["tasks"]] == [task_id]
    assert (await waiting)[1]["status"] == "cancelled"


@pytest.mark.parametrize(
    ("path", "body"), [("/tasks", b'{"type": "a", "data": 1}'), ("/cluster/upgrade", b"{}")]
)
async def test_a_body_that_arrives_after_the_revocation_is_refused(guarded, web, path, body):
    token, may_end = Issued(guarded, web, "admin", ["admin"]), asyncio.Event()

    async def parts():
        yield body[:1]
        await may_end.wait()
        yield body[1:]

    sending = await token.begin("POST", path, data=parts(), skip_auto_headers=["Content-Type"])
    revoked(guarded, token)
    may_end.set()

    assert (await sending)[0] == 401


@pytest.mark.parametrize("lose", [revoked, without_role, without_queue])
async def test_a_quiet_stream_of_events_ends(guarded, web, queue, lose):
    token = Issued(guarded, web, "read")
    async with web.get(f"/events?queue={queue}", headers=bearer(token.secret)) as events:
        await events.content.readany()

        lose(guarded, token)

        assert b"data:" not in await asyncio.wait_for(events.read(), END_SECONDS)


@pytest.mark.parametrize("lose", [revoked, without_role, without_queue])
async def test_a_connection_ends_with_its_calls_and_its_offer(guarded, web, replica, queue, lose):
    token, worker_id = Issued(guarded, web, "work"), await registered(replica, queue)
    awaited = await submitted(replica, f"{queue}.other")
    connection = await Connection.open(guarded.url, credentials=Credentials(token.secret))
    waiting = connection.ask("task", {"id": awaited, "wait": 60})
    await connection.ask("offer", {"id": worker_id, "epoch": 1, "slots": 1})

    lose(guarded, token)

    with pytest.raises(ReplyLost, match="revoked or changed"):
        await asyncio.wait_for(waiting, END_SECONDS)
    await offering(replica, worker_id, is_open=False)
    await connection.close()


@pytest.mark.slow
@pytest.mark.parametrize("lose", [revoked, without_role])
async def test_the_download_of_a_backup_is_cut_off(guarded, web, replica, queue, lose):
    token = Issued(guarded, web, "admin", ["admin"])
    # More than the buffers of both sockets hold, even after compression.
    for _ in range(12):
        await submitted(replica, queue, os.urandom(1 << 20))
    async with web.get("/cluster/backup", headers=bearer(token.secret)) as download:
        lose(guarded, token)

        with pytest.raises(aiohttp.ClientError):
            await download.read()

    assert download.status == 200
