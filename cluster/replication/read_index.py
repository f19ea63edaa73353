"""Linearizable reads without a log entry: ReadIndex (Ongaro's dissertation, §6.4).

To confirm that it still leads, the leader notes its commit index and starts a round of heartbeats.
Once a majority has answered, reads that started before the round may use that index. One round
serves all waiting reads. A follower sends the leader a single request for all its waiting reads.
Reads are safe to retry, so after any failure the index is requested again.

`AppliedWaiters` then waits until this node has applied the index.
"""

from __future__ import annotations

import asyncio
import heapq
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from quorate.base.errors import NoQuorum, NotCaughtUp, OutOfService, Overloaded, WireError
from quorate.cluster.raft.driver import Driver

WAITING_MAX = 20_000


class AppliedWaiters:
    """Callers that wait until this node has applied an index.

    *after_tick* calls a function once, after the Raft driver's next tick.
    """

    def __init__(
        self, applied_index: Callable[[], int], after_tick: Callable[[Callable[[], None]], None]
    ) -> None:
        self._applied_index = applied_index
        self._after_tick = after_tick
        self._loop = asyncio.get_running_loop()
        # A heap of (log index, sequence number, future). The lowest index comes first.
        self._waiting: list[tuple[int, int, asyncio.Future[None]]] = []
        self._cancelled = 0  # How many entries of `_waiting` were cancelled.
        self._waits = 0  # A sequence number that keeps waiters for the same index in order.

    async def wait(self, index: int, deadline: float) -> None:
        """Wait until this node has applied *index*. *deadline* is in event-loop time.

        Raises:
            NotCaughtUp: the deadline passed.
            Overloaded: too many callers are waiting.
        """
        if index <= self._applied_index():
            return
        if len(self._waiting) - self._cancelled >= WAITING_MAX:
            raise Overloaded(f"{WAITING_MAX} reads already wait on this node; try again later")
        future: asyncio.Future[None] = self._loop.create_future()
        self._waits += 1
        heapq.heappush(self._waiting, (index, self._waits, future))
        self._after_tick(self._wake)
        try:
            async with asyncio.timeout_at(deadline):
                await future
        except TimeoutError:
            raise NotCaughtUp(
                f"this node has applied the log up to {self._applied_index()}, not up to {index}"
            ) from None
        finally:
            if future.cancelled():
                self._note_cancelled()

    def fail_all(self, reason: str) -> None:
        """Raise `OutOfService` in all callers that are waiting."""
        waiting, self._waiting = self._waiting, []
        self._cancelled = 0
        for _, _, future in waiting:
            if not future.done():
                future.set_exception(OutOfService(reason))

    def _wake(self) -> None:
        """Wake the callers that wait for an index that this node has now applied."""
        applied = self._applied_index()
        while self._waiting and self._waiting[0][0] <= applied:
            _, _, future = heapq.heappop(self._waiting)
            if future.cancelled():
                self._cancelled -= 1
            else:
                future.set_result(None)
        if self._waiting:
            self._after_tick(self._wake)

    def _note_cancelled(self) -> None:
        """Count a cancelled waiter. Once most waiters are cancelled, remove the cancelled ones."""
        self._cancelled += 1
        if self._cancelled * 2 > len(self._waiting):
            remaining = [entry for entry in self._waiting if not entry[2].cancelled()]
            self._cancelled -= len(self._waiting) - len(remaining)
            heapq.heapify(remaining)
            self._waiting = remaining


# The limit for unanswered requests from all peers together. One request covers all reads that are
# waiting on one peer.
PEER_REQUESTS_MAX = 20_000


class _Peer(NamedTuple):
    """A request from another node."""

    name: str
    request: int


_Reader = asyncio.Future[int] | _Peer


class _Round(NamedTuple):
    number: int
    at_index: int
    readers: list[_Reader]


class ReadIndex:
    """Finds the log index that a leader or follower must apply before it answers a read."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._loop = asyncio.get_running_loop()
        self._waiting: dict[_Reader, None] = {}
        self._round: _Round | None = None
        # Readers that wait for the leader's reply, by request number.
        self._asked: dict[int, list[_Reader]] = {}
        self._requests = 0
        self._is_advance_scheduled = False

    async def index(self, deadline: float) -> int:
        """Return the index that must be applied before a read that starts now is answered.

        *deadline* is a time of the event loop.

        Raises:
            NoQuorum: no leader confirmed the read in time.
        """
        future: asyncio.Future[int] = self._loop.create_future()
        self._add(future)
        try:
            async with asyncio.timeout_at(deadline):
                return await future
        except TimeoutError:
            raise NoQuorum("no leader with a majority was reached in time") from None
        finally:
            self._waiting.pop(future, None)

    def message(self, peer: str, content: list[Any]) -> None:
        """Process a request or a reply from *peer*.

        Raises:
            WireError: the message is invalid.
            Overloaded: too many requests of all peers together are waiting.
        """
        match content:
            case ["read", int(request)]:
                if sum(type(reader) is _Peer for reader in self._waiting) >= PEER_REQUESTS_MAX:
                    raise Overloaded(
                        f"{PEER_REQUESTS_MAX} read requests of other nodes are still unanswered"
                    )
                self._add(_Peer(peer, request))
            case ["read_at", int(request), int(index)]:
                self._deliver(self._asked.pop(request, ()), index)
            case _:
                raise WireError(f"invalid read request: {content!r:.80}")

    def leader_changed(self) -> None:
        """Retry pending reads after the leader, its term or the connection to it changed."""
        asked = list(self._asked.values())
        self._asked.clear()
        if self._round is not None:
            asked.append(self._round.readers)
            self._round = None
        for readers in asked:
            self._waiting |= {reader: None for reader in readers if not _is_done(reader)}
        self._driver.after_tick(self.advance)

    def peer_disconnected(self, peer: str) -> None:
        """Drop the requests of *peer*: it repeats them over its next connection."""
        self._waiting = {reader: None for reader in self._waiting if not _is_from(peer, reader)}
        in_flight = list(self._asked.values())
        if self._round is not None:
            in_flight.append(self._round.readers)
        for readers in in_flight:
            # A restarted process numbers its requests from 1 again, so it could mistake the reply
            # to an old request for the reply to a new one.
            readers[:] = [reader for reader in readers if not _is_from(peer, reader)]

    def advance(self) -> None:
        """Finish the heartbeat round if a majority has answered, then handle waiting reads.

        If reads are waiting, a leader starts a new round for them, and a follower asks the leader
        for the read index.
        """
        self._end_round()
        if self._waiting:
            self._confirm_waiting()
        if self._waiting or self._round is not None:
            self._driver.after_tick(self.advance)

    def _confirm_waiting(self) -> None:
        engine = self._driver.engine
        if engine.is_serving:
            if self._round is None:
                readers = self._take_waiting()
                self._round = _Round(engine.begin_round(), engine.certain_index, readers)
                self._end_round()  # If this node is the only member, the round needs no replies.
        elif engine.leader not in (None, engine.node_id):
            self._ask(str(engine.leader))

    def _add(self, reader: _Reader) -> None:
        self._waiting[reader] = None
        if not self._is_advance_scheduled:
            self._is_advance_scheduled = True
            # Defer the call, so that all reads in this loop iteration share one heartbeat round.
            self._loop.call_soon(self._advance_unless_stopped)

    def _advance_unless_stopped(self) -> None:
        self._is_advance_scheduled = False
        if not self._driver.is_stopped:
            self.advance()

    def _end_round(self) -> None:
        if self._round is not None and self._driver.engine.has_confirmed(self._round.number):
            confirmed, self._round = self._round, None
            self._deliver(confirmed.readers, confirmed.at_index)

    def _deliver(self, readers: Iterable[_Reader], index: int) -> None:
        for reader in readers:
            if isinstance(reader, _Peer):
                self._driver.tell(reader.name, ["read_at", reader.request, index], is_urgent=True)
            elif not reader.done():
                reader.set_result(index)

    def _take_waiting(self) -> list[_Reader]:
        taken = list(self._waiting)
        self._waiting.clear()
        return taken

    def _ask(self, leader: str) -> None:
        self._requests += 1
        if self._driver.tell(leader, ["read", self._requests], is_urgent=True):
            self._asked[self._requests] = self._take_waiting()


def _is_from(peer: str, reader: _Reader) -> bool:
    return isinstance(reader, _Peer) and reader.name == peer


def _is_done(reader: _Reader) -> bool:
    return not isinstance(reader, _Peer) and reader.done()
