"""When a write waits for another one, in virtual time."""

import asyncio

import pytest

from quorate.chaos.simulation.hosts.clock import World
from quorate.chaos.simulation.hosts.event_loop import SimulatedLoop
from quorate.cluster.replication.lingering import (
    LINGER_SECONDS,
    PAUSE_SECONDS,
    TIMEOUT_COST,
    Lingering,
)

GAP = LINGER_SECONDS / 4


def waits(*steps):
    """For each number, let that time pass and submit. For each None, see how long a write waits."""
    world, held, seconds = World(), [], []

    async def main():
        def dispatch():
            lingering.dispatched()
            seconds.extend(world.now - since for since in held)
            held.clear()

        lingering = Lingering(dispatch)
        for step in steps:
            if step is None:
                held.append(world.now)
                lingering.hold()
            else:
                await asyncio.sleep(step)
                lingering.submitted()
                dispatch()

    SimulatedLoop(world, "node").start(main())
    world.run(10)
    return pytest.approx(seconds, abs=GAP / 2)


def test_no_write_waits_while_submissions_are_rare():
    assert waits(None, 0.02, None, 0.02, None) == [0, 0, 0]


def test_writes_wait_for_the_next_of_frequent_submissions():
    assert waits(GAP, GAP, None, None, GAP) == [GAP, GAP]


def test_a_wait_in_vain_stops_the_waiting_for_a_while():
    steps = (GAP, GAP, None, 0.02, GAP, None, PAUSE_SECONDS, GAP, None, GAP)

    assert waits(*steps) == [LINGER_SECONDS, 0, GAP]


def test_shared_entries_make_up_for_a_wait_in_vain():
    steps = (GAP, GAP, *(None, GAP) * TIMEOUT_COST, None, 0.02, GAP, None, GAP)

    assert waits(*steps) == [*[GAP] * TIMEOUT_COST, LINGER_SECONDS, GAP]
