"""Sends a client's frequent writes straight to the leader (`leader_search.py`).

The *home* node is the one that failover has chosen. Reads, long polls and topics stay there. So do
writes that could not be repeated if the leader failed: a follower completes them with the next
leader. If the home node itself leads, a *witness*, a connection to another node, reports when it is
replaced.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextvars import Context
from functools import partial

from quorate.client.connection import Connection
from quorate.client.leader_search import UNAWARE_SECONDS, LeaderSearch, is_unaware, leads, watches
from quorate.client.pool import Connections
from quorate.client.repeatable_calls import is_repeatable

WRITES = frozenset({"submit", "submit_batch", "signal", "put_key", "delete_key"})
WRITES_MIN = 3  # A program that writes less often would not gain from a search.
# How long a call waits for the search that it starts. Its program may stop the event loop next.
SEARCH_SECONDS = 0.1
# A leader that has not noticed its replacement after this time hangs, or is cut off.
REPLACED_SECONDS = 0.2
ORDER_SECONDS = 1.0  # How long writes wait for those on the previous connection.


class LeaderRoute:
    """Chooses the connection for each write of one event loop."""

    def __init__(self, urls: tuple[str, ...], pool: Connections) -> None:
        self._loop = asyncio.get_running_loop()
        self._pool = pool
        self._search = LeaderSearch(urls, partial(pool.connect, watches_leader=True))
        self._searching: asyncio.Task[None] | None = None
        self._leader: Connection | None = None  # None while writes go to the home node.
        self._witnesses: dict[Connection, Connection] = {}  # For each home node that leads.
        self._writes = 0  # How many writes the home node has answered.
        self._in_flight = 0  # How many writes are between `begin` and `end`.
        # New writes wait here during a change of route. Otherwise it is None.
        self._held: list[asyncio.Future[None]] | None = None
        self._timer: asyncio.TimerHandle | None = None  # Ends that wait after `ORDER_SECONDS`.

    async def begin(self, home: Connection, name: str, body: Mapping[str, object]) -> Connection:
        """Return the connection for a write. Call `end` after the attempt."""
        if self._held is not None:
            self._held.append(turn := self._loop.create_future())
            await turn
        self._in_flight += 1
        # A write with an id is always safe to repeat, which saves the slower check.
        if self._leader is None or not (body.get("id") or is_repeatable(name, body)):
            return home
        return self._leader

    def settled(self, home: Connection) -> Connection | None:
        """The connection to the leader, unless it is unknown or changing. Any thread may ask."""
        if self._held is not None:
            return None
        return home if home in self._witnesses else self._leader

    def continue_on(self, connection: Connection) -> Connection:
        """Like `begin`, for a write that is already on its way."""
        self._in_flight += 1
        return connection

    def end(self) -> None:
        """Record that an attempt has ended."""
        self._in_flight -= 1
        if not self._in_flight and self._timer is not None:
            self._release()

    async def succeeded_at(self, home: Connection) -> None:
        """Count a write that *home* has answered, and search for the leader if that is due."""
        self._writes += 1
        if self._leader or self._searching or home in self._witnesses or self._writes < WRITES_MIN:
            return
        due_at = self._search.due_at(home)
        if due_at is not None and due_at <= self._loop.time():
            self._searching = asyncio.create_task(self._find(home), context=Context())
            self._searching.add_done_callback(self._search_ended)
            await asyncio.wait((self._searching,), timeout=SEARCH_SECONDS)

    def avoid(self, connection: Connection | None) -> None:
        """If *connection* goes to the leader, stop using it, and close it once it is idle."""
        if connection is not None and connection is self._leader:
            self._change_to(None)
            self._pool.phase_out(connection)

    def retire(self) -> None:
        """Return to the home node."""
        if self._searching is not None:
            self._searching.cancel()
        self.avoid(self._leader)
        while self._witnesses:
            self._pool.close_soon(self._witnesses.popitem()[1])

    async def close(self) -> None:
        """Like `retire`, and wait until the search has ended. The pool closes the connection."""
        self.retire()
        if self._searching is not None:
            await asyncio.wait((self._searching,))

    async def _find(self, home: Connection) -> None:
        """Connect to the leader, or to a witness if *home* leads, and follow their reports."""
        found = None if home.leadership is None else await self._search.run(home)
        if found is None:
            return
        if not watches(found, home):
            self._change_to(found)
            found.on_change = home.on_change = partial(self._check_leader, found, home)
        else:
            self._witnesses[home] = found
            found.on_change = home.on_change = partial(self._check_home, home)
        home.on_change()  # The leader may have changed since the search chose this connection.

    def _search_ended(self, _searching: asyncio.Task[None]) -> None:
        self._searching = None

    def _check_leader(self, leader: Connection, home: Connection) -> None:
        """Return to *home* if *leader* no longer leads."""
        if leads(leader, home):
            return
        self.avoid(leader)
        if home.leadership is not None and not leader.is_idle:
            self._loop.call_later(REPLACED_SECONDS, self._close_if_unaware, leader)

    def _close_if_unaware(self, former: Connection) -> None:
        """Close a former leader's connection if it knows no successor, so its calls fail over."""
        report = former.leadership
        if report is not None and report.leader in (None, report.node_id):
            self._pool.close_soon(former)

    def _check_home(self, home: Connection) -> None:
        """Drop a witness that is of no more use, or prepare to leave a *home* that was replaced."""
        if (witness := self._witnesses.get(home)) is None:
            return
        if not watches(witness, home):
            self._pool.close_soon(self._witnesses.pop(home))
        elif is_unaware(home, witness):
            self._loop.call_later(UNAWARE_SECONDS, self._leave_if_unaware, home, witness)

    def _leave_if_unaware(self, home: Connection, witness: Connection) -> None:
        if is_unaware(home, witness):
            self._pool.give_up(home)

    def _change_to(self, leader: Connection | None) -> None:
        """Change the route. New writes wait for those in flight, which may have the same `key`."""
        self._leader = leader
        if self._in_flight and self._held is None:
            self._held = []
            self._timer = self._loop.call_later(ORDER_SECONDS, self._release)

    def _release(self) -> None:
        """Let the held writes go on, in the order of their arrival."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        held, self._held = self._held, None
        if held:
            for turn in held:
                if not turn.done():
                    turn.set_result(None)
            self._held = []  # Newer writes wait until these have been sent.
            self._loop.call_soon(self._release)
