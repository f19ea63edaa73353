"""The guard for faults that check their own outcome, and so need a cluster without other faults."""

from __future__ import annotations

from typing import TYPE_CHECKING

from quorate.chaos.simulation.invariants.raft import engine_of

if TYPE_CHECKING:
    from quorate.chaos.simulation.hosts.cluster import Cluster


def reserve(cluster: Cluster, *, seconds: float) -> bool:
    """Return whether such a fault may start now. If so, no other one may start for *seconds*."""
    now = cluster.world.now
    engines = [engine_of(node) for node in cluster.nodes]
    is_healthy = all(raft is not None and raft.is_formed and raft.is_member for raft in engines)
    if now < cluster.reserved_until or not is_healthy or not cluster.judge.ledger:
        return False
    cluster.reserved_until = now + seconds
    return True
