"""Generators of wrong clocks that occur only in profiles."""

from __future__ import annotations

from collections.abc import Iterator

from quorate.chaos.simulation.faults.clocks import BEHIND_MS, correct, outage
from quorate.chaos.simulation.faults.fault import Fault
from quorate.chaos.simulation.faults.generators import draw_clock_error
from quorate.chaos.simulation.hosts.clock import Rng

# `correct_in_steps` begins by this second of a run or not at all, because lost time shows only if
# the clocks are right again before the run ends.
STEPS_BEGIN_BY = 10.0


def correct_in_steps(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """All clocks are two days behind, then one hour, maybe after an outage, and then right."""
    if at > STEPS_BEGIN_BY:
        return
    yield Fault(at, "skew_all", (min(BEHIND_MS),))
    at += rng.uniform(1.0, 3.0)
    if rng.random() < 0.5:
        yield from outage(at, names, error_ms=max(BEHIND_MS))
    else:
        yield Fault(at, "skew_all", (max(BEHIND_MS),))
    yield from correct(at + rng.uniform(2.0, 4.0), names, rng)


def skew_leader(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """A node with a wrong wall clock briefly leads. Sometimes all nodes are then killed."""
    one, other = rng.sample(names, 2)
    yield Fault(0.0, "skew", (one, draw_clock_error(rng)))  # It is wrong from the first entry on.
    # This step ends the previous clock error. If another node's clock is wrong, `skew` corrects
    # that clock instead of changing the clock of `other`.
    yield Fault(at - 1.0, "skew", (other, 0.0))
    yield Fault(at, "skew", (other, draw_clock_error(rng)))
    yield Fault(at, "change_leader", (other,))
    if rng.random() < 0.5:
        at += rng.uniform(0.2, 0.6)
        for name in names:
            yield Fault(at, "kill", (name,))
        yield Fault(at + rng.uniform(3.5, 5.0), "start_all")


# *names* is not needed, because this fault affects all nodes.
def skew_all_clocks(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:  # noqa: ARG001
    """All wall clocks are wrong by an hour for a while.

    An hour is shorter than the retention time, so no finished task is removed early.
    """
    yield Fault(at, "skew_all", (rng.choice((-3.6e6, 3.6e6)),))
    yield Fault(at + rng.uniform(1.0, 3.0), "skew_all", (0.0,))
