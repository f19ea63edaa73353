"""A connection's later submissions take a shortcut, and are answered like its first one."""

from __future__ import annotations

import asyncio
import json
import re
from contextlib import AsyncExitStack, asynccontextmanager
from urllib.parse import urlsplit

import pytest
from aiohttp import web
from multidict import CIMultiDictProxy

from quorate.gateway.server.repeated_requests import DECIDING
from quorate.protocol.wire.ids import new_id
from tests.gateway.access.conftest import bearer, guarded  # noqa: F401 - It is a fixture.
from tests.gateway.conftest import serve_replica

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.usefixtures("http")]

VARYING = re.compile(rb"[\da-f-]{36}|\d{4}-[\d:T.-]+Z|(Date|Index): .*")


def request(headers=None, *, body=None, line="POST /tasks HTTP/1.1", **fields):
    body = json.dumps({"type": "t", "data": 1, **fields}) if body is None else body
    headers = {"Host": "localhost", **(headers or {}), "Content-Length": len(body)}
    return "\r\n".join([line, *(f"{k}: {v}" for k, v in headers.items()), "", body]).encode()


class Wire:
    def __init__(self, reader, writer):
        self.reader, self.writer = reader, writer

    async def ask(self, sent=b""):
        self.writer.write(sent)
        head = await self.reader.readuntil(b"\r\n\r\n")
        return head + await self.reader.readexactly(int(re.search(rb"Length: (\d+)", head)[1]))

    async def status(self, sent=b""):
        return int((await self.ask(sent)).split()[1])


@asynccontextmanager
async def connected(url, first=None):
    wire = Wire(*await asyncio.open_connection("127.0.0.1", urlsplit(url).port))
    try:
        async with asyncio.timeout(30):
            if first is not None:
                assert await wire.status(first) == 201
            yield wire
    finally:
        wire.writer.close()


async def assert_like_a_first_request(url, first, second):
    async with (
        connected(url) as new,
        connected(url, first) as used,
        connected(url, first) as repeated,
    ):
        await repeated.ask(first)  # The same head is not parsed again.
        expected, *found = [
            VARYING.sub(b"", await each.ask(second)) for each in (new, used, repeated)
        ]
    assert found == [expected] * 2


@pytest.mark.slow
@pytest.mark.parametrize(
    "headers", [{}, {"Prefer": "return=minimal"}, {"Accept": "application/msgpack"}]
)
async def test_tasks_duplicates_and_refusals_get_the_same_bytes(url, http, queue, headers):
    known = {"id": new_id(), "queue": queue}
    await http.post("/tasks", json={"type": "t", "data": 1, **known})
    await http.put(f"/queues/{queue}", json={"max_length": 1})
    for fields in (
        {},
        {"data": "x" * 2_000, "meta": {"a": "b"}},
        {"data": "x" * 100_000},
        known,
        known | {"data": 2},
        {"queue": queue},
        {"priority": "x"},
        *({"body": body} for body in ("", "{", "[]")),
    ):
        await assert_like_a_first_request(url, request(headers), request(headers, **fields))


@pytest.mark.parametrize(
    "second",
    [
        request({"Host": "example.com"}),
        request({"Origin": "http://example.com"}),
        request({"Accept": "text/html"}),
        request({"Content-Type": "text/plain"}),
        request({"Content-Encoding": "gzip"}),
        request({"Expect": "more"}),
        request({"Connection": "close"}),
        request({"Prefer": "return=minimal"}),
        request({"Idempotency-Key": "k" * 300}),
        request({"traceparent": f"00-{'a' * 32}-{'b' * 16}-01", "tracestate": "a=b"}),
        request(line="POST /tasks?a=b HTTP/1.1"),
        request(line="PUT /tasks HTTP/1.1"),
        request(line="POST /tasks HTTP/1.0"),
        request(line="no request"),
    ],
    ids=range(14),
)
async def test_every_header_still_counts(url, second):
    await assert_like_a_first_request(url, request(), second)


@pytest.fixture
def headers_read(monkeypatch):
    """The names of the headers that are read from requests that go through aiohttp's router."""
    names = set()

    def recorded(method):
        def read(headers, name="all of them", *rest, **named):
            names.add(name.lower())
            arguments = () if name == "all of them" else (name, *rest)
            return getattr(CIMultiDictProxy, method)(headers, *arguments, **named)

        return read

    methods = ("__getitem__", "__contains__", "get", "getone", "getall", "__iter__", "items")
    recording = type("Recording", (CIMultiDictProxy,), {each: recorded(each) for each in methods})
    create = web.BaseRequest.__init__

    def create_recording(self, message, *rest, **named):
        create(self, message._replace(headers=recording(message.headers)), *rest, **named)

    monkeypatch.setattr(web.BaseRequest, "__init__", create_recording)
    return names


async def test_no_guard_reads_a_header_that_the_shortcut_ignores(url, guarded, headers_read):  # noqa: F811
    usual = {
        "Origin": "http://localhost",
        "Content-Type": "application/json",
        "Accept": "application/json",
        "Prefer": "return=minimal",
        "traceparent": f"00-{'a' * 32}-{'b' * 16}-01",
    }
    token = bearer(guarded.issue("recorded", ["submit"]))
    read_by_the_shortcut = {
        "content-length",
        "idempotency-key",
        "traceparent",
        "tracestate",
        "baggage",
    }

    for node, headers in [(url, {}), (url, usual), (guarded.url, usual | token)]:
        async with connected(node, request(headers)):
            pass

    assert {"host", "origin", "authorization"} <= headers_read
    assert not headers_read - read_by_the_shortcut - {name.decode() for name in DECIDING}


async def test_pipelined_requests_are_answered_in_order(url):
    async with connected(url, request()) as wire:
        for _ in range(2):
            wire.writer.write(b"".join(request(data=number) for number in range(40)))
            for number in range(40):
                assert b'"data":%d,' % number in await wire.ask()


async def test_a_body_may_come_after_its_headers(url, http):
    async with connected(url, request()) as wire:
        wire.writer.write(request()[:-5])
        await http.get("/livez")

        assert await wire.status(request()[-5:]) == 201


async def test_a_request_may_follow_before_a_repeated_one_is_answered(url):
    async with connected(url, request()) as wire:
        await wire.ask(request())
        for number in range(20):
            wire.writer.write(request(data=number))
            await asyncio.sleep(0)

        for number in range(20):
            assert b'"data":%d,' % number in await wire.ask()


@pytest.mark.parametrize("is_pipelined", [False, True])
@pytest.mark.parametrize(
    "begun",
    [request(body=request().decode()).removesuffix(request()), b"GET /"],
    ids=["body", "path"],
)
async def test_the_rest_of_a_request_is_never_taken_for_a_new_one(url, http, begun, is_pipelined):
    async with connected(url, request()) as wire:
        await wire.ask(request())
        if is_pipelined:
            await wire.ask(request() + begun)
        else:
            wire.writer.write(begun)
        await http.get("/livez")

        assert await wire.status(request()) == 400


async def test_each_task_of_a_group_is_shown_as_it_is_read(url, http, queue):
    await http.post("/workers", json={"name": "idle", "queues": [queue]}, raise_for_status=True)
    traced = {"traceparent": f"00-{'a' * 32}-{'b' * 16}-01", "tracestate": "a=b"}
    sent = [
        request(headers, queue=queue, **fields)
        for headers in (traced, {})
        for fields in (
            {"meta": {"a": "b"}, "key": "k"},
            {},
            {"data": "x" * 2_000},
            {"priority": 1},
            {"delay": 500},
            {"run_at": "2020-01-01T00:00:00Z"},
        )
    ]
    async with AsyncExitStack() as stack:
        wires = [await stack.enter_async_context(connected(url, request())) for _ in sent]
        answers = await asyncio.gather(*map(Wire.ask, wires, sent))

    for answer in answers:
        shown = json.loads(answer.partition(b"\r\n\r\n")[2])
        async with http.get(f"/tasks/{shown['task_id']}") as response:
            assert shown == await response.json() | {"success": True, "task_id": shown["id"]}


async def test_requests_that_arrive_together_become_one_command(url, http):
    async with connected(url, request()) as one, connected(url, request()) as other:
        one.writer.write(request())
        index = int(re.search(rb"Index: (\d+)", await other.ask(request()))[1])

    async with http.get("/cluster/log", params={"from": index, "limit": 1}) as response:
        (entry,) = (await response.json())["entries"]
    assert [len(each["tasks"]) for each in entry["commands"] if each["op"] == "submit"] == [2]


async def test_each_request_has_the_present_rights_of_its_own_token(guarded):  # noqa: F811
    mail, bills = (bearer(guarded.issue(name, ["submit"], [name])) for name in ("mail", "bills"))
    allowed = request(mail, queue="mail")
    async with (
        connected(guarded.url, allowed) as one,
        connected(guarded.url, allowed) as two,
        connected(guarded.url, request(bills, queue="bills")) as three,
    ):
        three.writer.write(request(bills, queue="bills"))
        two.writer.write(request(mail, queue="bills"))
        assert b'"submitted_by":"mail"' in await one.ask(allowed)
        assert await two.status() == 403
        assert b'"submitted_by":"bills"' in await three.ask()

        assert await one.status(request(queue="mail")) == 401
        guarded.revoke("mail")
        assert await one.status(allowed) == 401


async def test_a_stopping_node_answers_and_closes(replica):
    runner = await serve_replica(replica)
    async with connected(f"//:{runner.addresses[0][1]}", request()) as wire:
        answer, _ = await asyncio.gather(wire.ask(request()), runner.cleanup())

        assert b"Connection: close" in answer
        assert await wire.reader.read() == b""
