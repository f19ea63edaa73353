"""Faults that restore an old copy of a data directory, or start a second node from a copy.

The product detects an old copy only if the other nodes can report what they remember about that
disk. So each of these faults starts only if the cluster is healthy and no other fault is in
progress. The workload profile that uses these faults injects no other faults.
"""

from __future__ import annotations

from collections.abc import Iterator

from quorate.chaos.simulation.faults.fault import LEADER, Argument, Fault
from quorate.chaos.simulation.faults.healthy_cluster import reserve
from quorate.chaos.simulation.faults.wording import IF_HEALTHY
from quorate.chaos.simulation.hosts.clock import Rng
from quorate.chaos.simulation.hosts.cluster import Cluster
from quorate.chaos.simulation.hosts.disk import Files
from quorate.chaos.simulation.hosts.node import SimulatedNode
from quorate.chaos.simulation.workload import FaultKind

SETTLED_SECONDS = 3.0  # The pause between two disk-copy faults.
RESTART_SECONDS = 0.1
VERY_LATE_SECONDS = 7.5
# If a node's copy is started while the original is running, the copy must exit within this time.
COPY_SECONDS = 5.0


def put_back_copy(
    cluster: Cluster, away: Argument, restored: Argument, age: Argument, seconds: Argument
) -> None:
    """Stop the node *away*, and copy the disk of the node *restored*.

    After *age* seconds, stop *restored* and replace its disk with the copy. After another
    *seconds*, start both nodes together. The other nodes keep running.
    """
    age, seconds = float(age), float(seconds)
    if not reserve(cluster, seconds=age + seconds + SETTLED_SECONDS):
        return
    absent, node = cluster.named(str(away)), cluster.named(str(restored))
    absent.kill("stopped until its peer is restored")
    cluster.world.after(age, _put_back, cluster, node, node.host.disk.copy())
    for stopped in (absent, node):
        cluster.world.after(age + seconds, stopped.start)


def put_back_copy_and_restart(
    cluster: Cluster,
    away: Argument,
    restored: Argument,
    age: Argument,
    seconds: Argument,
    lateness: Argument,
    stays: Argument,
) -> None:
    """Like `put_back_copy`, but restart all nodes when the copy is restored.

    The copy is made during a short restart of the node *restored*, and the node *away* stops
    *stays* seconds later. If *away* has seen that restart, it can tell that the copy is old.
    *away* and *restored* start first, and the other nodes start *lateness* seconds later. If they
    are very late, *restored* restarts once more meanwhile.
    """
    age, seconds, lateness = float(age), float(seconds), float(lateness)
    if not reserve(cluster, seconds=age + seconds + lateness + SETTLED_SECONDS):
        return
    absent, node = cluster.named(str(away)), cluster.named(str(restored))
    after = cluster.world.after
    node.kill()
    after(RESTART_SECONDS, node.start)
    after(float(stays), absent.kill, "stopped until its peer is restored")
    after(age, _put_back, cluster, node, node.host.disk.copy())
    for member in cluster.nodes:
        after(age, member.kill)
        after(age + seconds + (0.0 if member in (absent, node) else lateness), member.start)
    if lateness > VERY_LATE_SECONDS:
        after(age + seconds + 1.0, node.kill)
        after(age + seconds + 1.0 + RESTART_SECONDS, node.start)


def _put_back(cluster: Cluster, node: SimulatedNode, copy: Files) -> None:
    node.kill("its disk is restored from an older copy")
    node.host.disk.put_back(copy)
    cluster.judge.counters["disks put back"] += 1


def start_copy(cluster: Cluster, name: Argument) -> None:
    """Copy a running node's data directory to another host, and start a node from the copy."""
    if not reserve(cluster, seconds=COPY_SECONDS + SETTLED_SECONDS):
        return
    original = cluster.named(str(name))
    cluster.judge.counters["copies started"] += 1
    number = cluster.judge.counters["copies started"]
    copy = cluster.clone(original, f"{original.name}-copy{number}")
    copy.host.disk.put_back(original.host.disk.copy())
    cluster.judge.excuses[copy.name] = "it runs on a copy of another node's disk"
    copy.start()
    cluster.world.after(COPY_SECONDS, _check_stopped, cluster, copy)


def _check_stopped(cluster: Cluster, copy: SimulatedNode) -> None:
    if copy.is_up:
        cluster.judge.broken(
            "a node must exit if it starts from a copy of a running node's disk",
            f"{copy.name} still runs",
        )


def put_back(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """One node is restored from an older copy, and starts together with a node that was down."""
    away, restored = rng.sample(names, 2)
    age = rng.uniform(2.5, 5.0)
    args = away, restored, age, rng.uniform(0.1, 2.5)
    kind = rng.choices(("others run", "only they know", "they are late"), weights=(1, 1, 2))[0]
    if kind == "others run":
        yield Fault(at, "put_back_copy", args)
    elif kind == "only they know":
        # Only the late nodes can detect the copy, so they must be back within the timeout.
        yield Fault(at, "put_back_copy_and_restart", (*args, rng.uniform(0.0, 4.0), 0.0))
    else:
        stays = rng.choice((0.3, age - 1.0, age - 0.3))
        yield Fault(at, "put_back_copy_and_restart", (*args, rng.uniform(4.0, 11.0), stays))


def copy_one(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """A running node is copied, and the copy runs at the same time."""
    yield Fault(at, "start_copy", (rng.choice((LEADER, *names)),))


KINDS = (
    FaultKind(
        put_back_copy, IF_HEALTHY + "{0} stops, and in {2:.2f} s {1} gets its present disk back"
    ),
    FaultKind(
        put_back_copy_and_restart,
        IF_HEALTHY
        + "{0} stops, in {2:.2f} s {1} gets its present disk back, and then all nodes restart",
    ),
    FaultKind(start_copy, IF_HEALTHY + "a copy of {0} starts on another host"),
)
