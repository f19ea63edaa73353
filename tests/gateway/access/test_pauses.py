"""Pauses of limits, for tokens that are valid for some queues only."""

import pytest

from quorate.client.client import Client
from quorate.client.errors import RequestRefused

pytestmark = pytest.mark.asyncio(loop_scope="module")


async def test_a_worker_pauses_its_limit_but_only_an_operator_sees_whose_and_resumes(guarded):
    team = guarded.issue("team", ["submit", "work", "operate"], ["shop"])
    async with (
        Client(guarded.url, token=guarded.issue("ops", ["operate"])) as operator,
        Client(guarded.url, token=guarded.issue("worker", ["work"], ["shop"])) as worker,
        Client(guarded.url, token=team) as client,
    ):
        await operator.set_limit("crm", concurrency=1, per="tenant")
        await client.submit("a", None, queue="shop", tenant="acme", limits={"crm": 1})
        session = await worker.register(queues=["shop"])
        (lease,) = await worker.lease(session["worker_id"], wait=10)

        await worker.fail(lease["id"], lease["lease_token"], "429", retry_after=60, pause="crm")

        limited = await client.limit("crm")
        assert (limited["pauses"], limited["paused_tenants"]) == (1, {})
        assert list((await operator.limit("crm"))["paused_tenants"]) == ["acme"]
        with pytest.raises(RequestRefused, match="all queues"):
            await client.resume_limit("crm")
