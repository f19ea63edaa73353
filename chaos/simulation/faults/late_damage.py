"""Faults that damage the files of a running node, which must neither stop nor stay damaged."""

from __future__ import annotations

from typing import TYPE_CHECKING

from quorate.chaos.simulation.faults.healthy_cluster import reserve
from quorate.chaos.simulation.hosts.node import SCRUB_SECONDS

if TYPE_CHECKING:
    from quorate.chaos.simulation.faults.fault import Argument
    from quorate.chaos.simulation.hosts.cluster import Cluster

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
