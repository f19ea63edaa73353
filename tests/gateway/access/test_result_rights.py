"""`POST /tasks/results` shows only what the token could read singly."""

import pytest

from quorate.client.client import Client
from quorate.client.errors import RequestRefused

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
