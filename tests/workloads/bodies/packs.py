"""Faults that concern packs, the files in which nodes store large bodies."""

from __future__ import annotations

from collections.abc import Iterator

from quorate.chaos.simulation.faults.crash_points import body_points
from quorate.chaos.simulation.faults.fault import Argument, Fault
from quorate.chaos.simulation.faults.generators import draw_delay, draw_target
from quorate.chaos.simulation.hosts.clock import Rng
from quorate.chaos.simulation.hosts.cluster import Cluster
from quorate.chaos.simulation.workload import FaultKind

# At these points, a node also changes which files hold its bodies.
_SNAPSHOT_POINTS = (
    "snapshot.before_install",
    "snapshot.before_received_committed",
    "snapshot.taken",
    "storage.after_draft_renamed",
    "storage.file_removed",
)


def damage(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """Damage packs of the last node, so that a majority of the disks stays intact."""
    if len(names) == 1:
        return
    how, share = rng.choice(("flip", "flip", "cut", "lose")), rng.choice((0.1, 0.5, 1.0))
    yield Fault(at, "damage_packs", (names[-1], how, share))
    if rng.random() < 0.5:
        yield Fault(at + 0.001, "cut_power", (names[-1],))
        yield Fault(at + draw_delay(rng, 2.0), "start_all")


def damage_sender(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """A leader with damaged packs must send a snapshot. The intact node may be isolated."""
    behind, intact = rng.sample(names[:-1], 2)
    yield Fault(at, "change_leader", (names[-1],))
    yield Fault(at + 0.2, "kill", (behind,))
    at += rng.uniform(1.0, 2.5)
    yield Fault(at, "damage_packs", (names[-1], rng.choice(("flip", "lose")), 1.0))
    yield Fault(at, "start_all")
    if rng.random() < 0.5:
        yield Fault(at + 0.01, "isolate", (intact,))
        yield Fault(at + rng.uniform(1.0, 5.0), "heal", ("isolate",))


def crash(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """Crash a node while it writes, fetches or deletes bodies."""
    point, passes = rng.choice((*body_points(), *_SNAPSHOT_POINTS)), rng.choice((1, 1, 3))
    how = rng.choice(("kill", "cut_power"))
    yield Fault(at, "crash", (draw_target(names, rng), point, passes, draw_delay(rng, 3.0), how))


def fail_writes(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """A disk has space for the log, but not for a pack."""
    yield Fault(at, "refuse_packs", (draw_target(names, rng),))
    yield Fault(at + draw_delay(rng), "mend_disks")


def refuse_packs(cluster: Cluster, name: Argument) -> None:
    node = cluster.named(str(name))
    node.host.disk.refuses_packs = True
    cluster.judge.excuses[node.name] = "its disk had no room for a pack"
    cluster.judge.health.disturb(node.name, until=float("inf"))


def damage_packs(cluster: Cluster, name: Argument, how: Argument, share: Argument) -> None:
    """Damage a share of a node's packs (files with large values). The node must keep running."""
    count = cluster.named(str(name)).host.disk.damage_packs(str(how), float(share))
    cluster.judge.counters["packs damaged"] += count


KINDS = (
    FaultKind(refuse_packs, "the disk of {0} has no room for files with large values"),
    FaultKind(damage_packs, "{2:.0%} of the files with large values on {0} are damaged"),
)
