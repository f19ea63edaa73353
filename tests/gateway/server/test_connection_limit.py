"""A server that accepts only a few clients."""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
from collections.abc import AsyncIterator

import aiohttp
import pytest
from aiohttp import web

from quorate.gateway.server import admission
from quorate.gateway.server.admission import ConnectionLimit
from quorate.gateway.server.listener import EDGE, Edge, handle_errors, serve


async def _nothing(_app: web.Application) -> None:
    """Called at the server's stop: these tests have no connections to close."""


async def _hello(_request: web.Request) -> web.Response:
    return web.Response(text="hello")


@pytest.fixture
async def url() -> AsyncIterator[str]:
    """A server that accepts two clients."""
    app = web.Application(middlewares=[handle_errors])
    app[EDGE] = Edge(end_connections=_nothing, note_problem=lambda _problem: None)
    app.router.add_get("/", _hello)
    app.router.add_get("/livez", _hello)
    runner = await serve(app, "127.0.0.1", 0, limit=ConnectionLimit(2, "a test says so"))
    yield f"http://127.0.0.1:{runner.addresses[0][1]}"
    await runner.cleanup()


async def _connect(url: str, stack: contextlib.AsyncExitStack) -> aiohttp.ClientSession:
    """A client that got one response and stays connected."""
    session = await stack.enter_async_context(aiohttp.ClientSession(url))
    async with session.get("/") as answer:
        assert answer.status == 200
    return session


async def test_a_client_beyond_the_limit_is_told_so_until_another_one_leaves(
    url: str, caplog: pytest.LogCaptureFixture
) -> None:
    async with contextlib.AsyncExitStack() as stack, aiohttp.ClientSession(url) as late:
        first = await _connect(url, stack)
        await _connect(url, stack)

        with caplog.at_level(logging.WARNING):
            for _ in range(3):
                async with late.get("/") as refused:
                    problem = await refused.json(content_type=None)
        async with late.get("/livez") as alive:
            pass
        async with first.get("/") as served:
            pass
        await first.close()
        while True:
            async with late.get("/") as answer:
                if answer.status == 200:
                    break

    assert (refused.status, problem["code"]) == (503, "connections_full")
    assert refused.headers["Connection"] == "close"
    assert refused.headers["Retry-After"] == "1"
    assert "2 clients are connected, which is the limit" in problem["detail"]
    assert (alive.status, served.status) == (200, 200)
    assert [record.getMessage() for record in caplog.records] == [
        "refusing new connections: 2 clients are connected, which is the limit (a test says so)"
    ]


async def test_silent_clients_beyond_the_limit_do_not_keep_others_from_their_answer(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(admission, "REFUSALS_MAX", 1)
    async with contextlib.AsyncExitStack() as stack, aiohttp.ClientSession(url) as late:
        await _connect(url, stack)
        await _connect(url, stack)
        port = int(url.rpartition(":")[2])
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        async with late.get("/") as refused:
            assert refused.status == 503
        async with asyncio.timeout(5):  # Much shorter than the limit for silent clients.
            told = await reader.read()
        writer.close()

    head, _, body = told.partition(b"\r\n\r\n")
    assert head.startswith(b"HTTP/1.1 503 ")
    assert json.loads(body)["code"] == "connections_full"
