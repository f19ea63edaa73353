"""The responses of `/statistics` for known histories."""

import pytest

from quorate.base.values.rule_versions import FIRST_VERSION, NEWEST_VERSION
from quorate.cluster.state_machine.commands import RaiseVersion
from quorate.cluster.state_machine.scheduling.commands import BeginTerm, Leave, PauseQueue
from quorate.cluster.state_machine.statistics.queries import GetStatistics
from quorate.cluster.state_machine.statistics.records import RANGES_MS
from quorate.gateway.statistics.breakdowns import by_type
from quorate.gateway.statistics.throughput import summarize
from quorate.gateway.statistics.window import RANGES, Window
from tests.cluster.state_machine.conftest import Driver


@pytest.fixture
def driver():
    driver = Driver(FIRST_VERSION)  # Counting begins with the raise below, at the chosen time.
    driver.wall_ms = 3_000 * RANGES_MS[-1]
    driver.do(BeginTerm(lease_ms=10**10, heartbeat_ms=5_000, memory_bytes_max=1 << 30))
    driver.do(RaiseVersion(NEWEST_VERSION))
    return driver


def read(driver, table, name="10m", *, limit=10, idle_ms=0):
    tier = RANGES.index(name)
    view = driver.machine.answer(GetStatistics(table, tier))
    return view, Window(name, RANGES_MS[tier], view.step_ms, driver.wall_ms + idle_ms, 0), limit


async def test_tasks_keep_waiting_in_steps_without_entries(driver):
    driver.submit("a", "b")
    driver.after(30_000)
    driver.worker()
    driver.complete("a")

    shown = await summarize(*read(driver, "queues", idle_ms=20_000))

    assert shown["steps"]["waiting"][-7:] == [None, 2, 2, 2, 0, 0, 0]
    assert shown["steps"]["completed"][-7:] == [None, 0, 0, 0, 1, 0, 0]
    assert shown["now"] == {"waiting": 0, "running": 1, "oldest_seconds": 0}
    assert shown["previous"] is None
    assert [each["totals"] for each in shown["queues"]] == [shown["totals"]]


@pytest.mark.slow
async def test_a_steady_load_has_no_trend(driver):
    for minute in range(132):
        driver.submit(f"t{minute}")
        driver.after(60_000)

    shown = await summarize(*read(driver, "queues", "1h"))

    assert shown["totals"]["submitted"] == shown["previous"]["submitted"] == 60


@pytest.mark.slow
async def test_the_type_that_got_slower_is_found_days_later(driver):
    for version, resize_ms in (("v1", 100), ("v2", 400)):
        driver.worker(version, code_version=version)
        for number in range(21):
            type_, ms = ("mail", 50) if number % 2 else ("resize", resize_ms)
            driver.submit(f"{version}-{number}", type=type_)
            driver.after(ms)
            driver.complete(f"{version}-{number}")
        driver.do(Leave(version))
        driver.after(2 * 86_400_000)

    resize, mail = (await by_type(*read(driver, "types", "7d")))["types"]

    assert resize["change"].items() >= {"verdict": "slower", "run_median_ratio": 4}.items()
    assert [each["run"]["median_seconds"] for each in resize["versions"]] == [0.4, 0.1]
    assert mail["change"]["verdict"] == "same"
    assert (await by_type(*read(driver, "types", "7d", limit=1)))["other"]["completed"] == 20
    assert (await by_type(*read(driver, "types", "24h")))["types"] == []


async def test_a_paused_queue_does_not_have_the_longest_wait(driver):
    driver.do(PauseQueue("paused"))
    for queue in ("paused", "default"):
        driver.submit(queue, queue=queue)
        driver.after(5_000)

    shown = await summarize(*read(driver, "queues"))

    assert shown["now"] == {"waiting": 2, "running": 0, "oldest_seconds": 5}
