"""A fault that corrupts the state of one node, which must stop serving and get a correct state."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from quorate.chaos.simulation.faults.fault import LEADER, Fault
from quorate.chaos.simulation.faults.healthy_cluster import reserve
from quorate.chaos.simulation.hosts.node import CORRUPTIONS
from quorate.chaos.simulation.invariants.agreement import HEALED_SECONDS

if TYPE_CHECKING:
    from quorate.chaos.simulation.faults.fault import Argument
    from quorate.chaos.simulation.hosts.clock import Rng
    from quorate.chaos.simulation.hosts.cluster import Cluster


def corrupt(cluster: Cluster, name: Argument, how: Argument, kill_seconds: Argument) -> None:
    """Corrupt the node at its next entry. Kill it after *kill_seconds*, unless that is 0."""
    node = cluster.named(str(name))
    is_in_time = cluster.world.now + HEALED_SECONDS < cluster.plan.seconds
    is_first = node.name not in cluster.judge.corrupted.since  # A node heals only once.
    if not (is_in_time and is_first and reserve(cluster, seconds=HEALED_SECONDS)):
        return
    cluster.judge.corrupted.since[node.name] = cluster.world.now
    cluster.judge.counters["nodes corrupted"] += 1
    node.corruption = str(how)
    if kill_seconds:
        cluster.world.after(float(kill_seconds), node.cut_power)
        cluster.world.after(float(kill_seconds) + 0.1, node.start)


def corrupt_one(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """The leader or any node is corrupted, and may lose its power while it heals."""
    name, how = rng.choice((LEADER, *names)), rng.choice(sorted(CORRUPTIONS))
    yield Fault(at, "corrupt", (name, how, rng.choice((0.0, rng.uniform(0.2, 2.5)))))
