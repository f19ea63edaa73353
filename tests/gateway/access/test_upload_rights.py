"""Uploads belong to their token, and large values to the queue of their task."""

import pytest

from quorate.client.client import Client
from quorate.client.errors import Forbidden, RequestRefused, TaskUnknown
from quorate.protocol.wire.ids import new_id
from tests.gateway.access.conftest import bearer

pytestmark = pytest.mark.asyncio(loop_scope="module")


async def test_a_token_reaches_neither_the_uploads_nor_the_values_of_others(guarded, web):
    own, other = (
        guarded.issue("a", ["submit"], ["a"]),
        guarded.issue("b", ["submit", "work"], ["b"]),
    )
    chunk = {"id": new_id(), "number": 0, "content": b"\x07"}
    async with Client(guarded.url, token=own) as a, Client(guarded.url, token=other) as b:
        body = {"type": "t", "data": None, "upload": (await a.call("add_chunk", chunk))["upload"]}
        for call in (("submit", body | {"queue": "b"}), ("add_chunk", chunk | {"number": 1})):
            with pytest.raises(RequestRefused, match="upload_unknown"):
                await b.call(*call)
        await b.call("drop_upload", {"id": chunk["id"]})
        task_id = (await a.call("submit", body | {"queue": "a"}))["id"]

        assert await a.data(task_id) == 7
        with pytest.raises(TaskUnknown):
            await b.data(task_id)
        for client, error in ((a, Forbidden), (b, TaskUnknown)):
            with pytest.raises(error):
                await client.call("add_chunk", chunk | {"result_of": task_id})
    async with web.get(f"/tasks/{task_id}/data", headers=bearer(other)) as answer:
        assert answer.status == 404


async def test_a_step_takes_only_an_upload_of_its_own_token(guarded):
    own, other = (guarded.issue(name, ["submit", "work"], ["c"]) for name in ("c", "d"))
    async with Client(guarded.url, token=own) as c, Client(guarded.url, token=other) as d:
        await c.submit("t", queue="c")
        (lease,) = await c.lease((await c.register(queues=["c"], steps=True))["worker_id"], wait=10)
        chunk = {"id": new_id(), "number": 0, "content": b"\x07", "result_of": lease["id"]}
        step = {
            "name": "f#1",
            "result": None,
            "upload": (await c.call("add_chunk", chunk))["upload"],
        }
        body = {"id": lease["id"], "lease_token": lease["lease_token"], "steps": [step]}

        with pytest.raises(RequestRefused, match="upload_unknown"):
            await d.call("add_steps", body)
        await c.call("add_steps", body)

        assert await c.result(lease["id"], step="f#1") == 7
