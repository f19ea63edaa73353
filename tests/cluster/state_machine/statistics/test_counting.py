"""What the statistics count, and that snapshots keep it."""

import pytest

from quorate.base.values.new_task import NewTask
from quorate.base.values.rule_versions import NEWEST_VERSION, STATISTICS_FROM
from quorate.cluster.state_machine.handlers import QUERIES
from quorate.cluster.state_machine.records import durations
from quorate.cluster.state_machine.scheduling.commands import BeginTerm
from quorate.cluster.state_machine.scope import UsesQueue
from quorate.cluster.state_machine.statistics.queries import GetStatistics
from quorate.cluster.state_machine.statistics.records import OTHER, merged
from quorate.cluster.state_machine.tasks.commands import Complete, Submit
from quorate.cluster.state_machine.tasks.queries import ListDurations
from tests.cluster.state_machine.conftest import Driver
from tests.cluster.state_machine.copying import copy_of


@pytest.fixture
def counting(driver):
    driver.do(BeginTerm(lease_ms=100_000_000, heartbeat_ms=5_000, memory_bytes_max=1 << 30))
    return driver


def rows(driver, table):
    return merged(each.packed for each in driver.machine.answer(GetStatistics(table, 1)).periods)


def test_earlier_rules_count_nothing():
    driver = Driver(STATISTICS_FROM - 1)
    driver.worker()
    driver.submit("a")
    driver.fail("a", retry=False)

    assert rows(driver, "types") == rows(driver, "queues") == {}


def test_an_attempt_counts_once_for_its_queue_its_type_and_version_and_its_tenant(counting):
    counting.submit("a", "b", tenant="acme", priority=3)
    counting.after(7)
    counting.worker(code_version="v1")
    counting.after(3)
    counting.complete("a")
    counting.complete("a")
    counting.after(120_000)
    counting.fail("b", retry=False)

    row = rows(counting, "types")["default", "t", "v1"]
    assert (row.completed, row.failed, row.failed_attempts) == (1, 1, 1)
    assert (row.waited, row.busy_ms) == ({7: 1, 10: 1}, 120_003)
    assert row.last_ms - row.first_ms == 120_000
    assert rows(counting, "tenants")["default", "acme", ""].plain == row.plain
    queue = rows(counting, "queues")["default", "", ""]
    assert (queue.submitted, queue.completed, queue.failed, queue.running) == (2, 1, 1, 1)


def test_a_snapshot_has_the_open_and_the_closed_periods(counting):
    counting.worker()
    for name in "abc":
        counting.submit(name)
        counting.after(200_000)
        counting.fail(name, retry=False)

    copy = copy_of(counting.machine)

    for query in (GetStatistics(name, tier) for name in ("queues", "types") for tier in (0, 4)):
        assert copy.answer(query) == counting.machine.answer(query)


def test_a_limited_reader_gets_neither_other_queues_nor_the_unnamed_rest(counting):
    counting.submit("a", queue="mine")
    counting.submit("b", queue="theirs")

    def keys(**query):
        view = counting.machine.answer(GetStatistics("queues", 0, **query))
        return [key for key, _ in view.rows(view.sample)]

    assert keys() == [OTHER, ("mine", "", ""), ("theirs", "", "")]
    assert keys(sees=lambda queue: queue != "theirs") == keys(queue="mine") == [("mine", "", "")]
    assert QUERIES[GetStatistics].scope(GetStatistics("types", 0, "q")) == (UsesQueue("q"),)


@pytest.mark.slow
@pytest.mark.parametrize(("rules", "has_place"), [(8, False), (NEWEST_VERSION, True)])
def test_a_type_that_no_longer_runs_gives_its_series_to_a_new_one(rules, has_place):
    driver = Driver(rules)

    def run(*types):
        driver.worker(name := f"w{driver.index}", slots=200)
        tasks = [NewTask.of(f"{name} {each}", each, b"1", "json") for each in types]
        driver.do(Submit(tuple(tasks)))
        driver.entry(*(Complete(each.task_id, each.token, b"1") for each in driver.leases(name)))
        driver.after(durations.QUIET_MS // 2)
        driver.machine = copy_of(driver.machine)

    run(*map(str, range(durations.TYPES_MAX)))
    for _ in range(3):
        run("0", "new")

    names = [row.type for row in driver.machine.answer(ListDurations())]
    assert (names == ["0", durations.OTHER, "new"]) == has_place
    assert "0" in names
