"""Topics over HTTP, through both clients, and on the command line."""

import asyncio
from functools import partial

import pytest

from quorate import BlockingClient, Client, MessagesMissed
from quorate.client import failover
from quorate.cluster.topics.buffer import BUFFER_BYTES_MAX, GAP, Message
from quorate.gateway import websocket_calls
from quorate.protocol.wire.encoding import pack
from tests.gateway.conftest import serve_replica
from tests.waiting import wait_until

pytestmark = pytest.mark.asyncio(loop_scope="module")

EVENTS = {"Accept": "text/event-stream"}


def flood(replica, topic):
    for _ in range(2 * BUFFER_BYTES_MAX // 100_000):
        replica.topics.publish(Message(topic, pack(bytes(100_000))))


async def test_a_subscriber_gets_the_later_messages_of_its_prefix(url):
    async with Client(url) as client:
        await client.publish("a.early")
        messages = await client.subscribe("a.")
        for topic in ("a.one", "b.other", "a.two"):
            await client.publish(topic, b"\xff")

        assert [await anext(messages) for _ in "12"] == [("a.one", b"\xff"), ("a.two", b"\xff")]


async def test_a_slow_subscriber_is_told_and_uses_no_memory(url, replica):
    gaps = []
    with BlockingClient(url) as client:
        messages = await asyncio.to_thread(client.subscribe, on_gap=lambda: gaps.append("gap"))
        flood(replica, "flood")

        assert (await asyncio.to_thread(next, messages)).topic == "flood"
        await asyncio.to_thread(client.close)
    assert gaps == ["gap"]
    assert replica.topics.size <= BUFFER_BYTES_MAX


@pytest.mark.parametrize("is_blocking", [False, True])
async def test_an_async_on_gap_ends_before_the_next_message(url, replica, is_blocking):
    reloaded = []

    async def reload():
        await asyncio.sleep(0)
        reloaded.append(True)

    with BlockingClient(url) as blocking:
        async with Client(url) as client:
            if is_blocking:
                messages = await asyncio.to_thread(blocking.subscribe, on_gap=reload)
                reading = asyncio.to_thread(next, messages)
            else:
                reading = anext(await client.subscribe(on_gap=reload))
            replica.topics.buffer.add(GAP)
            await client.publish("after")

            assert ((await reading).topic, reloaded) == ("after", [True])
        await asyncio.to_thread(blocking.close)


@pytest.mark.parametrize("is_blocking", [False, True])
async def test_a_gap_raises_without_on_gap_and_the_reader_may_go_on(url, replica, is_blocking):
    with BlockingClient(url) as blocking:
        async with Client(url) as client:
            if is_blocking:
                messages = await asyncio.to_thread(blocking.subscribe)
                read = partial(asyncio.to_thread, next, messages)
            else:
                read = partial(anext, await client.subscribe())
            replica.topics.buffer.add(GAP)
            await client.publish("after")

            with pytest.raises(MessagesMissed, match="Pass `on_gap`"):
                await read()
            assert await read() == ("after", None)
        await asyncio.to_thread(blocking.close)


async def test_an_on_gap_outlasts_the_timeout_of_its_reader(url, replica):
    calls, has_begun, may_end = [], asyncio.Event(), asyncio.Event()

    async def reload():
        has_begun.set()
        calls.append("begun")
        await may_end.wait()
        calls.append("ended")

    async with Client(url) as client:
        messages = await client.subscribe(on_gap=reload)
        replica.topics.buffer.add(GAP)
        await client.publish("after")
        reading = asyncio.ensure_future(anext(messages))
        await has_begun.wait()
        reading.cancel()
        await asyncio.wait([reading])
        may_end.set()

        assert (await anext(messages)).topic == "after"
        assert calls == ["begun", "ended"]


async def test_an_on_gap_that_was_cancelled_runs_again(url, replica):
    calls = []

    async def reload():
        calls.append("begun")
        if len(calls) == 1:
            asyncio.current_task().cancel()
        await asyncio.sleep(0)
        calls.append("ended")

    async with Client(url) as client:
        messages = await client.subscribe(on_gap=reload)
        replica.topics.buffer.add(GAP)
        await client.publish("after")
        await asyncio.wait([asyncio.ensure_future(anext(messages))])

        assert calls == ["begun"]
        assert (await anext(messages)).topic == "after"
        assert calls == ["begun", "begun", "ended"]


@pytest.mark.parametrize(
    ("count", "on_one_connection"),
    [(8, 3), pytest.param(1_100, None, marks=pytest.mark.long)],
)
async def test_idle_subscriptions_do_not_wait_for_each_other(
    url, replica, monkeypatch, count, on_one_connection
):
    if on_one_connection:
        monkeypatch.setattr(failover, "WAITING_MAX", on_one_connection)
        monkeypatch.setattr(websocket_calls, "CALLS_MAX", on_one_connection + 1)
    async with Client(url) as client:
        idle = [await client.subscribe(f"browser.{number}.") for number in range(count)]
        reading = [asyncio.ensure_future(anext(each)) for each in idle]
        await wait_until(lambda: replica.topics.buffer.waiting == count, timeout_seconds=10)
        await client.publish(f"browser.{count - 1}.news")

        assert await reading[-1] == (f"browser.{count - 1}.news", None)
        for each in reading:
            each.cancel()
        await asyncio.wait(reading)


async def test_a_stream_is_not_affected_by_a_flood_of_other_topics(http, replica):
    async with http.get("/topics?prefix=calm", headers=EVENTS) as stream:
        await stream.content.readuntil(b"id: ")
        flood(replica, "flood")
        await http.post("/topics/calm", json={"data": "é"})

        seen = await stream.content.readuntil('data: {"topic":"calm","data":"é"}\n\n'.encode())
    assert b"gap" not in seen


async def test_a_stream_resumes_after_its_last_id(http):
    cursor = (await (await http.get("/topics")).json())["next"]
    await http.post("/topics/missed", json={"data": 1})

    async with http.get("/topics", headers=EVENTS | {"Last-Event-ID": cursor}) as stream:
        assert b"gap" not in await stream.content.readuntil(b'"missed"')


async def test_a_subscriber_moves_on_with_a_gap_when_its_node_stops(url, replica):
    runner, moved = await serve_replica(replica), asyncio.Event()
    async with Client([f"http://127.0.0.1:{runner.addresses[0][1]}", url]) as client:
        reading = asyncio.ensure_future(anext(await client.subscribe(on_gap=moved.set)))
        await runner.cleanup()
        await moved.wait()
        await client.publish("after")

        assert await reading == ("after", None)


@pytest.mark.parametrize(
    ("path", "size", "status", "detail"),
    [("a@b", 1, 422, "name"), ("a", 1 << 20, 413, "1,048,576")],
)
@pytest.mark.filterwarnings("ignore:Sending a large body")
async def test_a_wrong_message_is_refused(http, path, size, status, detail):
    async with http.post(f"/topics/{path}", json={"data": "x" * size}) as answer:
        assert answer.status == status
        assert detail in (await answer.json())["detail"]


@pytest.mark.slow
async def test_the_commands_publish_and_subscribe(small_cluster, command_line):
    url = ("--url", small_cluster[0])
    with command_line.running("subscribe", "news", "--limit", "1", *url) as subscriber:
        assert "waiting" in subscriber.stdout.readline()
        command_line.run("publish", "news.today", '"fine"', *url)

        assert subscriber.stdout.read() == 'news.today "fine"\n'
