"""Tasks with steps and the other features: limits, time limits, lost workers, versions, order."""

import pytest

from quorate.base.values.new_task import Unique, UniqueAmong
from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.operations.commands import PurgeQueue
from quorate.cluster.state_machine.records.settings import Rate
from quorate.cluster.state_machine.schedules.records import Overlap
from quorate.cluster.state_machine.scheduling.commands import Offer
from quorate.cluster.state_machine.tasks.commands import Fail
from quorate.cluster.state_machine.tasks.outcomes import UNSTARTED_MAX
from quorate.cluster.state_machine.tasks.queries import GetCounts
from quorate.cluster.state_machine.workflows.commands import AddSteps, Suspend
from tests.cluster.state_machine.schedules.schedules import MINUTE_MS, Planner
from tests.cluster.state_machine.workflows.conftest import LEASE_MS, new, saved, sleep


def test_a_blocked_task_holds_its_key(driver):
    driver.block("a", sleep("s"), key="k")
    driver.put("b", key="k")
    driver.worker(slots=2, runs_steps=True)

    driver.after(1_000)

    assert (driver.held(), driver.waits_for("b")) == (["a"], "key")


def test_a_blocked_task_gives_its_units_back_and_each_run_takes_them_again(driver):
    driver.limit("api", concurrency=1, rate=Rate(2, 60_000, 2))
    driver.block("a", sleep("s"), limits=(("api", 1),))
    driver.succeed("b", limits=(("api", 1),))
    driver.worker(runs_steps=True)

    driver.after(1_000)

    assert driver.waits_for("a") == "limit:api"


def test_a_parent_and_its_children_share_one_slot_and_one_place_in_the_queue(driver):
    driver.queue(max_concurrency=1, max_length=1)
    driver.worker(runs_steps=True)
    driver.put("a")

    driver.add("a", *map(new, "bcdef"))
    driver.suspend("a", "b c d e f")

    assert driver.work_off() == list("bcdefa")


def test_a_sleeper_neither_fills_its_queue_nor_is_purged(driver):
    driver.queue(max_length=1)
    driver.block("a", sleep("s"))
    assert driver.put("b", depends_on=("a",)).tasks[0].status == "blocked"
    assert driver.put("c").refusal is Refusal.QUEUE_FULL

    driver.do(PurgeQueue("o", "default"))

    assert [task.id for task in driver.listed()] == ["a"]


def test_a_sleep_outlasts_the_timeout_and_the_ttl(driver):
    driver.block("a", sleep("s"), timeout_ms=2, ttl_ms=2)

    driver.after(1_000)
    driver.after(1_000)

    assert driver.succeed("a").status == "completed"


def test_the_timeout_counts_from_the_newest_step(driver):
    driver.start("a", timeout_ms=100)
    for _ in range(2):
        driver.after(99)
        driver.add("a", saved("f"))
    driver.reload()
    assert driver.status("a") == "processing"

    driver.time_out(1)

    assert driver.task("a").error == "timeout"


def test_each_step_has_all_the_attempts(driver):
    driver.worker(runs_steps=True)
    driver.put("a", max_attempts=4)

    for name in "fgh":
        for _ in range(3):
            driver.do(Fail("a", driver.token("a"), "no", exception=b"e", retry_after_ms=0))
        assert driver.leases()[0].attempt == 4
        driver.add("a", saved(name))

    task = driver.task("a")
    assert (task.attempts, task.error, task.exceptions) == (0, None, ())


def test_old_and_new_code_may_take_turns_for_ever(driver):
    driver.worker(runs_steps=True)
    driver.put("a")

    for _ in range(UNSTARTED_MAX):
        driver.do(Fail("a", driver.token("a"), "steps_changed", started=False, retry_after_ms=0))
        driver.suspend("a", "")

    assert (driver.status("a"), driver.task("a").error) == ("processing", None)


@pytest.mark.parametrize(("among", "answer"), [("waiting", "b"), ("unfinished", "a")])
def test_a_sleeper_is_unfinished_but_not_waiting(driver, among, answer):
    unique = Unique(b"u", UniqueAmong(among))
    driver.block("a", sleep("s"), unique=unique)

    assert driver.put("b", unique=unique).tasks[0].task_id == answer


def test_a_schedule_counts_a_blocked_task_as_unfinished():
    planner = Planner()
    planner.worker()
    planner.put(overlap=Overlap.SKIP)
    planner.pass_time(MINUTE_MS)
    (lease,) = planner.leases()
    planner.do(Suspend(lease.task_id, lease.token, (("signal:go#1",),)))

    planner.pass_time(MINUTE_MS)

    assert planner.counts() == (1, 0, 1)


@pytest.mark.parametrize(("names", "status"), [("fgh", "pending"), ("fff", "failed")])
def test_only_crashes_without_a_new_step_make_a_dead_letter(driver, names, status):
    for name in names:
        driver.start("a")
        driver.add("a", saved(name))
        driver.after(LEASE_MS)

    assert driver.status("a") == status


def test_suspending_ends_a_series_of_lost_workers(driver):
    driver.crash("a", 2)
    driver.block("a")

    driver.crash("a", 2)

    assert driver.status("a") == "pending"


@pytest.mark.slow
def test_the_workflows_of_a_lost_worker_go_on_side_by_side(driver):
    driver.worker("lost", slots=200)
    driver.submit(*map(str, range(200)))
    driver.entry(*(AddSteps(*lease[:2], (saved("f"),)) for lease in driver.leases("lost")))
    driver.after(LEASE_MS)

    driver.worker(slots=200, runs_steps=True)

    assert len(driver.held()) == 200


def test_a_worker_gets_a_task_with_steps_only_when_it_says_that_it_runs_them(driver):
    driver.block("a", new("child"))
    driver.after(LEASE_MS)
    driver.put("dependant", depends_on=("child",))
    driver.worker()
    assert driver.work_off() == ["child", "dependant"]
    assert driver.waits_for("a") == "worker"
    assert "that can run steps" in driver.task("a").waiting_detail

    driver.register(runs_steps=True)

    assert driver.held() == ["a"]


@pytest.mark.parametrize(("size", "held"), [(1, ["y", "a"]), (16 << 10, ["y"])])
def test_a_task_with_large_steps_is_not_prefetched(driver, size, held):
    driver.block("a", saved("f", bytes(size)))
    driver.submit("x", "y", priority=9)
    driver.register(runs_steps=True)
    driver.do(Offer("w", 1, 1, is_standing=True, ahead=(("a", 1),)))

    driver.complete("x")

    assert driver.held() == held


def order(driver):
    driver.worker(runs_steps=True, queues=("default", "other"))
    return driver.work_off()


@pytest.mark.parametrize(
    "options", [{}, {"tenant": "t"}, {"limits": (("api", 1),)}, {"queue": "other"}]
)
def test_started_work_goes_before_new_tasks_of_its_priority(driver, options):
    driver.limit("api", concurrency=1)
    driver.put("new", **options | {"queue": "default"})
    driver.block("parent", new("child", **options), **options)
    driver.block("low", saved("f"), priority=3, **options)
    driver.put("high", priority=5, **options)

    assert order(driver) == ["high", "child", "parent", "new", "low"]


def test_a_task_that_has_slept_for_a_day_does_not_overtake_a_higher_priority(driver):
    driver.block("a", sleep("s", 86_400_000))
    driver.after(86_400_000)
    driver.put("high", priority=5)

    assert order(driver) == ["high", "a"]


@pytest.mark.parametrize(("weights", "turns"), [((), 3), ((("u", 2),), 4)])
def test_started_work_takes_no_turn_of_another_tenant(driver, weights, turns):
    driver.queue(tenant_weights=weights)
    driver.put("new", tenant="t")
    driver.block("a", *map(new, "bcdefg"), tenant="t")
    driver.submit(*"123456", tenant="u")

    done = order(driver)

    assert (sum(map(str.isdigit, done[1:7])), done[-1]) == (turns, "new")


def test_a_turn_from_another_queue_does_not_pass_a_tenant(driver):
    driver.put("new", tenant="t", queue="other")
    driver.block("a", *map(new, "bcd"), tenant="t")
    driver.submit(*"123", tenant="u")

    assert [each for each in order(driver) if each != "new"] == list("b1c2d3a")


def test_started_work_takes_no_turn_of_a_queue_with_a_weight(driver):
    driver.block("a", *map(new, "bcdefg"))
    driver.queue("other", weight=2)
    driver.submit(*"123456", queue="other")

    assert sum(map(str.isdigit, order(driver)[:6])) == 4


def test_started_work_that_waits_for_a_limit_holds_nobody_up(driver):
    driver.limit("api", concurrency=0)
    driver.block("a", new("c", limits=(("api", 1),)))
    driver.put("new")

    assert order(driver) == ["new"]


def test_a_freed_limit_goes_to_started_work(driver):
    driver.limit("api", concurrency=1)
    driver.submit("x", "new", limits=(("api", 1),))
    driver.worker(slots=5, types=("t", "c"))

    driver.block("a", new("c", limits=(("api", 1),)))

    assert driver.work_off() == ["x", "c", "new"]


@pytest.mark.parametrize("limits", [(("api", 1),), ()], ids=["limit", "queue"])
def test_started_work_also_goes_before_a_line_of_many_tags(driver, limits):
    driver.limit("api", concurrency=0)
    for tag in "vwxyz":
        driver.submit(tag, limits=limits, requires=(tag,))
    driver.block("a", *(new(name, limits=limits) for name in "bc"))
    driver.limit("api", concurrency=1)
    driver.queue(max_concurrency=None if limits else 1)

    driver.worker(slots=5, tags=tuple("vwxyz"), types=("t", "b", "c"))

    assert driver.work_off() == list("bcvwxyz")


@pytest.mark.slow
def test_the_first_parents_of_a_burst_complete_before_the_last_start(large):
    large.submit(*map(str, range(200)))
    large.worker(slots=4, runs_steps=True)
    blocked_max = 0

    while leases := large.leases():
        task_id = leases[0].task_id
        if leases[0].type == "t" and leases[0].steps is None:
            large.add(task_id, *(new(task_id + name, type=name) for name in "bcd"))
            large.suspend(task_id, "b c d")
        else:
            large.complete(task_id)
        counts = dict(large.machine.answer(GetCounts()).by_status)
        blocked_max = max(blocked_max, counts["blocked"])

    assert (counts["completed"], blocked_max) == (800, 4)
