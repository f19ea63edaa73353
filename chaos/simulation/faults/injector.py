"""Injects faults into a simulated cluster: one function for each kind of fault.

A function's name is the `Fault.kind` that plans store. `wording.py` describes what each kind does.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import permutations, product
from typing import TYPE_CHECKING

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.chaos.simulation.faults.corruption import corrupt
from quorate.chaos.simulation.faults.crash_points import CRASH
from quorate.chaos.simulation.faults.fault import Argument
from quorate.chaos.simulation.faults.wording import ENDINGS, moment_of
from quorate.chaos.simulation.hosts.network import Link, both_ways

if TYPE_CHECKING:
    from quorate.chaos.simulation.hosts.cluster import Cluster


def kill(cluster: Cluster, name: Argument) -> None:
    cluster.named(str(name)).kill()


def cut_power(cluster: Cluster, name: Argument) -> None:
    cluster.named(str(name)).cut_power()


def crash(
    cluster: Cluster,
    name: Argument,
    point: Argument,
    count: Argument,
    seconds: Argument,
    how: Argument,
) -> None:
    """Kill the node at a crash point, or cut its power, and restart it after *seconds*.

    The node dies when it reaches the point for the *count*-th time. A restart does not reset this
    count.
    """
    node = cluster.named(str(name))
    end = {"kill": node.kill, "cut_power": node.cut_power}[str(how)]

    def die(reached: str) -> None:
        cluster.judge.counters[CRASH + reached] += 1
        end(f"{ENDINGS[str(how)]}, just as it {moment_of(reached)}")
        cluster.world.after(float(seconds), node.start)

    cluster.crashes.arm(node.name, str(point), count=int(count), die=die)


def stop(cluster: Cluster, name: Argument) -> None:
    node = cluster.named(str(name))
    cluster.judge.health.disturb(node.name)
    node.stop()


def start_all(cluster: Cluster) -> None:
    for node in cluster.nodes:
        node.start()


def upgrade(cluster: Cluster, name: Argument) -> None:
    """Install the newest release on a node, and restart the node if it runs."""
    node = cluster.named(str(name))
    node.install(NEWEST_VERSION)
    if node.is_up:
        node.kill("upgrade")
        node.start()


def pause(cluster: Cluster, name: Argument, seconds: Argument) -> None:
    node = cluster.named(str(name))
    if node.process is not None:
        node.process.pause()
        cluster.judge.observer.paused(node, float(seconds))
        cluster.world.after(float(seconds), node.process.resume)
        cluster.judge.health.disturb(node.name, until=cluster.world.now + float(seconds))


def isolate(cluster: Cluster, name: Argument) -> None:
    node = cluster.named(str(name))
    cluster.cut("isolate", both_ways([node.name], cluster.others(node)))


def part(cluster: Cluster, *names: Argument) -> None:
    here = [str(name) for name in names]
    there = [node.name for node in cluster.nodes if node.name not in here]
    cluster.cut("part", both_ways(here, there))


def cut(cluster: Cluster, source: Argument, target: Argument) -> None:
    cluster.cut("cut", [(cluster.named(str(source)).name, cluster.named(str(target)).name)])


def mute(cluster: Cluster, name: Argument) -> None:
    node = cluster.named(str(name))
    cluster.cut("mute", product([node.name], cluster.others(node)))


def deafen(cluster: Cluster, name: Argument) -> None:
    node = cluster.named(str(name))
    cluster.cut("deafen", product(cluster.others(node), [node.name]))


def bridge(cluster: Cluster, name: Argument) -> None:
    others = cluster.others(cluster.named(str(name)))
    here, there = others[::2], others[1::2]
    cluster.cut("bridge", both_ways(here, there))


def ring(cluster: Cluster) -> None:
    """Arrange the nodes in a ring, and cut links so that each reaches only its two neighbours."""
    count = len(cluster.nodes)
    cut = [
        (a.name, b.name)
        for (i, a), (j, b) in permutations(enumerate(cluster.nodes), 2)
        if min((i - j) % count, (j - i) % count) > 1
        # In a ring of three, all nodes are neighbours, so cut each link in one direction.
        or (count == 3 and (j - i) % count == 2)
    ]
    cluster.cut("ring", cut)


def reset(cluster: Cluster, name: Argument, other: Argument) -> None:
    pair = cluster.named(str(name)).name, cluster.named(str(other)).name
    cluster.network.reset(*pair)
    cluster.judge.health.disturb_pairs([pair])


def refuse(cluster: Cluster, name: Argument) -> None:
    node = cluster.named(str(name))
    directions = both_ways([node.name], cluster.others(node))
    cluster.network.refusals.update(directions)
    cluster.judge.health.disturb_pairs(directions)


def slow_link(cluster: Cluster, name: Argument, low: Argument, high: Argument) -> None:
    cluster.change_links(cluster.named(str(name)), Link((float(low), float(high))))


def slow_way(
    cluster: Cluster, source: Argument, target: Argument, low: Argument, high: Argument
) -> None:
    """Delay the messages in one direction by *low* to *high* seconds."""
    direction = cluster.named(str(source)).name, cluster.named(str(target)).name
    cluster.network.unusual[direction] = Link((float(low), float(high)))
    cluster.judge.health.disturb_pairs([direction])


def throttle(cluster: Cluster, name: Argument, bytes_per_second: Argument) -> None:
    link = Link(cluster.plan.latency, float(bytes_per_second))
    cluster.change_links(cluster.named(str(name)), link)


def cut_clients(cluster: Cluster, name: Argument) -> None:
    node = cluster.named(str(name))
    cluster.cut("cut_clients", both_ways([node.name], cluster.clients))


def heal(cluster: Cluster, kind: Argument | None = None) -> None:
    """Undo the network faults of *kind*, or of every kind."""
    network = cluster.network
    if kind in (None, "refuse"):
        cluster.judge.health.disturb_pairs(sorted(network.refusals))
        network.refusals.clear()
    if kind in (None, "slow_link", "slow_way", "throttle"):
        cluster.judge.health.disturb_pairs(sorted(network.unusual))
        network.unusual.clear()
    for cut_kind in cluster.cut_kinds if kind is None else [str(kind)]:
        cluster.heal_cuts(cut_kind)


def slow_disk(cluster: Cluster, name: Argument, low: Argument, high: Argument) -> None:
    node = cluster.named(str(name))
    node.host.disk.sync_seconds = (float(low), float(high))
    cluster.judge.health.disturb(node.name, until=float("inf"))


def fail_sync(cluster: Cluster, name: Argument) -> None:
    node = cluster.named(str(name))
    node.host.disk.fails_next_sync = True
    cluster.judge.excuses[node.name] = "its fdatasync failed"
    cluster.judge.health.disturb(node.name)


def fill_disk(cluster: Cluster, name: Argument) -> None:
    node = cluster.named(str(name))
    node.host.disk.is_full = True
    cluster.judge.excuses[node.name] = "its disk was full"
    cluster.judge.health.disturb(node.name, until=float("inf"))


def mend_disks(cluster: Cluster) -> None:
    for node in cluster.nodes:
        disk = node.host.disk
        disk.is_full = disk.refuses_packs = disk.fails_next_sync = False
        if disk.sync_seconds != cluster.plan.sync_seconds or node.name in cluster.judge.excuses:
            disk.sync_seconds = cluster.plan.sync_seconds
            cluster.judge.health.mend(node.name)


def flip_bit(cluster: Cluster, name: Argument) -> None:
    if not cluster.judge.ledger:
        return  # A new cluster cannot form unless all of its disks are intact.
    node = cluster.named(str(name))
    where = node.host.disk.flip_bit()
    if where is not None:
        cluster.judge.excuses[node.name] = where


def wipe(cluster: Cluster, name: Argument) -> None:
    if not cluster.judge.ledger:
        return  # A new cluster cannot form unless all of its disks are intact.
    node = cluster.named(str(name))
    node.kill()
    node.host.disk.wipe()


def skew(cluster: Cluster, name: Argument, milliseconds: Argument) -> None:
    """Set the error of one node's wall clock.

    If another node's clock is already wrong, correct that clock instead and change nothing else.
    """
    node = cluster.named(str(name))
    wrong = [other for other in cluster.nodes if other.host.skew_ms and other is not node]
    for other in wrong:
        other.host.skew_ms = 0
    if not wrong:
        node.host.skew_ms = int(milliseconds)


def skew_all(cluster: Cluster, milliseconds: Argument) -> None:
    """Give every wall clock the same error. An error of 0 corrects them all."""
    for node in cluster.nodes:
        node.host.skew_ms = int(milliseconds)


def correct_clock(cluster: Cluster, name: Argument) -> None:
    """Correct the wall clock of one node, and leave the others as they are."""
    cluster.named(str(name)).host.skew_ms = 0


def sleep_all(cluster: Cluster, milliseconds: Argument) -> None:
    """Let real time pass while no host runs. The monotonic clocks do not count it."""
    cluster.world.slept_ms += int(milliseconds)


def add_member(cluster: Cluster) -> None:
    cluster.operator.add()


def remove_member(cluster: Cluster, name: Argument) -> None:
    cluster.operator.remove(cluster.named(str(name)))


def replace_member(cluster: Cluster, name: Argument) -> None:
    cluster.operator.replace(cluster.named(str(name)))


def change_leader(cluster: Cluster, name: Argument | None = None) -> None:
    cluster.operator.change_leader(None if name is None else cluster.named(str(name)))


# `load_workloads` adds those of features.
KINDS: dict[str, Callable[..., None]] = {
    inject.__name__: inject
    for inject in (
        kill, cut_power, stop, start_all, pause, isolate, part, cut, mute, deafen, bridge, ring,
        reset, refuse, slow_link, slow_way, throttle, cut_clients, heal, slow_disk, fail_sync,
        fill_disk, mend_disks, flip_bit, wipe, skew, skew_all, crash, add_member, remove_member,
        replace_member, change_leader, correct_clock, sleep_all, upgrade, corrupt,
    )
}  # fmt: skip
