"""Version 3: which task of a lost worker is blamed, and how its tasks are run again."""

import pytest

from quorate.base.values.rule_versions import SUSPECTS_FROM
from quorate.cluster.state_machine.commands import RaiseVersion
from quorate.cluster.state_machine.flow_control.commands import SetLimit
from quorate.cluster.state_machine.former_rules import former_isolation
from quorate.cluster.state_machine.operations.commands import PurgeQueue
from quorate.cluster.state_machine.records.settings import LimitSettings
from quorate.cluster.state_machine.scheduling.commands import (
    Drain,
    Heartbeat,
    Leave,
    Offer,
    PauseQueue,
    ResumeNode,
    ResumeQueue,
    SuspendNode,
)
from quorate.cluster.state_machine.tasks.commands import Cancel, Release, Retry
from tests.cluster.state_machine.conftest import Driver

LEASE_MS = 15_000
BACKOFF_MS = 10_000
BOTH = ("default", "q")


@pytest.fixture
def driver():
    return Driver(SUSPECTS_FROM)


def make_suspects(driver, *task_ids, **fields):
    """Run these tasks from the queue `q` on a worker that is then lost, and pause the queue."""
    driver.submit(*task_ids, queue="q", **fields)
    driver.worker("lost", slots=9, queues=("q",))
    driver.after(LEASE_MS)
    driver.do(PauseQueue("q"))


def resume(driver):
    driver.do(ResumeQueue("q"))


def lose_with_what_they_get(driver, *worker_ids):
    for worker_id in worker_ids:
        driver.worker(worker_id, slots=9, queues=BOTH)
        driver.after(LEASE_MS)


# Which task is blamed when a worker is lost.


def test_a_task_that_kills_its_workers_fails_and_its_neighbours_do_not(driver):
    driver.submit("a", "deadly", "b", "c")
    for n in range(9):
        driver.worker(str(n), slots=4)
        while (held := driver.held(str(n))) and "deadly" not in held:
            driver.complete(held[0])
        driver.after(LEASE_MS)

    assert {driver.status(task_id) for task_id in "abc"} == {"completed"}
    assert driver.status("deadly") == "failed"
    assert driver.task("deadly").error == "the worker was lost 3 times while it ran only this task"


def test_a_loss_in_company_is_charged_to_nobody(driver):
    make_suspects(driver, "a", "b")

    error = "the worker was lost while it ran this task and others: the task runs alone next"
    assert (driver.task("a").error, driver.task("b").error) == (error, error)


def test_a_task_that_was_alone_is_charged(driver):
    driver.submit("a")
    errors = []
    for worker_id in ("u", "v", "w"):
        lose_with_what_they_get(driver, worker_id)
        errors.append(driver.task("a").error)

    assert driver.status("a") == "failed"
    assert errors == [
        "the worker was lost once while it ran only this task: the task runs alone again",
        "the worker was lost 2 times while it ran only this task: the task runs alone again",
        "the worker was lost 3 times while it ran only this task",
    ]


def test_losses_under_the_former_rules_do_not_count():
    driver = Driver(SUSPECTS_FROM - 1)
    driver.submit("a")
    lose_with_what_they_get(driver, "u", "v")
    driver.do(RaiseVersion(SUSPECTS_FROM))
    lose_with_what_they_get(driver, "w", "x")
    before = driver.status("a")
    lose_with_what_they_get(driver, "y")

    assert (before, driver.status("a")) == ("pending", "failed")


def test_a_suspect_that_is_to_be_cancelled_is_cancelled_with_its_worker(driver):
    driver.submit("a")
    lose_with_what_they_get(driver, "u", "v")
    driver.worker("w")
    driver.do(Cancel("a"))
    driver.after(LEASE_MS)

    assert driver.status("a") == "cancelled"


def test_late_results_of_suspects_that_wait_are_taken(driver):
    make_suspects(driver, "a", "b")

    assert driver.complete("b", 2).status == "completed"
    assert driver.fail("a", 1).status == "retrying"


# How a task is scheduled while it is suspected of crashing its worker.


def test_a_suspect_runs_alone_on_a_worker_with_many_slots(driver):
    make_suspects(driver, "a", "b")
    resume(driver)
    driver.worker("w", slots=9, queues=BOTH)

    driver.submit("c")

    assert driver.held() == ["a"]
    assert (driver.task("b").waiting_for, driver.task("c").waiting_for) == ("free_worker", "slot")


def test_a_busy_worker_gets_free_for_a_suspect_and_takes_others_before_the_next(driver):
    make_suspects(driver, "a", "b")
    driver.worker("w", slots=2, queues=BOTH)
    driver.submit(*"123456")
    resume(driver)
    held = [driver.held()]
    while driver.held():
        driver.complete(driver.held()[0])
        held.append(driver.held())

    assert held == [
        ["1", "2"], ["2"], ["a"],
        ["3", "4"], ["4"], ["b"],
        ["5", "6"], ["6"], [],
    ]  # fmt: skip


def test_suspects_of_several_types_go_by_their_turn(driver):
    driver.submit("a", queue="q", type="x")
    driver.submit("b", queue="q", type="y")
    make_suspects(driver, "c")
    resume(driver)
    driver.worker("w", slots=3, queues=BOTH)

    assert driver.work_off() == ["a", "b", "c"]


def test_others_go_on_with_the_rest_while_one_runs_suspects(driver):
    make_suspects(driver, "a", "b", "c")
    resume(driver)
    for worker_id in ("u", "v", "w"):
        driver.worker(worker_id, queues=BOTH)

    driver.submit("d", "e")

    assert [driver.held(worker_id) for worker_id in ("u", "v", "w")] == [["a"], ["d"], ["e"]]


def test_half_of_the_workers_may_run_suspects(driver):
    make_suspects(driver, "a", "b", "c", "d")
    for worker_id in ("t", "u", "v", "w"):
        driver.worker(worker_id, queues=BOTH)
    resume(driver)

    held = [driver.held(worker_id) for worker_id in ("t", "u", "v", "w")]

    assert held == [["a"], ["b"], [], []]


def test_no_more_workers_run_suspects_than_an_entry_can_look_at(driver, monkeypatch):
    monkeypatch.setattr(former_isolation, "WORKERS_MAX", 1)
    make_suspects(driver, "a", "b")
    for worker_id in ("t", "u", "v", "w"):
        driver.worker(worker_id, queues=BOTH)
    resume(driver)

    assert (driver.status("a"), driver.status("b")) == ("processing", "pending")


def test_the_worker_that_holds_the_least_gets_free(driver):
    make_suspects(driver, "a", "b")
    driver.worker("more", slots=3, queues=BOTH)
    driver.worker("less", slots=2, queues=BOTH)
    driver.submit(*"1234567")
    resume(driver)
    for worker_id in ("more", "less"):
        driver.complete(driver.held(worker_id)[0])

    assert (len(driver.held("more")), len(driver.held("less"))) == (3, 1)


def test_a_free_worker_takes_the_suspect_that_another_was_getting_free_for(driver):
    make_suspects(driver, "a", "b")
    driver.worker("busy", slots=2, queues=BOTH)
    driver.submit("1", "2")
    resume(driver)
    driver.worker("free", queues=BOTH)
    driver.submit("3")
    driver.complete("1")

    assert (driver.held("free"), driver.held("busy")) == (["a"], ["2", "3"])


def test_who_was_charged_waits_behind_the_other_suspects(driver):
    make_suspects(driver, "a", "b")
    resume(driver)
    lose_with_what_they_get(driver, "v")
    driver.worker("w", queues=BOTH)

    assert driver.held() == ["b"]


def test_a_dead_letter_that_killed_its_workers_runs_alone_when_it_is_retried(driver):
    driver.submit("a")
    lose_with_what_they_get(driver, "u", "v", "w")
    driver.do(Retry("a"))
    driver.worker("x", slots=3)
    driver.submit("b")

    assert driver.held("x") == ["a"]


# Long polls.


def test_a_poll_is_given_a_suspect_once_its_worker_holds_nothing(driver):
    make_suspects(driver, "a", "b")
    driver.register("w", 4, queues=BOTH)
    driver.submit("1")
    driver.do(Offer("w", 1, 1, is_standing=False))
    resume(driver)
    driver.submit("2")
    driver.do(Offer("w", 2, 3, is_standing=False))
    beside_another = driver.held()
    driver.complete("1")

    assert (beside_another, driver.held()) == (["1"], ["a"])


def test_a_worker_that_asks_for_nothing_does_not_hold_up_a_suspect(driver):
    make_suspects(driver, "a", "b")
    driver.register("polls", queues=BOTH)
    driver.submit("1")
    driver.do(Offer("polls", 1, 1, is_standing=False))
    driver.worker("busy", slots=2, queues=BOTH)
    driver.submit("2", "3", "4")
    resume(driver)
    driver.complete("1")
    driver.complete("2")
    driver.complete("3")

    assert driver.held("busy") == ["a"]


# When a task is no longer suspected of crashing its worker.


@pytest.mark.parametrize(
    ("end", "held"), [("complete", ["c"]), ("fail", ["a", "c"]), ("release", ["a", "c"])]
)
def test_a_run_that_its_worker_ends_clears_a_suspect(driver, end, held):
    make_suspects(driver, "a", "b")
    driver.do(Cancel("b"))
    resume(driver)
    driver.worker("w", slots=3, queues=BOTH)
    if end == "release":
        driver.do(Release("a", driver.token("a")))
    else:
        getattr(driver, end)("a")
    driver.after(BACKOFF_MS)
    driver.submit("c")

    assert driver.held() == held
    assert driver.task("a").error == ("broken" if end == "fail" else None)


def test_a_timeout_clears_nobody(driver):
    make_suspects(driver, "a", "b", timeout_ms=LEASE_MS + 1)
    driver.do(Cancel("b"))
    resume(driver)
    driver.worker("w", slots=3, queues=BOTH)
    for ms in (LEASE_MS - 1, 2, BACKOFF_MS):
        driver.after(ms)
        driver.heartbeat("w", *(lease.token for lease in driver.leases()))
    driver.submit("c")

    assert (driver.task("a").attempts, driver.held()) == (1, ["a"])


def test_a_worker_that_is_not_heard_while_a_task_times_out_gets_nothing_until_it_is(driver):
    driver.worker()
    driver.after(1)
    driver.submit("a", timeout_ms=100)
    driver.after(100)
    driver.submit("b")
    unheard = driver.held()

    driver.heartbeat()

    assert (unheard, driver.held()) == ([], ["b"])


def test_what_was_not_delivered_stays_a_suspect(driver):
    make_suspects(driver, "a", "b")
    driver.do(Cancel("b"))
    resume(driver)
    driver.worker("w", slots=3, queues=BOTH)
    driver.after(LEASE_MS - 1)
    driver.heartbeat("w")
    driver.submit("c")

    assert (driver.task("a").deliveries, driver.held()) == (3, ["a"])


# A task that is suspected of crashing its worker must not hold up other work.


def test_suspects_that_are_cancelled_or_purged_let_a_worker_go_on(driver):
    make_suspects(driver, "a", "b")
    driver.worker("w", slots=2, queues=BOTH)
    driver.submit("1", "2")
    resume(driver)
    driver.complete("1")
    driver.submit("3")
    reserved = driver.held()
    driver.do(Cancel("a"))
    driver.do(PurgeQueue("purge", "q"))

    assert (reserved, driver.held()) == (["2"], ["2", "3"])


def test_suspects_of_a_paused_queue_hold_up_nobody(driver):
    make_suspects(driver, "a", "b")
    driver.worker("w", slots=2, queues=BOTH)

    driver.submit("1", "2")

    assert driver.held() == ["1", "2"]


def test_a_suspect_waits_for_its_limit_and_then_goes_first(driver):
    limits = (("l", 1),)
    driver.do(SetLimit("l", LimitSettings(concurrency=1)))
    make_suspects(driver, "a", limits=limits)
    driver.worker("w", slots=2, queues=BOTH)
    driver.submit("1", "2", limits=limits)
    resume(driver)

    assert driver.work_off() == ["1", "a", "2"]


def test_a_suspended_node_is_given_no_suspect(driver):
    make_suspects(driver, "a", "b")
    driver.worker("w", queues=BOTH)
    driver.do(SuspendNode("n1"))
    resume(driver)
    suspended = driver.held()
    driver.do(ResumeNode("n1"))

    assert (suspended, driver.held()) == ([], ["a"])


def test_a_worker_that_connects_elsewhere_goes_on_getting_free(driver):
    make_suspects(driver, "a", "b")
    driver.worker("w", slots=2, queues=BOTH)
    driver.submit("1", "2", "3")
    resume(driver)
    driver.do(Heartbeat("w", (3, 4), "n2"))
    driver.complete("1")
    driver.complete("2")

    assert driver.held() == ["a"]


def test_a_draining_worker_may_hand_a_suspect_back(driver):
    make_suspects(driver, "a", "b")
    resume(driver)
    driver.worker("w", queues=BOTH)
    driver.do(Drain("w"))
    driver.do(Release("a", driver.token("a")))

    assert (driver.status("a"), driver.task("a").waiting_for) == ("pending", "worker")


@pytest.mark.parametrize(("make", "held"), [(Drain, ["b"]), (Leave, ["a"])])
def test_a_worker_that_goes_leaves_suspects_to_others(driver, make, held):
    make_suspects(driver, "a", "b")
    resume(driver)
    driver.worker("v", queues=BOTH)
    driver.do(make("v"))
    driver.worker("w", queues=BOTH)

    assert driver.held() == held
