"""Statistics, for tokens that are valid for some queues only."""

import pytest

from quorate.client.client import Client
from quorate.client.errors import RequestRefused

pytestmark = pytest.mark.asyncio(loop_scope="module")


async def test_a_token_gets_only_its_queues_also_from_a_reused_answer(guarded):
    async with (
        Client(guarded.url, token=guarded.issue("all", ["submit", "work", "read"])) as owner,
        Client(guarded.url, token=guarded.issue("team", ["read"], ["shop"])) as team,
    ):
        for name in ("shop", "secret"):
            await owner.submit(name, None, queue=name, tenant=name)
            session = await owner.register(queues=[name])
            (lease,) = await owner.lease(session["worker_id"], wait=10)
            await owner.complete(lease["id"], lease["lease_token"])

        for route in ("statistics", "type_statistics", "tenant_statistics", "queue_statistics"):
            whole = await owner.call(route, {"consistency": "stale"})
            own = await team.call(route, {"consistency": "stale"})

            assert "secret" in str(whole)
            assert "secret" not in str(own)
            assert (own.get("total") or own["totals"])["completed"] == 1
            with pytest.raises(RequestRefused, match="not for secret"):
                await getattr(team, route)(queue="secret", range="7d", limit=5)
