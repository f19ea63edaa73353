"""`POST /tasks/results` shows only what the token could read singly."""

import pytest

from quorate.client.client import Client
from quorate.client.errors import RequestRefused
from tests.worker.patch_handlers import Patch, rename

pytestmark = pytest.mark.asyncio(loop_scope="module")


async def completed(client, queue):
    handle = await client.submit("any", queue=queue)
    worker = (await client.call("register", {"queues": [queue]}))["worker_id"]
    (lease,) = (await client.call("lease", {"id": worker}))["tasks"]
    outcome = {"lease_token": lease["lease_token"], "result": queue}
    await client.call("complete", {"id": handle.id, **outcome})
    return handle.id


async def test_results_are_hidden_from_other_queues_and_from_monitors(guarded):
    async with (
        Client(guarded.url, token=guarded.issue("all", ["submit", "work"])) as anybody,
        Client(guarded.url, token=guarded.issue("team", ["submit"], ["shop"])) as team,
        Client(guarded.url, token=guarded.issue("watcher", ["monitor"])) as monitor,
    ):
        body = {"ids": [await completed(anybody, queue) for queue in ("payroll", "shop")]}

        for client, expected in (anybody, ["payroll", "shop"]), (team, ["shop"]):
            found = await client.call("read_results", body)
            assert ([e["result"] for e in found["results"]], found["left_out"]) == (expected, [])
        with pytest.raises(RequestRefused, match="forbidden"):
            await monitor.call("read_results", body)


async def test_the_unset_fields_of_a_result_are_hidden_like_the_result(guarded):
    unset = rename.returns.unset_text(Patch(name="Ann"))
    works = (["work"], ["patches"])
    async with (
        Client(guarded.url, token=guarded.issue("worker", ["submit", "work"])) as worker,
        Client(guarded.url, token=guarded.issue("both", ["monitor"], grants=[works])) as both,
    ):
        handle = await worker.submit(rename.using(queue="patches"), "Ann")
        worker_id = (await worker.call("register", {"queues": ["patches"]}))["worker_id"]
        (lease,) = (await worker.call("lease", {"id": worker_id}))["tasks"]
        outcome = {"result": {"name": "Ann", "plan": "free"}, "unset": unset}
        await worker.call(
            "complete", {"id": handle.id, "lease_token": lease["lease_token"], **outcome}
        )

        handle = both.handle(handle.id, rename)
        assert (await handle.task())["result_unset"] == "(hidden)"
        assert (await handle.result(timeout=20)).model_fields_set == {"name"}
