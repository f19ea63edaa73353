"""The exceptions that workers in any language report, over HTTP and `/connect`."""

from __future__ import annotations

from typing import Any

import aiohttp
import pytest

from quorate.client.errors import TaskFailed
from quorate.gateway import Client
from quorate.gateway.resources.attempts import EXCEPTION_BYTES_MAX

pytestmark = pytest.mark.asyncio(loop_scope="module")

JAVA = {
    "type": "java.io.IOException",
    "traceback": "java.io.IOException: no luck\n\tat shop.Order.run(Order.java:5)",
    "attributes": {"code": 5, "body": {"$bytes": "aGk="}},
}


async def post(
    http: aiohttp.ClientSession, path: str, body: dict[str, Any]
) -> tuple[int, dict[str, Any]]:
    async with http.post(path, json=body) as response:
        return response.status, await response.json()


async def leased(http: aiohttp.ClientSession, queue: str) -> tuple[str, int]:
    """A running task with two attempts, and its lease token."""
    await post(
        http,
        "/tasks",
        {"type": "t", "data": 5, "queue": queue, "max_attempts": 2, "backoff": {"initial": 0.001}},
    )
    return await lease(http, queue)


async def lease(http: aiohttp.ClientSession, queue: str) -> tuple[str, int]:
    _, worker = await post(http, "/workers", {"queues": [queue]})
    _, answer = await post(http, f"/workers/{worker['worker_id']}/lease", {"wait": 10})
    (task,) = answer["tasks"]
    return task["id"], task["lease_token"]


async def test_a_task_shows_the_exceptions_of_its_attempts(
    http: aiohttp.ClientSession, url: str, queue: str
) -> None:
    task_id, first = await leased(http, queue)
    failed = {"lease_token": first, "error": "no luck", "exception": JAVA}
    assert (await post(http, f"/tasks/{task_id}/fail", failed))[0] == 200
    _, token = await lease(http, queue)
    async with Client(url) as client:
        await client.fail(task_id, token, "no luck", exception={"type": "Oops"})

    async with http.get(f"/tasks/{task_id}") as answer:
        task = await answer.json()

    assert task["exceptions"] == [
        {"attempt": 1, "lease_token": first, "code_version": None, **JAVA},
        {
            "attempt": 2,
            "lease_token": token,
            "code_version": None,
            "type": "Oops",
            "traceback": None,
            "attributes": {},
        },
    ]


async def test_a_worker_that_sends_one_line_is_served_as_before(
    http: aiohttp.ClientSession, url: str, queue: str
) -> None:
    task_id, token = await leased(http, queue)
    failed = {"lease_token": token, "error": "no luck", "retry": False}
    await post(http, f"/tasks/{task_id}/fail", failed)

    async with Client(url) as client:
        with pytest.raises(TaskFailed, match="no luck") as raised:
            await client.handle(task_id).result(timeout=10)

    assert (raised.value.task["exceptions"], raised.value.traceback) == ([], None)


@pytest.mark.parametrize(
    ("exception", "status", "field", "message"),
    [
        ("no luck", 422, "exception", "must be an object"),
        ({"trace": ""}, 422, "exception.trace", "unknown field"),
        ({"type": "x" * 256}, 422, "exception.type", "must have 1 to 255 characters, has 256"),
        ({"attributes": [1]}, 422, "exception.attributes", "must be an object"),
        (
            {"traceback": "x" * EXCEPTION_BYTES_MAX},
            413,
            "exception",
            "exception has 32,782 bytes, the limit is 32,768",
        ),
    ],
)
async def test_a_wrong_exception_is_refused_with_field_and_limit(
    http: aiohttp.ClientSession,
    queue: str,
    exception: object,
    status: int,
    field: str,
    message: str,
) -> None:
    task_id, token = await leased(http, queue)
    failed = {"lease_token": token, "error": "no luck", "exception": exception}

    answer = await post(http, f"/tasks/{task_id}/fail", failed)

    (error,) = answer[1]["errors"]
    assert (answer[0], error["field"]) == (status, field)
    assert message in error["message"]


async def test_the_exception_of_an_earlier_attempt_does_not_explain_the_last_one(
    http: aiohttp.ClientSession, url: str, queue: str
) -> None:
    task_id, token = await leased(http, queue)
    failed = {"lease_token": token, "error": "no luck", "exception": JAVA}
    await post(http, f"/tasks/{task_id}/fail", failed)
    _, token = await lease(http, queue)
    await post(http, f"/tasks/{task_id}/fail", {"lease_token": token, "error": "out of memory"})

    async with Client(url) as client:
        with pytest.raises(TaskFailed, match="out of memory") as raised:
            await client.handle(task_id).result(timeout=10)

    assert (raised.value.exception_type, raised.value.traceback) == (None, None)
