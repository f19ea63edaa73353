"""Transfers leadership to a member with a higher priority, once that member has been steady.

Priorities play no part in elections, so a preferred node that is down delays nothing. A node with a
priority announces it in regular *offers*. It is *fit* if it could win an election and keep the
leadership, and *steady* once it has been fit for a while.

Each node counts the others' *setbacks*: lost leaderships and failed transfers. The more setbacks a
member has had, the longer the leader waits before it transfers leadership to that member.
"""

from __future__ import annotations

import asyncio
import logging
from typing import Any, NamedTuple

from quorate.base.errors import WireError
from quorate.cluster.clock import MajorityClock
from quorate.cluster.raft.driver import Driver

logger = logging.getLogger(__name__)

PRIORITY_MAX = 100
STEADY_SECONDS = 10.0  # How long a member must have been fit, if it has had at most one setback.
SETBACK_FACTOR = 4  # Each further setback multiplies `STEADY_SECONDS` by this factor.
SETBACK_SECONDS = 3_600.0  # How long a setback counts.
_SETBACK_EXPONENT_MAX = 10
_POLL_SECONDS = 1.0
_OFFER_SECONDS = 1.5  # After this long without its next offer, a member is not fit.


class _Offer(NamedTuple):
    """What a node with a priority tells the others once a second."""

    priority: int
    reaches_majority: bool
    is_disk_slow: bool
    received_at: float


class Priorities:
    """Tracks the members' priorities. No messages are sent while all priorities are 0."""

    def __init__(self, driver: Driver, clock: MajorityClock, priority: int) -> None:
        self._driver = driver
        self._engine = driver.engine
        self._clock = clock
        self._priority = priority
        self._loop = asyncio.get_running_loop()
        self._offers: dict[str, _Offer] = {}
        self._fit_since: dict[str, float] = {}  # Only while this node leads.
        self._setbacks: list[tuple[str, float]] = []  # The member and the time of each setback.
        self._last_leader: str | None = None  # After this node starts a transfer: its target.
        self._goal = 0  # The end of the log at the last check. A fit member has reached it.
        self._next_poll_at = 0.0

    def of(self, node_id: str) -> int | None:
        """The priority of a member; None if it is not connected."""
        if node_id == self._engine.node_id:
            return self._priority
        if node_id in self._offers:
            return self._offers[node_id].priority
        return 0 if node_id in self._driver.mesh.connections else None

    def message(self, peer: str, content: list[Any]) -> None:
        """Process an offer. Raises `WireError` if it is invalid."""
        match content:
            case ["priority", int(priority), bool(reaches_majority), bool(is_disk_slow), *_]:
                offer = _Offer(priority, reaches_majority, is_disk_slow, self._loop.time())
                self._offers[peer] = offer
            case _:
                raise WireError(f"invalid priority: {content!r:.80}")

    def peer_disconnected(self, peer: str) -> None:
        """Forget *peer*, which may return with another priority."""
        self._offers.pop(peer, None)
        self._fit_since.pop(peer, None)

    def leader_changed(self) -> None:
        """Count a setback for the previous leader."""
        if not self._engine.is_leader:
            self._fit_since.clear()
        if self._engine.leader is not None:
            self._note_leader(self._engine.leader)

    def poll(self, *, may_transfer: bool) -> None:
        """Send this node's offer, and as the leader start a transfer if it is due. Called often."""
        now = self._loop.time()
        if now < self._next_poll_at or not (self._priority or self._offers):
            return
        self._next_poll_at = now + _POLL_SECONDS
        if self._priority:
            self._send_offer()
        if not self._engine.is_serving:
            return
        self._note_leader(self._engine.node_id)  # A transfer may have failed.
        fit = [peer for peer in self._offers if self._is_preferred(peer) and self._is_fit(peer)]
        self._fit_since = {peer: self._fit_since.get(peer, now) for peer in fit}
        self._goal = self._engine.log.last_index
        steady = [peer for peer in fit if now - self._fit_since[peer] >= self._steady_seconds(peer)]
        if steady and may_transfer and not self._engine.is_changing:
            self._transfer(max(steady, key=lambda peer: (self._offers[peer].priority, peer)))

    def _send_offer(self) -> None:
        engine = self._engine
        reaches_majority = len(engine.connected_voters()) + 1 >= engine.configuration.votes_needed
        offer = ["priority", self._priority, reaches_majority, self._driver.disk_speed.is_slow]
        for peer in self._driver.mesh.connections:
            self._driver.tell(peer, offer, is_urgent=True)

    def _is_preferred(self, peer: str) -> bool:
        return self._offers[peer].priority > self._priority

    def _is_fit(self, peer: str) -> bool:
        """Whether *peer* could win the election, and would not pass the leadership on again."""
        engine, offer = self._engine, self._offers[peer]
        return (
            self._loop.time() - offer.received_at < _OFFER_SECONDS
            and offer.reaches_majority
            and (self._driver.disk_speed.is_slow or not offer.is_disk_slow)
            and (engine.match_index(peer) or 0) >= self._goal
            and peer in engine.connected_voters()
            and peer not in engine.unfit
            and peer in self._clock.right_peers()
        )

    def _steady_seconds(self, peer: str) -> float:
        since = self._loop.time() - SETBACK_SECONDS
        count = sum(node_id == peer and at > since for node_id, at in self._setbacks)
        exponent = min(max(count - 1, 0), _SETBACK_EXPONENT_MAX)
        return float(STEADY_SECONDS * SETBACK_FACTOR**exponent)

    def _note_leader(self, node_id: str) -> None:
        """Record the leader, or a transfer's target. Another one before it has had a setback."""
        if self._last_leader not in (None, node_id):
            now = self._loop.time()
            recent = [(peer, at) for peer, at in self._setbacks if at > now - SETBACK_SECONDS]
            self._setbacks = [*recent, (str(self._last_leader), now)]
        self._last_leader = node_id

    def _transfer(self, target: str) -> None:
        if self._engine.hand_over(target):
            logger.info("transferring leadership to %s, which has a higher priority", target)
            self._note_leader(target)
            self._fit_since.clear()
            self._driver.wake()
