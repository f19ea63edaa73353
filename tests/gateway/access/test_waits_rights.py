"""A token for some queues counts only the blocked tasks of those queues."""

import pytest

from quorate.client.client import Client
from quorate.client.errors import RequestRefused

pytestmark = pytest.mark.asyncio(loop_scope="module")


async def test_the_waits_of_other_queues_are_hidden(guarded):
    async with (
        Client(guarded.url, token=guarded.issue("all", ["submit", "read"])) as anybody,
        Client(guarded.url, token=guarded.issue("team", ["read"], ["shop"])) as team,
    ):
        first = await anybody.submit("first", queue="payroll")
        for queue in ("shop", "payroll"):
            await anybody.submit(queue, queue=queue, depends_on=[first])

        for client, types in (anybody, {"shop", "payroll"}), (team, {"shop"}):
            answer = await client.call("waits", {"consistency": "stale"})
            assert ({each["type"] for each in answer["waits"]}, answer["others"]) == (types, 0)
        with pytest.raises(RequestRefused, match="forbidden"):
            await team.waits(queue="payroll")
