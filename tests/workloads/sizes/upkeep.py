"""A fault in the leader's background work (upkeep): its archiving raises errors for a while."""

from __future__ import annotations

from collections.abc import Iterator

from quorate.chaos.simulation.faults.fault import LEADER, Argument, Fault
from quorate.chaos.simulation.hosts.clock import Rng
from quorate.chaos.simulation.hosts.cluster import Cluster
from quorate.chaos.simulation.workload import FaultKind


def fail_for_a_while(at: float, _names: list[str], rng: Rng) -> Iterator[Fault]:
    """Generate a `fail_upkeep` fault for the current leader."""
    yield Fault(at, "fail_upkeep", (LEADER, rng.uniform(0.5, 2.5)))


def fail_upkeep(cluster: Cluster, name: Argument, seconds: Argument) -> None:
    """Make the archiving of the node *name* fail for *seconds*, if the node is running."""
    replica = cluster.named(str(name)).replica
    if replica is not None:
        replica.fail_upkeep(float(seconds))


KINDS = (FaultKind(fail_upkeep, "for {1:.2f} s, {0} fails to move ended tasks to the archive"),)
