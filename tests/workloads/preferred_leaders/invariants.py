"""Checks that the leadership returns to a preferred node, but neither early nor too often.

It applies to runs in which nodes have priorities, and in which nothing else begins a transfer.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence

from quorate.chaos.simulation.hosts.cluster import Cluster
from quorate.chaos.simulation.hosts.node import SimulatedNode
from quorate.chaos.simulation.workload import Watcher

STEADY_SECONDS = 9.0  # The target of a transfer must have run for at least this long.
THIRD_TIME_SECONDS = 40.0  # The least pause before a third transfer to the same node.
RETURN_SECONDS = 20.0  # A healthy node without setbacks leads after at most this long.


class PreferredLeaders(Watcher):
    """Follows each leader's transfers."""

    def __init__(self, cluster: Cluster) -> None:
        names = (node.name for node in cluster.nodes)
        self.priorities = Counter(dict(zip(names, cluster.plan.priorities, strict=False)))
        self._world = cluster.world
        self._judge = cluster.judge
        self._health = cluster.judge.health
        self._leaders = cluster.judge.leaders  # By term.
        self._targets: dict[str, str | None] = {}  # The target of each node's current transfer.
        # The times of the transfers, by the leader, its count of starts, and the target.
        self._transfers: dict[tuple[str, int, str], list[float]] = defaultdict(list)
        # Since when a node has been due to lead, by the leader's term and the node's name.
        self._due_since: dict[tuple[int, str], float] = {}

    def leader_ticked(self, leader: SimulatedNode) -> None:
        for rule, what in self._check_tick(leader, self._judge.nodes):
            self._judge.broken(rule, what)

    def _check_tick(
        self, leader: SimulatedNode, nodes: Sequence[SimulatedNode]
    ) -> Iterator[tuple[str, str]]:
        """Check *leader* after a tick."""
        if not self.priorities:
            return
        assert leader.replica is not None
        engine, now = leader.replica.engine, self._world.now
        before = self._targets.get(leader.name)
        self._targets[leader.name] = engine.transfer_target
        for node in nodes:
            if node.name == engine.transfer_target and node.name != before:
                yield from self._check_transfer(leader, node)
            if not self._is_due(leader, node):
                self._due_since.pop((engine.term, node.name), None)
            elif now - self._due_since.setdefault((engine.term, node.name), now) > RETURN_SECONDS:
                yield "a preferred node leads", f"{leader.name} has not given way to {node.name}"

    def _check_transfer(
        self, leader: SimulatedNode, target: SimulatedNode
    ) -> Iterator[tuple[str, str]]:
        """Check and record a transfer that has just begun."""
        now = self._world.now
        times = self._transfers[leader.name, leader.starts, target.name]
        what = f"{leader.name} gives way to {target.name}"
        if self.priorities[target.name] <= self.priorities[leader.name]:
            yield "a leader gives way only to a higher priority", what
        if now - target.started_at < STEADY_SECONDS:
            yield "a preferred node must have been steady", f"{what}, which has just started"
        if len(times) >= 2 and now - times[-1] < THIRD_TIME_SECONDS:
            yield "the leadership does not flap", f"{what} again after {now - times[-1]:.0f} s"
        times.append(now)

    def _is_due(self, leader: SimulatedNode, node: SimulatedNode) -> bool:
        """Whether *node* must soon lead: it is preferred and healthy, and has had no setback.

        After two chances (terms that it led, or transfers to it), the leader may make it wait.
        """
        if self.priorities[node.name] <= self.priorities[leader.name]:
            return False
        chances = sum(name == node.name for name in self._leaders.values())
        chances += sum(len(times) for (*_, to), times in self._transfers.items() if to == node.name)
        reaches = self._health.reaches
        return chances < 2 and reaches(leader, node) and reaches(node, leader)
