"""Fault generators: each yields one random fault, followed by the step that undoes it.

A generator gets the fault's start time, the names of the nodes and a random number generator. The
plan decides which generators a run uses, and how often. A fault's arguments are those of the
function in `injector.py` that has the name of its kind.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from quorate.chaos.simulation.faults import clocks
from quorate.chaos.simulation.faults.crash_points import points
from quorate.chaos.simulation.faults.fault import LEADER, Fault
from quorate.chaos.simulation.hosts.clock import Rng

FaultGenerator = Callable[[float, list[str], Rng], Iterator[Fault]]


def draw_target(names: list[str], rng: Rng) -> str:
    """A random target for a fault: the current leader, or any node."""
    return LEADER if rng.random() < 0.4 else rng.choice(names)


def draw_delay(rng: Rng, longest: float = 6.0) -> float:
    """A random duration, mostly short and sometimes long."""
    return rng.choice((0.05, 0.3, 1.0, 1.0)) * longest * rng.random()


def draw_clock_error(rng: Rng) -> float:
    """A random wall clock error in ms: half a second, ten minutes, an hour or two days."""
    return rng.choice((-1, 1)) * rng.choice((500.0, 600e3, 3.6e6, 172.8e6))


def kill(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    target = draw_target(names, rng)
    yield Fault(at, "kill", (target,))
    yield Fault(at + draw_delay(rng), "start_all")


def kill_many(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    for name in rng.sample(names, rng.randint(1, len(names))):
        yield Fault(at + rng.choice((0.0, 0.05)) * rng.random(), "kill", (name,))
    yield Fault(at + draw_delay(rng, 3.0), "start_all")


def power_cut(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    yield Fault(at, "cut_power", (draw_target(names, rng),))
    yield Fault(at + draw_delay(rng), "start_all")


def power_cut_many(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    for name in rng.sample(names, rng.randint(1, len(names))):
        yield Fault(at, "cut_power", (name,))
    yield Fault(at + draw_delay(rng, 3.0), "start_all")


def kill_then_power_cut(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """Restart processes so that they read unsynced data, then cut the power of their hosts."""
    for name in rng.sample(names, rng.randint(1, len(names))):
        yield Fault(at, "kill", (name,))
    restarted = at + draw_delay(rng, 1.0)
    yield Fault(restarted, "start_all")
    again = restarted + draw_delay(rng, 3.0)
    for name in rng.sample(names, rng.randint(1, len(names))):
        yield Fault(again, "cut_power", (name,))
    yield Fault(again + draw_delay(rng, 3.0), "start_all")


def leave(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    yield Fault(at, "stop", (draw_target(names, rng),))
    yield Fault(at + 0.2 + draw_delay(rng), "start_all")


def pause(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    yield Fault(at, "pause", (draw_target(names, rng), draw_delay(rng, 5.0)))


def isolate(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    yield Fault(at, "isolate", (draw_target(names, rng),))
    yield Fault(at + draw_delay(rng, 8.0), "heal", ("isolate",))


def halve(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    some = rng.sample(names, rng.randint(1, len(names)))
    yield Fault(at, "part", tuple(sorted(some)))
    yield Fault(at + draw_delay(rng, 8.0), "heal", ("part",))


def one_way(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    for _ in range(rng.randint(1, 3)):
        yield Fault(at, "cut", (draw_target(names, rng), rng.choice(names)))
    yield Fault(at + draw_delay(rng, 8.0), "heal", ("cut",))


def mute(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    kind = rng.choice(("mute", "deafen"))
    yield Fault(at, kind, (draw_target(names, rng),))
    yield Fault(at + draw_delay(rng, 8.0), "heal", (kind,))


def bridge(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """Split the nodes into two halves, except for one node that still reaches both halves."""
    yield Fault(at, "bridge", (draw_target(names, rng),))
    yield Fault(at + draw_delay(rng, 8.0), "heal", ("bridge",))


def ring(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """Cut links so that each node reaches a different majority."""
    if len(names) > 1:
        yield Fault(at, "ring")
    yield Fault(at + draw_delay(rng, 8.0), "heal", ("ring",))


def flap(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    target = draw_target(names, rng)
    for _ in range(rng.randint(3, 10)):
        yield Fault(at, "isolate", (target,))
        at += rng.uniform(0.05, 0.6)
        yield Fault(at, "heal", ("isolate",))
        at += rng.uniform(0.05, 0.6)


def reset(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    for _ in range(rng.randint(1, 4)):
        yield Fault(at, "reset", (draw_target(names, rng), rng.choice(names)))
        at += draw_delay(rng, 1.0)


def refuse(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    target = draw_target(names, rng)
    yield Fault(at, "refuse", (target,))
    yield Fault(at, "reset", (target, rng.choice(names)))
    yield Fault(at + draw_delay(rng), "heal", ("refuse",))


def slow_link(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    low = rng.choice((0.02, 0.1, 0.3))
    yield Fault(at, "slow_link", (draw_target(names, rng), low, low * rng.uniform(1, 3)))
    yield Fault(at + draw_delay(rng), "heal", ("slow_link",))


def throttle(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    yield Fault(at, "throttle", (draw_target(names, rng), rng.choice((3_000.0, 100_000.0))))
    yield Fault(at + draw_delay(rng), "heal", ("throttle",))


def slow_disk(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    low = rng.choice((0.02, 0.2, 0.8))
    yield Fault(at, "slow_disk", (draw_target(names, rng), low, low * rng.uniform(1, 3)))
    yield Fault(at + draw_delay(rng), "mend_disks")


def slow_leader(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """Slow down the leader's disk, or all disks, for long enough that a leader must react."""
    low = rng.choice((0.1, 0.3, 1.0))
    for target in names if rng.random() < 0.3 else [LEADER]:
        yield Fault(at, "slow_disk", (target, low, low * 1.5))
    yield Fault(at + rng.uniform(6.0, 16.0), "mend_disks")


def fail_sync(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    yield Fault(at, "fail_sync", (draw_target(names, rng),))


def fill_disk(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    yield Fault(at, "fill_disk", (draw_target(names, rng),))
    yield Fault(at + draw_delay(rng), "mend_disks")


def clock(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    yield Fault(at, "skew", (draw_target(names, rng), draw_clock_error(rng)))


def all_clocks(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    yield from rng.choice(clocks.GENERATORS)(at, names, rng)


def cut_clients(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    yield Fault(at, "cut_clients", (draw_target(names, rng),))
    yield Fault(at + draw_delay(rng), "heal", ("cut_clients",))


def wipe(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """Wipe the last node's disk. Always choosing that node keeps all other disks intact."""
    if len(names) > 1:
        yield Fault(at, "wipe", (names[-1],))
        yield Fault(at + draw_delay(rng, 2.0), "start_all")


def damage(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """Damage the last node's disk. Always choosing that node keeps a majority of disks intact."""
    if len(names) > 1:
        yield Fault(at, "kill", (names[-1],))
        yield Fault(at + 0.001, "flip_bit", (names[-1],))
        yield Fault(at + draw_delay(rng, 2.0), "start_all")


def damage_running(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """Damage the last node's disk while the node runs, and perhaps crash it during the repair."""
    if len(names) > 1:
        yield Fault(at, "flip_bit", (names[-1],))
        if rng.random() < 0.3:
            point = rng.choice(("log.after_segment_created", "log.after_segment_removed"))
            yield Fault(at, "crash", (names[-1], point, 1, draw_delay(rng, 2.0), "cut_power"))


def crash(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """Kill nodes, or cut their power, when they reach randomly chosen crash points."""
    for _ in range(rng.randint(1, 3)):
        passes = rng.choice((1, 1, 2, 10, 100))
        how = rng.choice(("kill", "cut_power"))
        target = draw_target(names, rng)
        yield Fault(at, "crash", (target, rng.choice(points()), passes, draw_delay(rng, 3.0), how))


def crash_while_forming(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """Like `crash`, but also crash nodes at the start of the run, while the cluster forms."""
    yield from crash(0.0, names, rng)
    yield from crash(at, names, rng)


def add(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:  # noqa: ARG001 - a generator
    yield Fault(at, "add_member")


def remove(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    yield Fault(at, "add_member")
    yield Fault(at + draw_delay(rng, 3.0), "remove_member", (draw_target(names, rng),))


def replace(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    yield Fault(at, "replace_member", (draw_target(names, rng),))


def change_leader(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    for _ in range(rng.randint(1, 3)):
        yield Fault(at, "change_leader", rng.choice(((), (rng.choice(names),))))
        at += draw_delay(rng, 1.0)


# A membership change can finish only if the disks of all other members are intact. So a plan has
# either membership changes or lost disks, never both.
CHANGES = (add, remove, replace)
LOSSES = (wipe, damage, damage_running)

GENERATORS: tuple[FaultGenerator, ...] = (
    kill,
    kill_many,
    power_cut,
    power_cut_many,
    kill_then_power_cut,
    leave,
    pause,
    isolate,
    halve,
    one_way,
    mute,
    bridge,
    ring,
    flap,
    reset,
    refuse,
    slow_link,
    throttle,
    slow_disk,
    fail_sync,
    fill_disk,
    clock,
    cut_clients,
    wipe,
    damage,
    damage_running,
    crash,
    crash_while_forming,
    add,
    remove,
    replace,
    change_leader,
    all_clocks,
    slow_leader,
)
