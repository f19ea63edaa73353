"""How the state of a backup is prepared for a new cluster."""

from __future__ import annotations

import pytest

from quorate.cluster.state_machine.commands import Refused
from quorate.cluster.state_machine.new_cluster import LEAP, leap
from quorate.cluster.state_machine.read_only.event_queries import (
    EventsAfter,
    EventsGone,
    GetEventSpan,
)
from tests.cluster.state_machine.conftest import Driver
from tests.cluster.state_machine.invariants import check

NOW_MS = 1_800_000_000_000


def restored(driver: Driver, *, wall_ms: int = NOW_MS) -> None:
    """Continue in a new cluster with the driver's state."""
    leap(driver.machine, log_index=driver.index, wall_ms=wall_ms)
    driver.index = driver.machine.applied_index


def test_log_positions_and_tokens_go_on_beyond_those_of_the_old_cluster() -> None:
    driver = Driver()
    driver.worker()
    driver.submit("a", "b")
    before = driver.token("a")

    restored(driver)
    driver.heartbeat("w", before)
    driver.complete("a")

    assert check(driver.machine) == []
    assert driver.index > NOW_MS
    assert before < LEAP < NOW_MS < driver.token("b")


def test_a_second_restore_uses_none_of_the_numbers_of_the_first() -> None:
    first, second = Driver(), Driver()

    restored(first)
    restored(second, wall_ms=NOW_MS + 60_000)

    assert second.index >= first.index + 60_000
    assert second.machine.state.newest_token >= first.machine.state.newest_token + 60_000


def test_the_distance_holds_even_if_the_clock_is_wrong() -> None:
    driver = Driver()
    driver.worker()
    before = driver.index

    restored(driver, wall_ms=0)

    assert driver.index == before + LEAP
    assert driver.machine.state.newest_token == LEAP


def test_readers_of_old_events_learn_that_these_are_gone() -> None:
    driver = Driver()
    driver.submit("a")
    old = driver.machine.answer(GetEventSpan()).newest

    restored(driver)

    assert isinstance(driver.machine.answer(EventsAfter(old, 10)), EventsGone)


def test_a_task_that_ran_returns_to_the_queue_once_its_worker_is_lost() -> None:
    driver = Driver()
    driver.worker()
    driver.submit("a")

    restored(driver)
    running = driver.status("a")
    driver.after(60_000)

    assert running == "processing"
    assert driver.status("a") == "pending"


@pytest.mark.slow
def test_an_old_token_ends_no_task_that_was_leased_anew() -> None:
    driver = Driver()
    driver.worker()
    driver.submit("a")
    restored(driver)
    driver.after(60_000)
    driver.worker("later")

    answers = [driver.complete("a", token) for token in range(1, 100)]

    assert all(isinstance(answer, Refused) for answer in answers)
    assert driver.token("a") > LEAP
