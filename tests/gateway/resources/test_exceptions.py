"""The exceptions that workers in any language report, over HTTP and `/connect`."""

from __future__ import annotations

import io
import json
import re
from typing import Any

import aiohttp
import msgpack
import pytest

from quorate import Client
from quorate.client.errors import TaskFailed
from quorate.gateway.resources.diagnostics import EXCEPTION_BYTES_MAX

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


async def reported(http, queue, fields: bytes):
    """The task after a failure with these *fields*, which are written as JSON."""
    task_id, token = await leased(http, queue)
    body = io.BytesIO(b'{"lease_token": %d, "retry": false, %s}' % (token, fields))
    headers = {"Content-Type": "application/json"}
    async with http.post(f"/tasks/{task_id}/fail", data=body, headers=headers) as response:
        assert response.status == 200, await response.text()
    async with http.get(f"/tasks/{task_id}") as response:
        return await response.json()


@pytest.mark.parametrize(
    ("exception", "stored"),
    [
        (b'"no luck"', (None, "no luck", {})),
        (b'["a.rb:1", "b.rb:2"]', (None, "a.rb:1\nb.rb:2", {})),
        (b'{"type": "", "traceback": [{"line": 1}, "main"]}', (None, '{"line":1}\nmain', {})),
        (b'{"type": 7, "traceback": null, "attributes": []}', ("7", None, {})),
        (
            b'{"stack": "at a", "attributes": {"code": 5}}',
            (None, None, {"stack": "at a", "code": 5}),
        ),
        (b'{"attributes": [1]}', (None, None, {"attributes": [1]})),
        (b'{"attributes": {"id": 1%s}}' % (b"0" * 30), (None, None, {"id": f"1{'0' * 30}"})),
        (b'{"attributes": {"a": NaN, "b": 1e999}}', (None, None, {"a": "NaN", "b": "1e999"})),
        (
            b'{"traceback": "cut \\ud83d, Latin \xe9,\nraw"}',
            (None, "cut ?, Latin \ufffd,\nraw", {}),
        ),
        (b"[" * 70 + b"]" * 70, (None, "[" * 70 + "]" * 70, {})),
    ],
)
async def test_an_exception_of_any_shape_is_stored(http, queue, exception, stored):
    task = await reported(http, queue, b'"error": "no luck", "exception": ' + exception)

    (found,) = task["exceptions"]
    assert (found["type"], found["traceback"], found["attributes"]) == stored


@pytest.mark.parametrize(
    ("error", "stored"),
    [
        (b"null", "the worker has reported no error message"),
        (b'{"code": 5}', '{"code":5}'),
        (b'["first", "second"]', "first\nsecond"),
        (b'"cut \\ud83d"', "cut ?"),
    ],
)
async def test_an_error_of_any_shape_is_stored_as_text(http, queue, error, stored):
    task = await reported(http, queue, b'"exception": null, "error": ' + error)

    assert (task["status"], task["error"], task["exceptions"]) == ("failed", stored, [])


@pytest.mark.slow
async def test_large_diagnostics_keep_their_beginning_and_their_end(http, queue):
    text = f"first {'é' * 300_000} last"
    attributes = {"body": text, **{f"name-{number}": number for number in range(200)}}
    exception = {"type": text, "traceback": text, "attributes": attributes}
    error = f"first {'x' * 1_100_000} last"

    tasks = [
        await reported(http, queue, json.dumps(fields, ensure_ascii=False)[1:-1].encode())
        for fields in ({"error": error}, {"error": "no luck", "exception": exception})
    ]

    (found,) = tasks[1]["exceptions"]
    for stored in (tasks[0]["error"], found["type"], found["traceback"]):
        assert re.fullmatch(r"first \w+\n… [\d,]+ bytes omitted …\n\w+ last", stored)
    assert len(tasks[0]["error"].encode()) <= 1 << 20
    stored = {name: found[name] for name in exception}
    assert EXCEPTION_BYTES_MAX - 200 < len(msgpack.packb(stored)) <= EXCEPTION_BYTES_MAX
    assert found["attributes"]["name-199"] == 199
    assert found["attributes"]["…"] == "1 of 201 attributes omitted"


async def test_a_refused_report_costs_no_attempt_and_can_be_corrected(http, queue):
    task_id, token = await leased(http, queue)
    path = f"/tasks/{task_id}/complete"

    refused, _ = await post(http, path, {"lease_token": token, "result": 1 << 64})
    accepted, _ = await post(http, path, {"lease_token": token, "result": str(1 << 64)})

    assert (refused, accepted) == (400, 200)


async def test_a_report_that_is_no_json_is_refused_with_its_place(http, queue):
    task_id, _ = await leased(http, queue)

    headers = {"Content-Type": "application/json"}
    async with http.post(f"/tasks/{task_id}/fail", data=b'{"error": ', headers=headers) as response:
        problem = await response.json()

    assert problem["detail"] == "not JSON: Expecting value at line 1 column 11"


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
