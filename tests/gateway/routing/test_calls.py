"""Calls limit the work on the event loop: for long batches, and for long queries."""

import threading

import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from quorate.gateway.resources.catalogue import CALLS
from quorate.gateway.routing.calls import (
    INLINE_TASKS_MAX,
    PARAMETERS_MAX,
    BodyParser,
    FrameCall,
    HttpCall,
)
from quorate.protocol.validation.fields import Shape
from quorate.protocol.wire.frames import CallFrame

COUNTS = pytest.mark.parametrize(
    ("count", "expected"), [(INLINE_TASKS_MAX, False), (INLINE_TASKS_MAX + 1, True)]
)


async def is_parsed_on_the_thread(call):
    parser = BodyParser(
        Shape("Batch"), lambda _body: threading.current_thread(), batch_field="tasks"
    )
    thread = await call.parse(parser)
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
    called = CallFrame(1, "batch", {"tasks": [{}] * count}, {})
    call = FrameCall(None, CALLS["submit_batch"], called, None, is_large=False)

    assert await is_parsed_on_the_thread(call) is expected


@pytest.mark.parametrize(
    ("query", "messages"),
    [
        ("type=a&limit=1&queue=q&type=b&limit=1", ["is given more than once"] * 2),
        ("&".join(["a=1"] * PARAMETERS_MAX), ["is given more than once"]),
        (
            "&".join(["a=1"] * (PARAMETERS_MAX + 1)),
            ["the call has 1,001 parameters, the limit is 1,000"],
        ),
    ],
    ids=["repeated", "at the limit", "too many"],
)
@pytest.mark.asyncio(loop_scope="module")
async def test_a_query_with_repeated_or_too_many_parameters_is_refused(http, query, messages):
    async with http.get(f"/tasks?{query}") as response:
        problem = await response.json(content_type=None)

    assert response.status == 422
    assert [error["message"] for error in problem["errors"]] == messages
