"""Faults that restore an old copy of a data directory, or start a second node from a copy.

The product detects an old copy only if the other nodes can report what they remember about that
disk. So each of these faults starts only if the cluster is healthy and no other fault is in
progress. The workload profile that uses these faults injects no other faults.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from quorate.chaos.simulation.invariants.raft import engine_of

if TYPE_CHECKING:
    from quorate.chaos.simulation.faults.fault import Argument
    from quorate.chaos.simulation.hosts.cluster import Cluster
    from quorate.chaos.simulation.hosts.node import SimulatedNode

SETTLED_SECONDS = 3.0  # The pause between two disk-copy faults.
# In `put_back_copy_and_restart`, the node *away* is stopped this long before the other nodes.
LATE_SECONDS = 1.0
# If a node's copy is started while the original is running, the copy must exit within this time.
COPY_SECONDS = 5.0


def put_back_copy(
    cluster: Cluster, away: Argument, restored: Argument, age: Argument, seconds: Argument
) -> None:
    """Stop the node *away*, and copy the disk of the node *restored*.

    After *age* seconds, stop *restored* and replace its disk with the copy. After another
    *seconds*, start both nodes together. The other nodes keep running.
    """
    _put_back(cluster, (str(away), str(restored)), float(age), float(seconds), is_total=False)


def put_back_copy_and_restart(
    cluster: Cluster,
    away: Argument,
    restored: Argument,
    age: Argument,
    seconds: Argument,
    lateness: Argument,
) -> None:
    """Like `put_back_copy`, but restart all nodes when the copy is restored.

    The node *restored* also restarts once after its disk was copied. The other nodes can detect the
    old copy by this restart: a killed node may forget how long its peers' logs were, but it
    remembers how often its peers started. The node *away* stops only shortly before the other
    nodes, so they may forget the entries that *away* missed. *away* and *restored* start first, and
    the other nodes start *lateness* seconds later.
    """
    names = str(away), str(restored)
    _put_back(cluster, names, float(age), float(seconds), is_total=True, lateness=float(lateness))


def _put_back(
    cluster: Cluster,
    names: tuple[str, str],
    age: float,
    seconds: float,
    *,
    is_total: bool,
    lateness: float = 0.0,
) -> None:
    if not _is_all_well(cluster, for_seconds=age + seconds + lateness + SETTLED_SECONDS):
        return
    away, restored = (cluster.named(name) for name in names)
    after = cluster.world.after
    copy = restored.host.disk.copy()
    cluster.judge.happened["disks put back"] += 1
    after(
        max(0.0, age - LATE_SECONDS) if is_total else 0.0,
        away.kill,
        "stopped until its peer is restored",
    )
    if is_total:
        after(0.3, restored.kill)
        after(0.4, restored.start)

    def put_back() -> None:
        for node in cluster.nodes if is_total else [restored]:
            node.kill("its disk is restored from an older copy" if node is restored else "kill")
        restored.host.disk.put_back(copy)

    after(age, put_back)
    for node in cluster.nodes:
        after(age + seconds + (0.0 if node in (away, restored) else lateness), node.start)


def start_copy(cluster: Cluster, name: Argument) -> None:
    """Copy a running node's data directory to another host, and start a node from the copy."""
    if not _is_all_well(cluster, for_seconds=COPY_SECONDS + SETTLED_SECONDS):
        return
    original = cluster.named(str(name))
    cluster.judge.happened["copies started"] += 1
    number = cluster.judge.happened["copies started"]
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


def _is_all_well(cluster: Cluster, *, for_seconds: float) -> bool:
    """Return whether a disk-copy fault may start now.

    If so, block other disk-copy faults for the next *for_seconds*.
    """
    now = cluster.world.now
    engines = [engine_of(node) for node in cluster.nodes]
    is_well = all(engine is not None and engine.is_formed for engine in engines)
    if now < cluster.is_busy_until or not is_well or not cluster.judge.ledger:
        return False
    cluster.is_busy_until = now + for_seconds
    return True
