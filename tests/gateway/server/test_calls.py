"""A long batch is parsed on the thread, even if its body is small."""

import threading

import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from quorate.gateway.access.roles import OPEN
from quorate.gateway.server.calls import INLINE_TASKS_MAX, FrameCall, HttpCall, Operation
from quorate.gateway.wire.frames import Called

COUNTS = pytest.mark.parametrize(
    ("count", "expected"), [(INLINE_TASKS_MAX, False), (INLINE_TASKS_MAX + 1, True)]
)


async def is_parsed_on_the_thread(call):
    thread = await call.parse(lambda _body: threading.current_thread(), many="tasks")
    return thread is not threading.current_thread()


@COUNTS
async def test_only_a_long_batch_in_a_request_is_parsed_on_the_thread(count, expected):
    async def handle(request):
        return web.json_response(await is_parsed_on_the_thread(HttpCall(None, request)))

    app = web.Application()
    app.router.add_post("/", handle)

    async with TestClient(TestServer(app)) as client:
        response = await client.post("/", json={"tasks": [{}] * count})

        assert await response.json() is expected


@COUNTS
async def test_only_a_long_batch_in_a_frame_is_parsed_on_the_thread(count, expected):
    operation = Operation.of("POST", "/", is_parsed_on_the_thread, OPEN)
    called = Called(1, "batch", {"tasks": [{}] * count}, {})

    assert await is_parsed_on_the_thread(FrameCall(None, operation, called, False)) is expected
