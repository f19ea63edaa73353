"""Faults that damage the files of a running node, which must neither stop nor stay damaged."""

from __future__ import annotations

from collections.abc import Iterator

from quorate.chaos.simulation.faults.fault import LEADER, Argument, Fault
from quorate.chaos.simulation.faults.healthy_cluster import reserve
from quorate.chaos.simulation.faults.wording import IF_HEALTHY
from quorate.chaos.simulation.hosts.clock import Rng
from quorate.chaos.simulation.hosts.cluster import Cluster
from quorate.chaos.simulation.hosts.node import SCRUB_SECONDS
from quorate.chaos.simulation.workload import FaultKind

REPAIR_SECONDS = SCRUB_SECONDS + 3.0  # By then, a node must have repaired its files.


def damage_then_replace(cluster: Cluster, bits: Argument) -> None:
    """Flip *bits* bits on the leader's disk, and give a follower an empty disk."""
    if not reserve(cluster, seconds=REPAIR_SECONDS):
        return
    leader = cluster.leader
    for _ in range(int(bits)):
        leader.host.disk.flip_bit()
    cluster.judge.counters["running nodes damaged"] += 1
    follower = cluster.named(cluster.others(leader)[0])
    follower.kill("its disk is replaced")
    follower.host.disk.wipe()
    follower.start()


def damage_then_restart(cluster: Cluster, name: Argument, bits: Argument) -> None:
    """Flip *bits* bits on a running node's disk. Later, the node must start from that disk."""
    is_in_time = cluster.world.now + REPAIR_SECONDS < cluster.plan.seconds
    if not is_in_time or not reserve(cluster, seconds=REPAIR_SECONDS + 1):
        return
    node = cluster.named(str(name))
    for _ in range(int(bits)):
        node.host.disk.flip_bit()
    cluster.judge.counters["running nodes damaged"] += 1
    cluster.world.after(REPAIR_SECONDS, node.kill)
    cluster.world.after(REPAIR_SECONDS + 0.1, node.start)


def damage_late(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """A running node's files are damaged. Then a follower needs them, or the node itself does."""
    bits = rng.choice((1, 3, 10))
    if rng.random() < 0.5:
        yield Fault(at, "damage_then_replace", (bits,))
    else:
        yield Fault(at, "damage_then_restart", (rng.choice((LEADER, *names)), bits))


KINDS = (
    FaultKind(
        damage_then_replace, IF_HEALTHY + "the leader's disk is damaged, and a follower's is erased"
    ),
    FaultKind(
        damage_then_restart, IF_HEALTHY + "the disk of {0} is damaged, and the node restarts later"
    ),
)
