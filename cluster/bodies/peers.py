"""Fetches bodies from other nodes, and answers their requests."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import Any, NamedTuple

from quorate.base.errors import WireError
from quorate.base.values.payloads import REFERENCE, Stored, pack_reference
from quorate.cluster.bodies import pack
from quorate.cluster.bodies.pack import References
from quorate.cluster.raft.driver import Driver
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.transport.wire import Channel

# Heartbeats share the connection, so little is requested at a time.
REQUEST_BYTES = 512 * 1024
REQUESTS_MAX = 4
# Version 4 of the rules can make blocks of the archive that take seconds to send.
LARGE_BYTES = 4 * 1024 * 1024  # The time limit is extended for a body above this size.
BYTES_PER_SECOND_MIN = 4 * 1024 * 1024  # The extension assumes a link of this speed.

RunInBackground = Callable[[Coroutine[Any, Any, None]], asyncio.Task[None]]


class Fetched(NamedTuple):
    """The bodies that peers have sent, and the peers that were needed but have not answered."""

    bodies: dict[Stored, bytes]
    silent: list[str]


class Peers:
    """The requests for bodies between this node and the others."""

    def __init__(
        self,
        driver: Driver,
        machine: StateMachine,
        *,
        read: Callable[[Sequence[Stored]], Awaitable[dict[Stored, bytes]]],
        run: RunInBackground,
    ) -> None:
        self._driver = driver
        self._machine = machine
        self._read = read  # Reads from this node only.
        self._run = run
        self.fetched_bytes = 0  # Since this node started.
        self._request_id = 0
        # The response to each request, by peer and request id. It is None after a disconnection.
        self._pending: dict[tuple[str, int], asyncio.Future[Sequence[Any] | None]] = {}

    async def fetch(
        self, bodies: Sequence[Stored], *, timeout_seconds: float, first: str | None = None
    ) -> Fetched:
        """Ask *first*, the leader, and then the other members, for what is still missing.

        The time limit applies to each round of requests.
        """
        engine, fetched = self._driver.engine, Fetched({}, [])
        member_ids = (member.id for member in engine.configuration.members)
        for peer in dict.fromkeys([first, engine.leader, *member_ids]):
            if peer is None or peer == engine.node_id:
                continue
            wanted = [stored for stored in bodies if stored not in fetched.bodies]
            for batch in pack.batches(wanted, REQUESTS_MAX * REQUEST_BYTES):
                if not await self._ask(peer, batch, fetched.bodies, timeout_seconds):
                    fetched.silent.append(peer)
                    break
        return fetched

    def message(self, peer: str, content: Any) -> None:
        """Process a request or a response.

        Raises:
            WireError: it is invalid.
        """
        match content:
            case ["fetch", int(number), bytes(raw)] if not len(raw) % REFERENCE.size:
                bodies = next(pack.batches(References(raw), REQUEST_BYTES), [])
                self._run(self._respond(peer, number, bodies))
            case ["fetched", int(number), [*contents]]:
                if response := self._pending.pop((peer, number), None):
                    response.set_result(contents)
            case _:
                raise WireError(f"invalid message about bodies: {content!r:.80}")

    def peer_disconnected(self, peer: str) -> None:
        """Stop waiting for the responses of *peer*."""
        for key in [key for key in self._pending if key[0] == peer]:
            self._pending.pop(key).set_result(None)

    async def _ask(
        self, peer: str, bodies: list[Stored], found: dict[Stored, bytes], timeout_seconds: float
    ) -> bool:
        """Add what *peer* sends to *found*. Return whether it has answered all requests."""
        if peer not in self._driver.mesh.connections:
            return False
        batches = list(pack.batches(bodies, REQUEST_BYTES))
        keys = [self._request(peer, batch) for batch in batches]
        responses = [self._pending[key] for key in keys]
        large = pack.size_of(stored for stored in bodies if stored.size > LARGE_BYTES)
        try:
            await asyncio.wait(responses, timeout=timeout_seconds + large / BYTES_PER_SECOND_MIN)
        finally:
            for key in keys:
                self._pending.pop(key, None)
        received: list[tuple[Stored, Any]] = []  # The content is None if the peer lacks the body.
        for batch, response in zip(batches, responses, strict=True):
            contents = response.result() if response.done() else None
            if contents and len(contents) == len(batch):
                received += zip(batch, contents, strict=True)
        for stored, content in received:
            if isinstance(content, bytes) and pack.is_intact(stored, content):
                found[stored] = content
                self.fetched_bytes += len(content)
        return len(received) == len(bodies)

    def _request(self, peer: str, bodies: list[Stored]) -> tuple[str, int]:
        self._request_id += 1
        self._pending[peer, self._request_id] = asyncio.get_running_loop().create_future()
        request = ["fetch", self._request_id, b"".join(map(pack_reference, bodies))]
        self._driver.tell(peer, request, channel=Channel.SNAPSHOT)
        return peer, self._request_id

    async def _respond(self, peer: str, number: int, bodies: list[Stored]) -> None:
        requester = self._driver.mesh.connections.get(peer)
        if any(stored.number > self._machine.newest_body for stored in bodies):
            bodies = []  # They may be in this node's log. An empty reply counts as silence.
        found = await self._read(bodies)
        # A restarted peer reuses request numbers, so respond only on the same connection.
        if self._driver.mesh.connections.get(peer) is requester:
            response = ["fetched", number, [found.get(stored) for stored in bodies]]
            self._driver.tell(peer, response, channel=Channel.SNAPSHOT)
