"""Checks that a healthy leader is not deposed, and that a leader without a majority steps down.

A leader is healthy if two conditions hold. First, its messages have had time to reach a majority.
Second, no fault has affected the leader, that majority or their connections for `SETTLED_SECONDS`.
Nothing may depose a healthy leader, not even a node that rejoins with a higher term.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import TYPE_CHECKING

from quorate.chaos.simulation.hosts.clock import World
from quorate.chaos.simulation.hosts.network import Network

if TYPE_CHECKING:
    from quorate.chaos.simulation.hosts.node import SimulatedNode

SETTLED_SECONDS = 5.0  # Long enough for a node to reconnect and catch up.
# A new leader must reach a majority within this time, or another leader may be elected.
HEARD_SECONDS = 0.5


class Health:
    """Records when a fault last affected each node and each link between two nodes."""

    def __init__(self, world: World, network: Network) -> None:
        self._world = world
        self._network = network
        self._nodes: dict[str, float] = {}
        self._pairs: dict[frozenset[str], float] = {}
        self._leading_since: dict[str, float] = {}
        # For each leader, the members in its configuration, and since when they are the same.
        self._memberships: dict[str, tuple[tuple[str, ...], float]] = {}

    def disturb(self, name: str, *, until: float = 0.0) -> None:
        """Record that a fault affects the node *name* now, and until *until* if given."""
        self._nodes[name] = max(self._nodes.get(name, 0.0), until, self._world.now)

    def mend(self, name: str) -> None:
        """Record that the fault on the node *name* ends now."""
        self._nodes[name] = self._world.now

    def disturb_pairs(self, directions: Iterable[tuple[str, str]]) -> None:
        """Record that the links in *directions* were just cut, healed or reset."""
        for pair in directions:
            self._pairs[frozenset(pair)] = self._world.now

    def took_over(self, name: str) -> None:
        """Record that the node *name* has just become the leader of a new term."""
        self._leading_since[name] = self._world.now

    def is_deposed_without_need(
        self, leader: SimulatedNode, nodes: Sequence[SimulatedNode], members: Collection[str]
    ) -> bool:
        """Whether *leader*, which just stepped down, was healthy.

        *members* has the ids of all members. *nodes* has only the members whose hosts still exist.
        """
        has_been_heard = self._world.now - self._leading_since[leader.name] > HEARD_SECONDS
        if not has_been_heard or not self._is_healthy(leader):
            return False
        reachable = [node for node in nodes if node is not leader and self.reaches(leader, node)]
        return len(reachable) + 1 > len(members) // 2

    def seconds_alone(
        self, leader: SimulatedNode, nodes: Sequence[SimulatedNode], members: Collection[str]
    ) -> float:
        """For how many seconds *leader* has certainly been cut off from a majority, or else 0.

        A change of the members restarts the count, from the first call that notices the change.
        """
        cuts = self._network.cuts
        reachable = [
            node
            for node in nodes
            if node is leader or (node.is_up and (node.name, leader.name) not in cuts)
        ]
        if len(reachable) > len(members) // 2:
            return 0.0
        changes = [self._nodes.get(name, 0.0) for name in members]
        changes += [self._leading_since[leader.name], self._same_members_since(leader, members)]
        changes += [at for pair, at in self._pairs.items() if leader.name in pair]
        return max(0.0, self._world.now - max(changes))

    def _same_members_since(self, leader: SimulatedNode, members: Collection[str]) -> float:
        """Record *members* as *leader* knows them, and return since when they are the same."""
        known = self._memberships.get(leader.name)
        if known is None or known[0] != tuple(members):
            known = self._memberships[leader.name] = (tuple(members), self._world.now)
        return known[1]

    def _is_healthy(self, node: SimulatedNode) -> bool:
        return node.is_serving and self._is_settled(self._nodes.get(node.name))

    def reaches(self, leader: SimulatedNode, other: SimulatedNode) -> bool:
        """Whether *other* is healthy, and so is its link to *leader*."""
        there, back = (leader.name, other.name), (other.name, leader.name)
        network = self._network
        # A link that refuses new connections also counts as faulty, because a broken connection on
        # that link could not be reopened.
        troubled = network.cuts | network.unusual.keys() | network.refusals
        if there in troubled or back in troubled:
            return False
        return self._is_healthy(other) and self._is_settled(self._pairs.get(frozenset(there)))

    def _is_settled(self, disturbed_at: float | None) -> bool:
        return disturbed_at is None or self._world.now - disturbed_at > SETTLED_SECONDS
