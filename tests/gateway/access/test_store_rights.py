"""A token's queues are its buckets too."""

import asyncio

import pytest

from quorate import Client, RequestRefused
from tests.gateway.access.conftest import bearer
from tests.gateway.resources.test_store import watched

pytestmark = pytest.mark.asyncio(loop_scope="module")


async def test_a_limited_token_neither_sees_nor_changes_other_buckets(guarded, tokens):
    async with Client(guarded.url, token=tokens["store"]) as client:
        await client.bucket("theirs").put("k", 1)

    async with Client(guarded.url, token=guarded.issue("shop", ["store"], ["shop.*"])) as client:
        assert await client.bucket("shop.locks").put("k", 1)
        page = await client.call("buckets", {"limit": 1})
        assert ([each["name"] for each in page["buckets"]], page["next"]) == (["shop.locks"], None)
        other = client.bucket("theirs")
        for request in (
            other.get("k"),
            other.put("k", 2),
            other.delete("k"),
            other.clear(),
            anext(other.entries()),
        ):
            with pytest.raises(RequestRefused, match="not for theirs"):
                await request


async def test_a_wait_ends_when_its_token_loses_the_bucket(guarded, web, tokens):
    token = guarded.issue("reader", ["store"], ["mine"])
    waiting = asyncio.ensure_future(web.get("/store/mine/k?wait=60", headers=bearer(token)))
    await watched(web, 1, bearer(tokens["read"]))

    guarded.change(token, ["store"], ["another"])

    async with await asyncio.wait_for(waiting, 30) as answer:
        assert answer.status == 403


async def test_each_team_has_its_own_locks(guarded):
    shop, blog = (
        Client(guarded.url, token=guarded.issue(f"{team}-locks", ["store"], [f"{team}.*"]))
        for team in ("shop", "blog")
    )

    async with shop, blog, shop.lock("export", bucket="shop.locks"):
        async with blog.lock("export", bucket="blog.locks", timeout=0) as lock:
            assert not lock.is_lost
        with pytest.raises(RequestRefused, match=r"not for shop\.locks"):
            await blog.lock("export", bucket="shop.locks").__aenter__()
        with pytest.raises(TimeoutError):
            await asyncio.create_task(
                shop.lock("export", bucket="shop.locks", timeout=0).__aenter__()
            )
