"""Finds the leader among a client's addresses. A write saves a round trip there.

A client or worker keeps its connection to the node that failover chose, its *home*. The home node
reports each new leader, so the client leaves a leader that hangs or is cut off as soon as another
one is elected. If the home node itself leads, a connection to another node, the *witness*, reports.

Only the given addresses are tried, and the connection on which the leader has answered is kept. An
address may therefore belong to a proxy or a load balancer.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

from quorate.client.connection import OPEN_SECONDS, Connection, Unreachable

PAUSE_SECONDS_MIN = 1.0  # Between two searches for the same leader. It doubles each time.
PAUSE_SECONDS_MAX = 300.0
# A home node that has not heard of its successor after this time hangs, or is cut off.
UNAWARE_SECONDS = 1.0


class LeaderSearch:
    """Searches for the leader, with exponential backoff within one Raft term."""

    def __init__(
        self, urls: Sequence[str], connect: Callable[[str], Awaitable[Connection]]
    ) -> None:
        self._urls = urls
        self._connect = connect
        self._term = -1  # Of the last search.
        self._pause_seconds = self._next_at = 0.0

    def due_at(self, home: Connection) -> float | None:
        """The loop time of the next search: 0 for a new leader, None if there is no leader."""
        report = home.leadership
        if report is None or report.leader is None:
            return None
        return self._next_at if report.term == self._term else 0.0

    async def run(self, home: Connection) -> Connection | None:
        """Return a new connection to the leader or a witness, if one is reachable and not full."""
        assert home.leadership is not None, "the search must be due"
        if home.leadership.term != self._term:
            self._term, self._pause_seconds = home.leadership.term, PAUSE_SECONDS_MIN
        self._next_at = asyncio.get_running_loop().time() + self._pause_seconds
        self._pause_seconds = min(2 * self._pause_seconds, PAUSE_SECONDS_MAX)
        opened: list[Connection] = []
        found = None
        fits = watches if home.leadership.leader == home.leadership.node_id else leads
        connecting = {
            asyncio.create_task(self.connect(url, opened)) for url in {*self._urls} - {home.url}
        }
        try:
            while connecting and found is None:
                _, connecting = await asyncio.wait(connecting, return_when=asyncio.FIRST_COMPLETED)
                found = next((candidate for candidate in opened if fits(candidate, home)), None)
        finally:
            for task in connecting:
                task.cancel()
            await _clean_up(connecting, [other for other in opened if other is not found], found)
        return found

    async def connect(self, url: str, opened: list[Connection]) -> None:
        """Add a new connection to *opened*, if possible, and wait for its first report."""
        with suppress(Unreachable):
            connection = await self._connect(url)
            opened.append(connection)
            await asyncio.wait((changed(connection),), timeout=OPEN_SECONDS)


def leads(connection: Connection, home: Connection) -> bool:
    """Whether the node of *connection* leads and is not full, and *home* knows no newer leader."""
    other, at_home = connection.leadership, home.leadership
    if other is None or at_home is None or other.leader != other.node_id or not other.has_room:
        return False
    is_same_cluster = at_home.cluster_id in ("", other.cluster_id)
    return is_same_cluster and (at_home.leader is None or at_home.term <= other.term)


def watches(witness: Connection, home: Connection) -> bool:
    """Whether *home* follows no other node, and *witness* is another usable node of its cluster."""
    other, at_home = witness.leadership, home.leadership
    if other is None or at_home is None or at_home.leader not in (None, at_home.node_id):
        return False
    is_same_cluster = other.cluster_id == at_home.cluster_id
    return other.has_room and is_same_cluster and other.node_id != at_home.node_id


def is_unaware(home: Connection, witness: Connection) -> bool:
    """Whether *witness* knows a successor of *home*, of which *home* has not heard."""
    at_home, other = home.leadership, witness.leadership
    if at_home is None or other is None or not watches(witness, home):
        return False
    return other.leader not in (None, at_home.node_id) and other.term >= at_home.term


def changed(*connections: Connection) -> asyncio.Future[None]:
    """A future for the next change of `leadership` on any of the connections, or its end."""
    change: asyncio.Future[None] = asyncio.get_running_loop().create_future()
    for connection in connections:
        connection.on_change = lambda: None if change.done() else change.set_result(None)
    return change


async def _clean_up(
    connecting: set[asyncio.Task[None]], others: list[Connection], found: Connection | None
) -> None:
    """Clean up after a search. If that is cancelled, nobody gets *found*, so close it too."""
    closing = (other.close() for other in others)
    ending = asyncio.gather(*connecting, *closing, return_exceptions=True)
    try:
        await asyncio.shield(ending)
    except asyncio.CancelledError:
        if found is not None:
            await found.close()
        await ending
        raise
