"""How long tasks of each type waited and ran."""

import pytest

from quorate.cluster.state_machine.records.durations import BOUNDS_MS, OTHER, TYPES_MAX
from quorate.cluster.state_machine.scheduling.commands import BeginTerm
from quorate.cluster.state_machine.tasks.commands import Release
from quorate.cluster.state_machine.tasks.queries import ListDurations
from tests.cluster.state_machine.copying import copy_of


@pytest.fixture
def driver(driver):
    """A driver whose workers need no heartbeats."""
    driver.do(BeginTerm(lease_ms=100_000_000, heartbeat_ms=5_000, memory_bytes_max=1 << 30))
    return driver


def rows(driver):
    return {row.type: row for row in driver.machine.answer(ListDurations())}


def counted(durations):
    """The total duration, and the upper bound of the histogram bucket of each duration."""
    total_ms, counts = durations
    bounds = [*BOUNDS_MS, None]
    return total_ms, [
        bound for bound, count in zip(bounds, counts, strict=True) for _ in range(count)
    ]


def test_a_task_waits_from_when_it_is_ready_and_runs_from_when_it_is_leased(driver):
    driver.submit("a", type="resize", priority=3)
    driver.after(90)
    driver.worker()
    driver.after(2_000)
    driver.complete("a")

    resize = rows(driver)["resize"]
    assert counted(resize.waited) == (90, [100])
    assert counted(resize.ran) == (2_000, [2_500])
    assert resize.failed_ever == 0


def test_the_delay_of_a_retry_is_no_waiting_time(driver):
    driver.worker()
    driver.submit("a", max_attempts=2)
    driver.after(7_200_000)
    driver.fail("a")
    driver.after(3_600_000)
    driver.after(10)
    driver.complete("a")

    (row,) = rows(driver).values()
    assert counted(row.waited) == (0, [5, 5])
    assert counted(row.ran) == (7_200_010, [10, None])
    assert row.failed_ever == 1


def test_a_task_that_a_worker_returns_is_not_counted_again(driver):
    driver.worker()
    driver.submit("a")
    driver.after(1_000)
    driver.do(Release("a", driver.token("a")))

    assert driver.status("a") == "processing"  # The worker has the task again.
    (row,) = rows(driver).values()
    assert counted(row.waited) == (0, [5])
    assert counted(row.ran) == (0, [])


@pytest.mark.slow
def test_only_so_many_types_are_counted_apart(driver):
    driver.worker(slots=TYPES_MAX + 3)
    for number in range(TYPES_MAX + 3):
        driver.submit(f"{number}", type=f"type{number}")

    found = rows(driver)
    assert len(found) == TYPES_MAX + 1
    assert counted(found["type0"].waited) == (0, [5])
    assert counted(found[OTHER].waited) == (0, [5, 5, 5])


def test_a_copy_goes_on_counting(driver):
    driver.worker(slots=2)
    driver.submit("a", "b")
    driver.after(20)
    driver.complete("a")
    before = rows(driver)

    driver.machine = copy_of(driver.machine)

    assert rows(driver) == before
    driver.complete("b")
    assert counted(rows(driver)["t"].ran) == (40, [25, 25])
