"""The settings of Python's garbage collector in a node's process."""

from __future__ import annotations

import asyncio
import gc
import weakref

import pytest

from quorate.runtime import event_loop
from quorate.runtime.event_loop import OLD_MAX, YOUNG_MIN, Tidier, tidied
from tests.waiting import wait_until

PATIENCE_SECONDS = 20.0


@pytest.fixture(autouse=True)
def _frozen_again():
    """These tests thaw all objects of the process, which would slow down each later collection."""
    yield
    gc.freeze()


class Ring:
    """An object that refers to itself, so only the garbage collector frees it."""

    def __init__(self) -> None:
        self.itself = self


async def test_young_cycles_are_freed() -> None:
    gone = asyncio.Event()
    with tidied():
        ring = Ring()
        weakref.finalize(ring, gone.set)
        del ring
        kept = [[number] for number in range(YOUNG_MIN)]

        async with asyncio.timeout(PATIENCE_SECONDS):
            await gone.wait()

    assert len(kept) == YOUNG_MIN


async def test_cycles_that_were_in_use_when_young_are_freed_before_the_rest_is_frozen() -> None:
    gone, looked = asyncio.Event(), asyncio.Event()

    def looks(phase: str, _info: dict[str, int]) -> None:
        if phase == "stop":
            looked.set()

    with tidied():
        gc.callbacks.append(looks)
        ring = Ring()
        weakref.finalize(ring, gone.set)
        kept = [[number] for number in range(YOUNG_MIN)]
        async with asyncio.timeout(PATIENCE_SECONDS):
            await looked.wait()
        gc.callbacks.remove(looks)
        del ring
        kept += [[number] for number in range(OLD_MAX)]

        async with asyncio.timeout(PATIENCE_SECONDS):
            await gone.wait()

    assert kept


async def test_what_stays_is_frozen_and_thawed_at_the_end() -> None:
    with tidied():
        before = gc.get_freeze_count()
        kept = [[number] for number in range(2 * OLD_MAX)]

        await wait_until(lambda: gc.get_freeze_count() >= before + len(kept))
        assert not gc.isenabled()

    assert gc.isenabled()
    assert gc.get_freeze_count() == 0


def test_the_values_of_a_huge_body_are_collected_only_if_they_stay() -> None:
    tidier = Tidier()
    try:
        body = [[] for _ in range(200_000)]

        tidier.poll()
        at_first = gc.get_count()[0]
        for _ in range(200):
            tidier.poll()
        later = gc.get_count()[0]
    finally:
        gc.unfreeze()
        gc.enable()

    assert later < YOUNG_MIN < len(body) // 2 < at_first


@pytest.mark.parametrize(
    ("before", "after"), [(700, event_loop.WORKER_THRESHOLD), (50, 50), (0, 0)]
)
def test_a_worker_raises_only_the_default_threshold_of_the_collector(before, after):
    thresholds = gc.get_threshold()
    gc.set_threshold(before)
    try:
        event_loop.collect_less_often()

        assert gc.get_threshold()[0] == after
    finally:
        gc.unfreeze()
        gc.set_threshold(*thresholds)
