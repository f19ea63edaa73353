"""Generators of faults that concern packs, the files in which nodes store large bodies."""

from __future__ import annotations

from collections.abc import Iterator

from quorate.chaos.simulation.faults.crash_points import body_points
from quorate.chaos.simulation.faults.fault import Fault
from quorate.chaos.simulation.faults.generators import a_while, target_of
from quorate.chaos.simulation.hosts.clock import Dice

# At these points, a node also changes which files hold its bodies.
_SNAPSHOT_POINTS = (
    "snapshot.before_install",
    "snapshot.before_received_committed",
    "snapshot.taken",
    "storage.after_draft_renamed",
    "storage.file_removed",
)


def damage(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    """Damage packs of the last node, so that a majority of the disks stays intact."""
    if len(names) == 1:
        return
    how, share = roll.choice(("flip", "flip", "cut", "lose")), roll.choice((0.1, 0.5, 1.0))
    yield Fault(at, "damage_packs", (names[-1], how, share))
    if roll.random() < 0.5:
        yield Fault(at + 0.001, "cut_power", (names[-1],))
        yield Fault(at + a_while(roll, 2.0), "start_all")


def damage_sender(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    """A leader with damaged packs must send a snapshot. The intact copy may be away meanwhile."""
    behind, intact = roll.sample(names[:-1], 2)
    yield Fault(at, "change_leader", (names[-1],))
    yield Fault(at + 0.2, "kill", (behind,))
    at += roll.uniform(1.0, 2.5)
    yield Fault(at, "damage_packs", (names[-1], roll.choice(("flip", "lose")), 1.0))
    yield Fault(at, "start_all")
    if roll.random() < 0.5:
        yield Fault(at + 0.01, "isolate", (intact,))
        yield Fault(at + roll.uniform(1.0, 5.0), "heal", ("isolate",))


def crash(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    """End a node while it writes, fetches or deletes bodies."""
    point, passes = roll.choice((*body_points(), *_SNAPSHOT_POINTS)), roll.choice((1, 1, 3))
    how = roll.choice(("kill", "cut_power"))
    yield Fault(at, "crash", (target_of(names, roll), point, passes, a_while(roll, 3.0), how))


def fail_writes(at: float, names: list[str], roll: Dice) -> Iterator[Fault]:
    """A disk has room for the log, but not for a pack."""
    yield Fault(at, "refuse_packs", (target_of(names, roll),))
    yield Fault(at + a_while(roll), "mend_disks")
