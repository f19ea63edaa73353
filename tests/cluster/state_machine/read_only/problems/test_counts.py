"""The counts behind the list of problems: what is stuck or failing, and what was asked for."""

from dataclasses import replace

import pytest

from quorate.cluster.state_machine.disk.part import SetDiskQuota
from quorate.cluster.state_machine.maintenance.mode import BeginMaintenance
from quorate.cluster.state_machine.read_only.problems.queries import CountTroubles, CountWaiting
from quorate.cluster.state_machine.read_only.searches.queries import ListTasks
from quorate.cluster.state_machine.records.settings import Rate
from quorate.cluster.state_machine.scheduling.commands import BeginTerm, Heartbeat
from quorate.cluster.state_machine.tasks.commands import Fail, Submit
from quorate.cluster.state_machine.workflows.commands import NewAttempt, NewStep
from tests.cluster.state_machine.conftest import Driver
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.workflows.conftest import WorkflowDriver, new

MINUTE_MS, HOUR_MS = 60_000, 3_600_000


@pytest.fixture
def driver():
    return WorkflowDriver()


def counted(machine, query):
    census = machine.answer(query)
    while not census.is_done:
        census = machine.answer(replace(query, cursor=census))
    return census.result


def stuck(driver, ahead_ms=0, sees=None):
    """The count of each subject, which must be the same after a snapshot."""
    first, second = (
        {
            " ".join(filter(None, subject[:4])): tally.count
            for subject, tally in counted(each, CountTroubles(ahead_ms, sees=sees)).found.items()
        }
        for each in (driver.machine, copy_of(driver.machine))
    )
    assert first == second
    return first


def retrying(driver, sees=None):
    """For each error: its tasks, and their unusual attempts."""
    first, second = (
        {
            group.error: (group.count, group.unusual)
            for group in counted(each, CountTroubles(sees=sees)).retrying.values()
        }
        for each in (driver.machine, copy_of(driver.machine))
    )
    assert first == second
    return first


def ids(count, prefix="t"):
    return [f"{prefix}{number}" for number in range(count)]


def fail(driver, task_id, error="down", **fields):
    driver.do(Fail(task_id, driver.token(task_id), error, retry_after_ms=2 * HOUR_MS, **fields))


def test_each_type_without_a_worker_is_counted(driver):
    driver.worker(types=("served",))
    driver.submit("a", "b", type="one", tenant="acme")
    driver.submit("c", type="two", requires=("gpu",))
    driver.submit("d", queue="other")

    assert stuck(driver, sees="default".__eq__) == {
        "no_worker default one": 2,
        "no_worker default two gpu": 1,
    }


def test_a_wait_for_a_slot_is_a_backlog_after_a_minute(driver):
    driver.worker()
    driver.submit(*ids(4))

    assert stuck(driver, MINUTE_MS - 1) == {}
    assert stuck(driver, MINUTE_MS) == {"backlog default": 3}


@pytest.mark.parametrize(
    ("settings", "is_backlog"),
    [
        ({"max_concurrency": 1}, False),
        ({"max_concurrency": 100}, True),
        ({"rate": Rate(1, 2 * MINUTE_MS // 3)}, False),  # It is open, but has lost no start.
        ({"rate": Rate(1_000, 1_000)}, True),
    ],
)
def test_a_limit_excuses_a_wait_only_if_it_is_the_bottleneck(driver, settings, is_backlog):
    driver.queue(**settings)
    driver.worker()
    driver.submit(*ids(4))

    assert stuck(driver, MINUTE_MS) == ({"backlog default": 3} if is_backlog else {})


def test_tasks_behind_a_closed_limit_need_no_worker_unless_the_queue_has_some(driver):
    driver.queue(rate=Rate(1, 3 * HOUR_MS))
    driver.start("first")
    driver.submit("second")
    with_workers = stuck(driver)
    driver.complete("first")
    driver.after(HOUR_MS)

    assert (with_workers, stuck(driver)) == ({"no_worker default t": 1}, {})


def test_nothing_is_stuck_in_maintenance_mode(driver):
    driver.submit("a")
    driver.do(BeginMaintenance())

    assert stuck(driver, HOUR_MS) == {}


def test_limits_that_are_too_small_or_unknown_and_queues_that_fill_are_named(driver):
    driver.limit("api", concurrency=2)
    driver.queue(max_length=3)
    driver.worker()
    driver.submit("running")
    driver.submit("misspelt", limits=(("typo", 1),))
    driver.submit("a", "b", limits=(("api", 2),))
    driver.limit("api", concurrency=1)

    found = counted(driver.machine, CountTroubles()).found

    assert {subject[::3]: tally.count for subject, tally in found.items()} == {
        ("small_limit", "api"): 2,
        ("unknown_limit", "typo"): 1,
        ("full_queue", ""): 3,
    }


def test_a_failed_task_with_a_key_counts_while_others_wait_for_it(driver):
    driver.worker()
    driver.submit("a", key="k", holds_key=True)
    driver.fail("a", retry=False)
    alone = stuck(driver)
    driver.submit("b", "c", key="k")

    assert (alone, stuck(driver)) == ({}, {"held_key default t": 2})


def test_a_task_that_kills_its_workers_is_named_while_it_waits_and_while_it_runs(driver):
    driver.crash("killer")
    once = stuck(driver)
    driver.crash("killer")
    waiting = stuck(driver)
    driver.start("killer")

    kinds = [{each.split()[0] for each in found} for found in (once, waiting, stuck(driver))]
    assert ["crashing_tasks" in each for each in kinds] == [False, True, True]
    assert stuck(driver, HOUR_MS // 2) == {"crashing_tasks default killer": 1}
    assert stuck(driver, sees=lambda _: False) == {}


def test_a_task_that_has_failed_for_killing_its_workers_is_named_for_ten_minutes(driver):
    driver.crash("killer", 3)

    assert driver.machine.state.tables.tasks["killer"].status == "failed"
    assert stuck(driver, 9 * MINUTE_MS) == {"crashing_tasks default killer": 1}
    assert stuck(driver, 11 * MINUTE_MS) == {}


def test_a_lost_worker_counts_for_ten_minutes():
    driver = Driver()
    driver.worker()
    driver.after(MINUTE_MS)

    assert [stuck(driver, n * MINUTE_MS) for n in (9, 10)] == [{"lost_worker w": 1}, {}]


def test_a_task_that_kills_workers_explains_only_the_lost_workers_of_its_queue():
    driver = Driver()
    driver.submit("killer")
    driver.worker("elsewhere", queues=("other",))
    for lost in ("u", "v"):
        driver.worker(lost)
        driver.after(20_000)
        driver.after(20_000)

    found = stuck(driver)

    assert "crashing_tasks default t" in found
    assert [each for each in found if each.startswith("lost_worker")] == ["lost_worker elsewhere"]


def test_blocked_slots_and_refused_starts_are_counted(driver):
    driver.worker()
    driver.submit("a")
    driver.fail("a", started=False)
    driver.do(Heartbeat("w", (), "n1", blocked_slots=1))

    assert stuck(driver) == {"blocked_slots w": 1, "refused_starts default t": 1}
    assert "refused_starts default t" not in stuck(driver, 2 * MINUTE_MS)


@pytest.mark.parametrize(("completed", "unusual"), [(12, 3), (13, 0)])
def test_failures_are_compared_with_the_runs_of_their_time(driver, completed, unusual):
    driver.worker(slots=50)
    driver.submit(*ids(3 + completed), max_attempts=2)
    for each in ids(3):
        fail(driver, each)
    driver.work_off()
    driver.after(HOUR_MS)
    driver.worker("later", slots=50)
    driver.submit(*ids(20, "later"))
    driver.work_off("later")

    assert retrying(driver) == {"down": (3, unusual)}
    assert retrying(driver, sees=lambda _: False) == {}


def test_failures_of_several_minutes_are_counted_after_their_periods_were_joined(driver):
    for each in ids(3):
        driver.worker(each)
        driver.submit(each, max_attempts=2)
        driver.do(Fail(each, driver.token(each), "down", retry_after_ms=24 * HOUR_MS))
        driver.after(MINUTE_MS)
    driver.after(12 * HOUR_MS)

    assert retrying(driver) == {"down": (3, 3)}


def test_a_task_that_fails_again_and_again_is_unusual_among_any_number_of_others(driver):
    driver.worker(slots=50)
    driver.submit("stubborn", max_attempts=9)
    for _ in range(4):
        driver.do(Fail("stubborn", driver.token("stubborn"), "down", retry_after_ms=1))
        driver.after(1)
    fail(driver, "stubborn")
    driver.submit(*ids(30))
    driver.work_off()

    (group,) = counted(driver.machine, CountTroubles()).retrying.values()
    assert (group.unusual, group.since_ms) == (5, driver.wall_ms - 4)


def test_a_task_is_counted_with_its_newest_error(driver):
    driver.worker()
    driver.submit("a")
    causes = []
    for error in ("first", "second"):
        driver.do(Fail("a", driver.token("a"), error, retry_after_ms=1))
        causes += [each.cause.group for each in counted(driver.machine, CountTroubles()).retrying]
        driver.after(1)

    assert causes == ["first", "second"]


def test_an_error_keeps_its_group_when_the_cache_of_causes_is_cleared(driver, monkeypatch):
    monkeypatch.setattr("quorate.cluster.state_machine.read_only.problems.retrying._LINES_MAX", 1)
    driver.worker(slots=3)
    driver.submit(*"abc")
    for task_id, error in zip("abc", ("down", "busy", "down"), strict=True):
        fail(driver, task_id, error)

    assert retrying(driver) == {"down": (2, 0), "busy": (1, 0)}


def test_a_snooze_is_no_failure(driver):
    driver.start("a")
    fail(driver, "a", counts=False)

    assert retrying(driver) == {}


def test_a_workflow_counts_once_for_the_backoffs_of_its_steps(driver):
    attempt = NewAttempt(retry_after_ms=HOUR_MS)
    steps = [NewStep(name, error="down", attempt=attempt) for name in ("a#1", "b#1")]
    driver.block("run", *steps, NewStep("sleep#1", sleep_ms=HOUR_MS))
    during = retrying(driver)
    driver.after(HOUR_MS)

    assert (during, retrying(driver)) == ({"down": (1, 1)}, {})


def test_a_workflow_that_is_retrying_does_not_count_for_its_step_too(driver):
    driver.start("run", max_attempts=2)
    driver.add("run", NewStep("a#1", error="down", attempt=NewAttempt(retry_after_ms=HOUR_MS)))
    fail(driver, "run")

    assert retrying(driver) == {"down": (1, 1)}


def test_dead_letters_are_listed_by_their_failure_and_only_for_their_readers(driver):
    for name in "abc":
        driver.start(name, queue=name)
    for name in "bca":
        driver.fail(name, retry=False)

    page = driver.machine.answer(ListTasks(order="last_failed", sees="c".__ne__))

    assert [each.id for each in page.tasks] == ["a", "b"]


def test_the_pending_tasks_are_counted_by_reason_and_tenant(driver):
    driver.worker(types=("t",))
    driver.submit(*ids(600), tenant="big")
    driver.submit("first", "second", "third", key="k", tenant="small")
    driver.submit("x", type="unknown")
    driver.submit("y", queue="hidden")

    reasons, tenants = counted(driver.machine, CountWaiting(sees="default".__eq__))

    assert {name: each.count for name, each in reasons.items()} == {
        "slot": 600,
        "key": 2,
        "worker": 1,
    }
    assert {name: each.count for name, each in tenants.items()} == {"big": 599, "small": 3}
    assert reasons["key"].detail == "another task has the key"


@pytest.mark.slow
def test_a_count_survives_changes_between_its_steps(driver):
    driver.do(Submit(tuple(new(each, type="t", tenant=each) for each in ids(700))))
    queries = CountTroubles(), CountWaiting()
    begun = [driver.machine.answer(each) for each in queries]
    other = copy_of(driver.machine)
    driver.worker(slots=700)

    assert not any(each.is_done for each in begun)
    anew = counted(other, replace(queries[0], cursor=begun[0]))
    assert [each.count for each in anew.found.values()] == [700]
    assert counted(driver.machine, replace(queries[0], cursor=begun[0])).retrying == {}
    assert (
        counted(driver.machine, replace(queries[1], cursor=begun[1])).reasons["worker"].count < 700
    )


@pytest.mark.parametrize("limit", ["memory", "disk"])
def test_dead_letters_are_a_problem_once_they_take_half_of_the_space(driver, limit):
    driver.worker(slots=8)
    driver.submit(*"abcdefgh")
    for task_id in "abcdefgh":
        driver.fail(task_id, retry=False)
    size = driver.machine.state.protected.memory
    assert stuck(driver) == {}

    is_disk = limit == "disk"
    driver.do(
        SetDiskQuota("n1", 12 * size) if is_disk else BeginTerm("n1", memory_bytes_max=2 * size)
    )

    assert stuck(driver) == {"dead_letter_space": 8}
    assert stuck(driver, sees=lambda _queue: False) == {}
