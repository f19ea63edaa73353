"""The event reader skips nodes that accept connections but send nothing."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing
from typing import Any

import pytest
import pytest_asyncio

from quorate.base.errors import NoQuorum
from quorate.client import events
from quorate.client.events import EventSource

pytestmark = pytest.mark.asyncio(loop_scope="module")

HEAD = b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n: alive\n\n"
WAIT_SECONDS = 10.0


class Frozen:
    """A frozen node: its kernel still accepts connections."""

    def __init__(self, said: bytes) -> None:
        self.said = said
        self.asked = 0
        self.server: asyncio.Server

    @property
    def url(self) -> str:
        """The URL of the frozen node."""
        return f"http://127.0.0.1:{self.server.sockets[0].getsockname()[1]}"

    async def take(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Send the prepared bytes once, and nothing more until the client disconnects."""
        self.asked += 1
        await reader.readuntil(b"\r\n\r\n")
        if self.asked == 1:
            writer.write(self.said)
        await reader.read()
        writer.close()


@pytest_asyncio.fixture(loop_scope="module", params=[b"", HEAD], ids=["silent", "heard"])
async def frozen(request: pytest.FixtureRequest) -> AsyncIterator[Frozen]:
    """Two frozen nodes: one never responds, the other stops in the middle of the events."""
    node = Frozen(request.param)
    async with await asyncio.start_server(node.take, "127.0.0.1", 0) as node.server:
        yield node


@pytest.fixture(autouse=True)
def hurry(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the timeouts for silent nodes, but keep them above the client's retry deadline."""
    monkeypatch.setattr(events, "SILENCE_SECONDS", 0.3)
    monkeypatch.setattr(events, "RESPONSE_SECONDS", 0.3)


async def first_of(source: EventSource) -> dict[str, Any]:
    """The first event that the source yields."""
    async with asyncio.timeout(WAIT_SECONDS):
        async for event in source:
            return event
    raise AssertionError("it ended")


async def test_after_a_silence_that_outlasts_all_patience_another_node_is_asked(
    url: str, frozen: Frozen
) -> None:
    source = EventSource([frozen.url, url], from_oldest=True, patience_seconds=0.1)

    assert (await first_of(source))["position"]
    assert frozen.asked == 1


async def test_patience_begins_when_the_silence_is_noticed(frozen: Frozen) -> None:
    source = EventSource([frozen.url], patience_seconds=0.1)

    with pytest.raises(NoQuorum):
        await first_of(source)

    assert frozen.asked == (2 if frozen.said else 1)


async def test_a_stream_that_outlasts_the_patience_renews_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    responses = [HEAD + b"data: 1\n\n", b"HTTP/1.1 503 Busy\r\n\r\n", HEAD + b"data: 2\n\n"]

    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(responses.pop(0))
        writer.close()

    monkeypatch.setattr(events, "SILENCE_SECONDS", WAIT_SECONDS)
    monkeypatch.setattr(events, "RESPONSE_SECONDS", WAIT_SECONDS)
    monkeypatch.setattr(events, "PAUSE_SECONDS", 0)
    async with await asyncio.start_server(respond, "127.0.0.1", 0) as server:
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        source = EventSource([url], patience_seconds=0)
        async with aclosing(aiter(source)) as stream:
            assert await anext(stream) == 1
            source._patience_seconds = 60  # The first period is over, and only a new one is long.

            assert await anext(stream) == 2


async def test_without_patience_each_is_asked_once(url: str, free_port: int) -> None:
    urls = [f"http://127.0.0.1:{free_port}", url]

    event = await first_of(EventSource(urls, from_oldest=True, patience_seconds=0))

    assert event["position"]
