"""Reads the event stream `/events`, and resumes it on another node when a node fails.

There are no gaps and no duplicates as long as the nodes keep the events that were not read yet.
"""

from __future__ import annotations

import asyncio
import itertools
import json
from collections.abc import AsyncGenerator, AsyncIterator, Iterator, Mapping, Sequence
from typing import NamedTuple

import aiohttp

from quorate.base.errors import NoQuorum
from quorate.client.credentials import Credentials
from quorate.client.errors import refusal, refusal_in
from quorate.client.known_cluster import OtherCluster, known_cluster
from quorate.client.rotation import Rotation
from quorate.client.send_once import SentOnce, why_not
from quorate.client.urls import without_password
from quorate.protocol import types
from quorate.protocol.wire.headers import CLUSTER_ID

# Nodes send keep-alive messages every 15 seconds. If one is 5 seconds late, the stream moves to
# another node, which loses nothing.
SILENCE_SECONDS = 20.0
CONNECT_SECONDS = 3.0
# Time limit for the response headers. A frozen node accepts connections, but sends no headers.
RESPONSE_SECONDS = 5.0
PATIENCE_SECONDS = 30.0  # How long to retry after a stream has ended or timed out.
PAUSE_SECONDS = 0.2  # Pause after all nodes have been tried.
LAST_SEEN = "Last-Event-ID"
LOST = "lost"  # A node sends this event to a reader that was too slow and has missed events.


class Block(NamedTuple):
    """The fields between two empty lines of a stream."""

    id: str | None
    event: str
    data: str


class Blocks:
    """Splits an event stream into blocks (HTML standard, §9.2.6). Does no I/O."""

    def __init__(self) -> None:
        self._rest = b""

    def feed(self, content: bytes) -> Iterator[Block]:
        """Add *content* and yield the blocks that are now complete."""
        *complete, self._rest = (self._rest + content).replace(b"\r\n", b"\n").split(b"\n\n")
        yield from (_block(lines.decode("utf-8", "replace").split("\n")) for lines in complete)


class EventSource:
    """An endless async iterable of events, which are plain dicts.

    *filters* are those of `GET /events`. *after* is the position of the last event that was read.
    Without *after*, the stream starts with new events or, with *from_oldest*, with the oldest event
    that is kept.
    """

    def __init__(
        self,
        urls: Sequence[str],
        *,
        after: str | None = None,
        from_oldest: bool = False,
        patience_seconds: float = PATIENCE_SECONDS,
        credentials: Credentials | None = None,
        **filters: str,
    ) -> None:
        self._credentials = credentials or Credentials.given()
        self._nodes = Rotation(urls)
        self._cluster = known_cluster(urls)
        self._query: Mapping[str, str] = filters | ({"from": "start"} if from_oldest else {})
        self._patience_seconds = patience_seconds
        self.position = after  # The position of the last event that was read.

    async def __aiter__(self) -> AsyncGenerator[types.Event, None]:
        """Yield every event in order.

        Raises:
            EventsGone: events that were not read yet are no longer kept. To read the remaining
                events, resume after the exception's `oldest` position.
            RequestRefused: the filters or the position are invalid.
            NoQuorum: every node was tried, and none sent events for `patience_seconds`.
        """
        loop = asyncio.get_running_loop()
        until = loop.time() + self._patience_seconds
        timeout = aiohttp.ClientTimeout(
            total=None, sock_connect=CONNECT_SECONDS, sock_read=SILENCE_SECONDS
        )
        async with aiohttp.ClientSession(timeout=timeout, response_class=SentOnce) as session:
            failures = 0  # Consecutive attempts in which the node sent nothing.
            for tries in itertools.count(1):
                url = self._nodes.first
                self._nodes.avoid(url)  # However this attempt ends, the next one uses another node.
                reason = "the stream ended"
                failures += 1
                try:
                    async for event in self._read(session, url):
                        failures = 0
                        if event is not None:
                            yield event
                except aiohttp.ConnectionTimeoutError as error:
                    reason = why_not(error, seconds=CONNECT_SECONDS)
                except aiohttp.SocketTimeoutError as error:
                    reason = why_not(error, seconds=SILENCE_SECONDS)
                except (aiohttp.ClientError, TimeoutError, OtherCluster) as error:
                    reason = why_not(error, seconds=RESPONSE_SECONDS)
                if failures == 0:
                    # The node did send something, so restart the retry period. Count from now,
                    # because the node may have been silent for long before this attempt ended.
                    until = loop.time() + self._patience_seconds
                elif failures >= len(self._nodes) and loop.time() >= until:
                    node = without_password(url)
                    raise NoQuorum(f"no node sends events; last error from {node}: {reason}")
                if tries % len(self._nodes) == 0:
                    await asyncio.sleep(PAUSE_SECONDS)

    async def _read(
        self, session: aiohttp.ClientSession, url: str
    ) -> AsyncIterator[types.Event | None]:
        """Yield one node's events until the stream ends, and None for each keep-alive message."""
        seen = {} if self.position is None else {LAST_SEEN: self.position}
        headers = seen | self._credentials.headers(url)
        async with asyncio.timeout(RESPONSE_SECONDS):
            response = await session.get(
                f"{url}/events", params=self._query, headers=headers, ssl=self._credentials.tls
            )
        async with response:
            cluster_id = response.headers.get(CLUSTER_ID, "")
            self._cluster.meet(url, cluster_id)
            if response.status >= 500 or response.status == 429:
                response.raise_for_status()
            if response.status >= 400:
                # The message names the header, but the caller knows it as the argument `after`.
                content = (await response.read()).replace(LAST_SEEN.encode(), b"after")
                raise refusal_in(response.status, content)
            blocks = Blocks()
            async for content in response.content.iter_any():
                self._cluster.meet(url, cluster_id)  # The process may have left it meanwhile.
                for block in blocks.feed(content):
                    yield self._event(block)

    def _event(self, block: Block) -> types.Event | None:
        if block.event == LOST:
            raise refusal(410, json.loads(block.data))
        self.position = block.id or self.position
        return json.loads(block.data) if block.data else None


def _block(lines: Sequence[str]) -> Block:
    id_: str | None = None
    event = ""
    data: list[str] = []
    for line in lines:
        name, _, value = line.partition(":")
        value = value.removeprefix(" ")
        if name == "id":
            id_ = value
        elif name == "event":
            event = value
        elif name == "data":
            data.append(value)
    return Block(id_, event, "\n".join(data))
