"""Checks that the leadership returns to a preferred node, but neither early nor too often.

It applies to runs in which nodes have priorities, and in which nothing else begins a transfer.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING

from quorate.chaos.simulation.hosts.clock import World
from quorate.chaos.simulation.invariants.leader_stability import Calm

if TYPE_CHECKING:
    from quorate.chaos.simulation.hosts.node import SimulatedNode

STEADY_SECONDS = 9.0  # An heir has run for at least this long.
THIRD_TIME_SECONDS = 40.0  # Between one process's second transfer to a node and its third.
RETURN_SECONDS = 20.0  # A healthy node without setbacks leads after at most this long.


class PreferredLeaders:
    """Follows each leader's transfers."""

    def __init__(self, world: World, calm: Calm, leaders: Mapping[int, str]) -> None:
        self.priorities: Counter[str] = Counter()
        self._world = world
        self._calm = calm
        self._leaders = leaders  # By term.
        self._heirs: dict[str, str | None] = {}  # Of each node's current transfer.
        # The times of the transfers, by the leader, the number of its start, and the heir.
        self._transfers: dict[tuple[str, int, str], list[float]] = defaultdict(list)
        self._passed_over: dict[tuple[int, str], float] = {}  # Since when, by term and node.

    def moved(
        self, leader: SimulatedNode, nodes: Sequence[SimulatedNode]
    ) -> Iterator[tuple[str, str]]:
        """Check *leader* after a tick."""
        if not self.priorities:
            return
        assert leader.replica is not None
        engine, now = leader.replica.engine, self._world.now
        before, self._heirs[leader.name] = self._heirs.get(leader.name), engine.transfer_target
        for node in nodes:
            if node.name == engine.transfer_target != before:
                yield from self._check_transfer(leader, node)
            if not self._is_due(leader, node):
                self._passed_over.pop((engine.term, node.name), None)
            elif now - self._passed_over.setdefault((engine.term, node.name), now) > RETURN_SECONDS:
                yield "a preferred node leads", f"{leader.name} has not given way to {node.name}"

    def _check_transfer(
        self, leader: SimulatedNode, heir: SimulatedNode
    ) -> Iterator[tuple[str, str]]:
        now, times = self._world.now, self._transfers[leader.name, leader.starts, heir.name]
        what = f"{leader.name} gives way to {heir.name}"
        if self.priorities[heir.name] <= self.priorities[leader.name]:
            yield "a leader gives way only to a higher priority", what
        if now - heir.started_at < STEADY_SECONDS:
            yield "a preferred node must have been steady", f"{what}, which has just started"
        if len(times) >= 2 and now - times[-1] < THIRD_TIME_SECONDS:
            yield "the leadership does not flap", f"{what} again after {now - times[-1]:.0f} s"
        times.append(now)

    def _is_due(self, leader: SimulatedNode, node: SimulatedNode) -> bool:
        if self.priorities[node.name] <= self.priorities[leader.name]:
            return False
        chances = sum(name == node.name for name in self._leaders.values())
        chances += sum(len(e) for (*_, heir), e in self._transfers.items() if heir == node.name)
        return chances < 2 and self._calm.reaches(leader, node) and self._calm.reaches(node, leader)
