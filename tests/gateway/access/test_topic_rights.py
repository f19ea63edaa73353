"""Topics for a token that is valid for some queues only."""

import pytest

from quorate import Client
from quorate.client.errors import Forbidden
from tests.gateway.access.conftest import bearer

pytestmark = pytest.mark.asyncio(loop_scope="module")


async def test_a_limited_token_uses_only_its_own_topics(guarded):
    async with (
        Client(guarded.url, token=guarded.issue("shop", ["topics"], ["shop.*"])) as shop,
        Client(guarded.url, token=guarded.issue("all", ["topics"])) as anybody,
    ):
        messages = await shop.subscribe()
        await anybody.publish("bank.secret")
        await shop.publish("shop.open")

        assert (await anext(messages)).topic == "shop.open"
        with pytest.raises(Forbidden, match=r"not for bank\.secret"):
            await shop.publish("bank.secret")
        with pytest.raises(Forbidden, match="begin with bank"):
            await shop.subscribe("bank")


async def test_a_stream_ends_when_its_token_is_revoked(guarded, web):
    headers = bearer(guarded.issue("reader", ["read"])) | {"Accept": "text/event-stream"}
    async with web.get("/topics", headers=headers) as stream:
        await stream.content.readuntil(b"id: ")
        guarded.revoke("reader")

        assert b"data" not in await stream.content.read()
