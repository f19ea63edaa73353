"""Fault generators: each yields one random fault, followed by the step that undoes it.

A generator gets the fault's start time, the names of the nodes and a random number generator. The
plan decides which generators a run uses, and how often.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from quorate.chaos.simulation.faults import clocks
from quorate.chaos.simulation.faults.crash_points import points
from quorate.chaos.simulation.faults.fault import LEADER, Fault
from quorate.chaos.simulation.hosts.clock import Dice

FaultGenerator = Callable[[float, list[str], Dice], Iterator[Fault]]


def target_of(names: list[str], roll: Dice) -> str:
    return LEADER if roll.random() < 0.4 else roll.choice(names)


def a_while(roll: Dice, longest: float = 6.0) -> float:
    """A random duration, mostly short and sometimes long."""
    return roll.choice((0.05, 0.3, 1.0, 1.0)) * longest * roll.random()


def an_error(roll: Dice) -> float:
    """A random wall clock error in ms: half a second, ten minutes, an hour or two days."""
    return roll.choice((-1, 1)) * roll.choice((500.0, 600e3, 3.6e6, 172.8e6))


def kill(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    target = target_of(names, roll)
    yield Fault(at, "kill", (target,))
    yield Fault(at + a_while(roll), "start_all")


def relapse(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    """Kill the first node again and again, each time soon after it could have become the leader."""
    for number in range(6):
        killed_at = at + number * roll.uniform(13.5, 14.0)
        yield Fault(killed_at, "kill", (names[0],))
        yield Fault(killed_at + 0.3, "start_all")


def kill_many(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    for name in roll.sample(names, roll.randint(1, len(names))):
        yield Fault(at + roll.choice((0.0, 0.05)) * roll.random(), "kill", (name,))
    yield Fault(at + a_while(roll, 3.0), "start_all")


def power_cut(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    yield Fault(at, "cut_power", (target_of(names, roll),))
    yield Fault(at + a_while(roll), "start_all")


def power_cut_many(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    for name in roll.sample(names, roll.randint(1, len(names))):
        yield Fault(at, "cut_power", (name,))
    yield Fault(at + a_while(roll, 3.0), "start_all")


def kill_then_power_cut(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    """Restart processes so that they read unsynced data, then cut the power of their hosts."""
    for name in roll.sample(names, roll.randint(1, len(names))):
        yield Fault(at, "kill", (name,))
    restarted = at + a_while(roll, 1.0)
    yield Fault(restarted, "start_all")
    again = restarted + a_while(roll, 3.0)
    for name in roll.sample(names, roll.randint(1, len(names))):
        yield Fault(again, "cut_power", (name,))
    yield Fault(again + a_while(roll, 3.0), "start_all")


def leave(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    yield Fault(at, "stop", (target_of(names, roll),))
    yield Fault(at + 0.2 + a_while(roll), "start_all")


def pause(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    yield Fault(at, "pause", (target_of(names, roll), a_while(roll, 5.0)))


def isolate(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    yield Fault(at, "isolate", (target_of(names, roll),))
    yield Fault(at + a_while(roll, 8.0), "heal", ("isolate",))


def halve(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    some = roll.sample(names, roll.randint(1, len(names)))
    yield Fault(at, "part", tuple(sorted(some)))
    yield Fault(at + a_while(roll, 8.0), "heal", ("part",))


def one_way(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    for _ in range(roll.randint(1, 3)):
        yield Fault(at, "cut", (target_of(names, roll), roll.choice(names)))
    yield Fault(at + a_while(roll, 8.0), "heal", ("cut",))


def mute(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    kind = roll.choice(("mute", "deafen"))
    yield Fault(at, kind, (target_of(names, roll),))
    yield Fault(at + a_while(roll, 8.0), "heal", (kind,))


def bridge(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    """Split the nodes into two halves, except for one node that still reaches both halves."""
    yield Fault(at, "bridge", (target_of(names, roll),))
    yield Fault(at + a_while(roll, 8.0), "heal", ("bridge",))


def ring(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    """Cut links so that each node reaches a different majority."""
    if len(names) > 1:
        yield Fault(at, "ring")
    yield Fault(at + a_while(roll, 8.0), "heal", ("ring",))


def flap(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    target = target_of(names, roll)
    for _ in range(roll.randint(3, 10)):
        yield Fault(at, "isolate", (target,))
        at += roll.uniform(0.05, 0.6)
        yield Fault(at, "heal", ("isolate",))
        at += roll.uniform(0.05, 0.6)


def reset(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    for _ in range(roll.randint(1, 4)):
        yield Fault(at, "reset", (target_of(names, roll), roll.choice(names)))
        at += a_while(roll, 1.0)


def refuse(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    target = target_of(names, roll)
    yield Fault(at, "refuse", (target,))
    yield Fault(at, "reset", (target, roll.choice(names)))
    yield Fault(at + a_while(roll), "heal", ("refuse",))


def slow_link(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    low = roll.choice((0.02, 0.1, 0.3))
    yield Fault(at, "slow_link", (target_of(names, roll), low, low * roll.uniform(1, 3)))
    yield Fault(at + a_while(roll), "heal", ("slow_link",))


def throttle(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    yield Fault(at, "throttle", (target_of(names, roll), roll.choice((3_000.0, 100_000.0))))
    yield Fault(at + a_while(roll), "heal", ("throttle",))


def slow_disk(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    low = roll.choice((0.02, 0.2, 0.8))
    yield Fault(at, "slow_disk", (target_of(names, roll), low, low * roll.uniform(1, 3)))
    yield Fault(at + a_while(roll), "mend_disks")


def slow_leader(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    """Slow down the leader's disk, or all disks, for long enough that a leader must react."""
    low = roll.choice((0.1, 0.3, 1.0))
    for target in names if roll.random() < 0.3 else [LEADER]:
        yield Fault(at, "slow_disk", (target, low, low * 1.5))
    yield Fault(at + roll.uniform(6.0, 16.0), "mend_disks")


def fail_sync(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    yield Fault(at, "fail_sync", (target_of(names, roll),))


def fill_disk(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    yield Fault(at, "fill_disk", (target_of(names, roll),))
    yield Fault(at + a_while(roll), "mend_disks")


def clock(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    yield Fault(at, "skew", (target_of(names, roll), an_error(roll)))


def all_clocks(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    yield from roll.choice(clocks.GENERATORS)(at, names, roll)


def cut_clients(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    yield Fault(at, "cut_clients", (target_of(names, roll),))
    yield Fault(at + a_while(roll), "heal", ("cut_clients",))


def wipe(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    """Wipe the last node's disk. Always choosing that node keeps all other disks intact."""
    if len(names) > 1:
        yield Fault(at, "wipe", (names[-1],))
        yield Fault(at + a_while(roll, 2.0), "start_all")


def damage(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    """Damage the last node's disk. Always choosing that node keeps a majority of disks intact."""
    if len(names) > 1:
        yield Fault(at, "kill", (names[-1],))
        yield Fault(at + 0.001, "flip_bit", (names[-1],))
        yield Fault(at + a_while(roll, 2.0), "start_all")


def damage_running(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    """Damage the last node's disk while the node runs, and perhaps crash it during the repair."""
    if len(names) > 1:
        yield Fault(at, "flip_bit", (names[-1],))
        if roll.random() < 0.3:
            point = roll.choice(("log.after_segment_created", "log.after_segment_removed"))
            yield Fault(at, "crash", (names[-1], point, 1, a_while(roll, 2.0), "cut_power"))


def crash(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    """Kill nodes, or cut their power, when they reach randomly chosen crash points."""
    for _ in range(roll.randint(1, 3)):
        passes = roll.choice((1, 1, 2, 10, 100))
        how = roll.choice(("kill", "cut_power"))
        target = target_of(names, roll)
        yield Fault(at, "crash", (target, roll.choice(points()), passes, a_while(roll, 3.0), how))


def crash_while_forming(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    """Like `crash`, but also crash nodes at the start of the run, while the cluster forms."""
    for fault in crash(0.0, names, roll):
        yield fault
    for fault in crash(at, names, roll):
        yield fault


def add(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:  # noqa: ARG001 - a generator
    yield Fault(at, "add_member")


def remove(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    yield Fault(at, "add_member")
    yield Fault(at + a_while(roll, 3.0), "remove_member", (target_of(names, roll),))


def replace(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    yield Fault(at, "replace_member", (target_of(names, roll),))


def change_leader(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    for _ in range(roll.randint(1, 3)):
        yield Fault(at, "change_leader", roll.choice(((), (roll.choice(names),))))
        at += a_while(roll, 1.0)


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
