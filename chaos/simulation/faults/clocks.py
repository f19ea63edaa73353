"""Fault generators for the clocks of all hosts: they are behind and corrected, or hosts sleep."""

from __future__ import annotations

from collections.abc import Iterator

from quorate.chaos.simulation.faults.fault import LEADER, Fault
from quorate.chaos.simulation.hosts.clock import Rng

BEHIND_MS = (-3.6e6, -172.8e6)  # An hour, or two days.
SLEEP_MS = 120e3


def set_back(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """All clocks are set back, and corrected a few seconds later."""
    yield Fault(at, "skew_all", (rng.choice(BEHIND_MS),))
    yield from correct(at + rng.uniform(0.5, 4.0), names, rng)


def start_behind(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """The cluster is created on hosts whose clocks are behind. They are corrected at *at*."""
    yield Fault(0.0, "skew_all", (rng.choice(BEHIND_MS),))
    yield from correct(at, names, rng)


def boot_behind(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """After an outage, all hosts start with clocks that are behind, until NTP corrects them."""
    yield from outage(at, names, error_ms=rng.choice(BEHIND_MS))
    yield from correct(at + rng.uniform(2.0, 4.0), names, rng)


def correct_while_down(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """All clocks are set back, and are right again after an outage."""
    yield Fault(at, "skew_all", (rng.choice(BEHIND_MS),))
    yield from outage(at + rng.uniform(1.0, 3.0), names, error_ms=0.0)


def sleep(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:  # noqa: ARG001 - a generator
    """All hosts sleep for two minutes."""
    yield Fault(at, "sleep_all", (SLEEP_MS,))


def correct(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """Correct all clocks at once or one by one, sometimes while the leader changes."""
    yield from rng.choice(
        (
            (),
            (Fault(at, "change_leader"),),
            (Fault(at - 0.001, "kill", (LEADER,)), Fault(at + 1.0, "start_all")),
        )
    )
    spread = rng.choice((0.0, 0.0, 1.5))
    for name in names:
        yield Fault(at + spread * rng.random(), "correct_clock", (name,))


def outage(at: float, names: list[str], *, error_ms: float) -> Iterator[Fault]:
    """All nodes are down for two minutes, and start with clocks that have this error."""
    for name in names:
        yield Fault(at, "kill", (name,))
    yield Fault(at + 0.01, "sleep_all", (SLEEP_MS,))
    yield Fault(at + 0.01, "skew_all", (error_ms,))
    yield Fault(at + 0.02, "start_all")


GENERATORS = (set_back, start_behind, boot_behind, correct_while_down, sleep)
