"""The cluster tells which missing tasks it may have finished and removed."""

import pytest

from quorate.base.values.rule_versions import FORGOTTEN_FROM
from quorate.cluster.state_machine.commands import RaiseVersion, SetCalendar
from quorate.cluster.state_machine.idempotency.records import DeletedTasks
from quorate.cluster.state_machine.operations.commands import PurgeQueue
from quorate.cluster.state_machine.scheduling.commands import BeginTerm
from quorate.cluster.state_machine.tasks.commands import Cancel, DeleteTask
from quorate.cluster.state_machine.tasks.forgetting import FindForgotten, MissingTask
from tests.cluster.state_machine.archive.archiving import Archiving
from tests.cluster.state_machine.conftest import Driver
from tests.cluster.state_machine.copying import copy_of

HOUR = 3_600_000
DAY = 24 * HOUR


@pytest.fixture(params=[Driver, Archiving])
def driver(request):
    return request.param()


def is_in_doubt(driver, since_ms, *, retention_ms=DAY, task_id="x", has_dates=False):
    query = FindForgotten((MissingTask(task_id, since_ms, retention_ms),), has_dates)
    return copy_of(driver.machine).answer(query) == (task_id,)


def complete(driver, task_id, **options):
    """Return the time of the end. An archive has the task afterwards."""
    driver.worker(f"w{driver.index}")
    driver.submit(task_id, **options)
    driver.complete(task_id)
    ended_ms = driver.wall_ms
    driver.after(1_000)
    return ended_ms


def test_only_a_task_that_may_have_ended_before_the_last_removed_one_is_in_doubt(driver):
    ended_ms = complete(driver, "a")
    assert not is_in_doubt(driver, ended_ms)

    driver.after(5 * DAY)

    assert is_in_doubt(driver, ended_ms)
    assert not is_in_doubt(driver, ended_ms + 1)


def test_a_short_retention_casts_no_doubt_on_longer_ones(driver):
    since_ms = driver.wall_ms
    driver.after(2 * DAY)

    complete(driver, "a", retention_ms=0)

    assert is_in_doubt(driver, since_ms, retention_ms=0)
    assert not is_in_doubt(driver, since_ms)


def test_a_task_is_not_in_doubt_within_its_own_retention(driver):
    ended_ms = complete(driver, "a", retention_ms=DAY - HOUR)

    driver.after(DAY - HOUR)

    assert is_in_doubt(driver, ended_ms, retention_ms=DAY - HOUR)
    assert not is_in_doubt(driver, ended_ms)


def test_an_eviction_casts_doubt_on_every_retention(driver):
    ended_ms = complete(driver, "a", retention_ms=HOUR)

    driver.do(BeginTerm("n1", memory_bytes_max=1))
    driver.after(1)

    assert driver.find("a") is None
    assert is_in_doubt(driver, ended_ms)
    assert not is_in_doubt(driver, ended_ms + 1)


def test_the_deletion_of_a_completed_task_casts_doubt_but_not_on_deleted_ones(driver):
    driver.submit("purged", queue="other")
    ended_ms = complete(driver, "a")
    driver.do(PurgeQueue("o", "other"))
    assert not is_in_doubt(driver, ended_ms)

    driver.do(DeleteTask("a"))

    assert is_in_doubt(driver, ended_ms, task_id="a")
    assert not is_in_doubt(driver, ended_ms, task_id="purged")


def test_a_deleted_task_that_came_back_and_has_run_is_in_doubt(driver):
    since_ms = driver.wall_ms
    driver.submit("a")
    driver.do(DeleteTask("a"))
    driver.machine.state.of(DeletedTasks).forgotten_ms = 7

    complete(driver, "a")
    driver.after(DAY)

    assert is_in_doubt(driver, since_ms, task_id="a")
    assert copy_of(driver.machine).state.of(DeletedTasks).forgotten_ms == 7


def test_dates_follow_the_calendar(driver):
    driver.do(SetCalendar(HOUR))
    date_ms = complete(driver, "a") + HOUR

    driver.after(DAY)

    assert is_in_doubt(driver, date_ms, has_dates=True)
    assert not is_in_doubt(driver, date_ms + 1, has_dates=True)


@pytest.mark.parametrize("has_removed", [False, True])
def test_what_earlier_rules_have_removed_may_have_ended_until_the_upgrade(has_removed):
    driver = Driver(FORGOTTEN_FROM - 1)
    driver.submit("a", retention_ms=0 if has_removed else DAY)
    driver.do(Cancel("a"))
    driver.after(HOUR)

    driver.do(RaiseVersion(FORGOTTEN_FROM))

    assert is_in_doubt(driver, driver.wall_ms) == has_removed
    assert not is_in_doubt(driver, driver.wall_ms + 1)
