"""How a proxy chooses nodes, and what happens to open requests when a node is down."""

from __future__ import annotations

import asyncio
import errno
from typing import Any

import aiohttp
import pytest

from quorate.gateway.proxy.upstreams import Upstream, Upstreams


def connector_error(number: int) -> aiohttp.ClientConnectorError:
    key: Any = aiohttp.client_reqrep.ConnectionKey("node1", 5000, False, True, None, None, None)
    return aiohttp.ClientConnectorError(key, OSError(number, "why"))


@pytest.mark.parametrize(
    "error",
    [aiohttp.ConnectionTimeoutError("no answer"), connector_error(errno.EMFILE)],
    ids=["a lost packet", "no descriptors here"],
)
async def test_what_is_being_asked_goes_on_where_another_connection_cannot_be_made(
    error: Exception,
) -> None:
    upstream = Upstream("node1", "http://node1:5000")

    async with upstream.track_request() as until_down:
        upstream.mark_unreachable(error)
        assert until_down.when() is None
        upstream.mark(is_up=False, why="no response")
        assert until_down.when() is not None
        until_down.reschedule(None)

    assert not upstream.is_up


async def test_what_is_being_asked_of_a_node_that_is_gone_ends() -> None:
    upstream = Upstream("node1", "http://node1:5000")

    async def ask() -> None:
        async with upstream.track_request():
            upstream.mark_unreachable(connector_error(errno.ECONNREFUSED))
            await asyncio.Event().wait()

    with pytest.raises(TimeoutError):
        await ask()


@pytest.mark.slow
async def test_a_node_that_cannot_even_be_asked_leaves_the_others_watched(
    free_port: int, caplog: pytest.LogCaptureFixture
) -> None:
    unaskable = f"http://{'a' * 64}:1"  # A host name's label has at most 63 characters.
    upstreams = Upstreams({"node1": unaskable, "node2": f"http://127.0.0.1:{free_port}"})

    async def ask_until_down(upstream: Upstream) -> None:
        async with upstream.track_request():
            await asyncio.Event().wait()

    async with aiohttp.ClientSession() as session:
        asking = asyncio.gather(*map(ask_until_down, upstreams.in_turn()), return_exceptions=True)
        watching = asyncio.create_task(upstreams.watch(session))
        await asyncio.wait((asking, watching), return_when=asyncio.FIRST_COMPLETED)

        assert asking.done()
        assert not watching.done()
        watching.cancel()
        await asyncio.gather(watching, return_exceptions=True)

    assert f"node1 at {unaskable} is down" in caplog.text
