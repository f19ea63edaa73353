"""How long a worker keeps a task, and which messages extend its session."""

import pytest

from quorate.base.values.rule_versions import WHOLE_LEASES_FROM
from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.scheduling.commands import Heartbeat, Offer, Renewed
from quorate.cluster.state_machine.tasks.commands import Complete, Fail, Release, Report
from tests.cluster.state_machine.conftest import Driver

LEASE_MS = 15_000


def test_a_task_is_its_workers_for_a_whole_lease(driver):
    driver.worker()
    driver.after(LEASE_MS - 1)
    driver.submit("a")
    driver.after(LEASE_MS - 1)
    before = driver.held()
    driver.after(LEASE_MS)

    assert (before, driver.status("a")) == (["a"], "pending")


def test_under_the_former_rules_a_lease_ends_with_the_session():
    driver = Driver(WHOLE_LEASES_FROM - 1)
    driver.worker()
    driver.after(LEASE_MS - 1)
    driver.submit("a")
    driver.complete("a")
    driver.submit("b")
    driver.do(Report("b", driver.token("b"), b"half"))
    driver.after(1)

    assert driver.session().status == "lost"


def test_a_silent_worker_without_a_new_task_is_lost_after_a_lease(driver):
    driver.worker()
    driver.submit("a")
    driver.after(LEASE_MS)

    assert driver.session().status == "lost"


def test_an_overdue_worker_gets_no_more_tasks(driver):
    driver.worker(slots=9)
    driver.after(1)
    driver.submit("a")
    driver.after(LEASE_MS - 1)

    driver.submit("b")

    assert (driver.session().status, driver.held()) == ("active", ["a"])


@pytest.mark.slow
def test_new_tasks_do_not_keep_a_dead_worker(driver):
    driver.worker(slots=1_000)
    lost_ms = None
    for n in range(40):
        driver.after(1_000)
        driver.submit(str(n))
        if lost_ms is None and driver.session().status == "lost":
            lost_ms = driver.cluster_ms

    assert lost_ms == 2 * LEASE_MS


def test_an_overdue_worker_that_is_heard_gets_tasks_at_once(driver):
    driver.worker(slots=9)
    driver.after(1)
    driver.submit("a")
    driver.after(LEASE_MS - 1)
    driver.submit("b")

    driver.heartbeat("w", 1)

    assert driver.held() == ["a", "b"]


def test_an_overdue_worker_stands_behind_those_that_were_heard(driver):
    driver.worker("v")
    driver.after(1)
    driver.submit("a")
    driver.register("w")
    driver.after(LEASE_MS - 1)
    driver.after(1)

    assert (driver.session("v").status, driver.session("w").status) == ("active", "lost")


@pytest.mark.parametrize(
    "command",
    [
        Offer("w", 2, 1, is_standing=True),
        Offer("w", 2, 1, is_standing=False),
        Complete("a", 1, b""),
        Fail("a", 1, "broken"),
        Report("a", 1, b"half"),
        Heartbeat("w", (1,), "n1"),
        Heartbeat("w", (), "n1", names_leases=False),
    ],
    ids=["offer", "poll", "complete", "fail", "report", "heartbeat", "sign"],
)
def test_whatever_a_worker_sends_keeps_its_session(driver, command):
    driver.worker()
    driver.submit("a")
    driver.after(LEASE_MS - 1)
    driver.do(command)
    driver.after(LEASE_MS - 1)

    assert driver.session().status == "active"


@pytest.mark.parametrize(
    "command",
    [Offer("w", 2, 0, is_standing=True), Offer("w", 1, 1, is_standing=True), Release("a", 1)],
    ids=["withdrawal", "repeat", "release"],
)
def test_what_a_gateway_sends_for_a_worker_that_has_gone_does_not_keep_it(driver, command):
    driver.worker()
    driver.submit("a")
    driver.do(Offer("w", 1, 1, is_standing=True))
    driver.after(LEASE_MS - 1)
    driver.do(command)
    driver.after(LEASE_MS)

    assert driver.session().status == "lost"


def test_a_sign_of_life_says_nothing_of_leases(driver):
    driver.worker()
    driver.submit("a")
    driver.after(LEASE_MS - 1)

    reply = driver.do(Heartbeat("w", (), "n1", names_leases=False))

    assert (reply, driver.held()) == (Renewed((), (), drain=False), ["a"])


def test_repeated_progress_keeps_a_session(driver):
    driver.worker()
    driver.submit("a")
    for _ in range(3):
        driver.after(LEASE_MS - 1)
        driver.do(Report("a", 1, b"half"))

    assert driver.session().status == "active"


@pytest.mark.slow
def test_a_result_does_not_bring_a_lost_worker_back(driver):
    driver.worker(slots=1_000)
    driver.submit(*(str(n) for n in range(1_000)))
    driver.after(LEASE_MS)  # The worker is lost, with more leases than one log entry can revoke.

    driver.complete("999")

    assert driver.heartbeat().refusal is Refusal.WORKER_LOST


def block(driver, slots, *tokens, worker_id="w"):
    driver.do(Heartbeat(worker_id, tokens, "n1", blocked_slots=slots))


def test_a_blocked_slot_gets_no_task_until_a_heartbeat_frees_it(driver):
    driver.worker(slots=2)
    block(driver, 1)
    driver.submit("a", "b")
    before = driver.held()

    block(driver, 0, 1)

    assert (before, driver.held()) == (["a"], ["a", "b"])


def test_a_blocked_worker_keeps_its_tasks_and_gets_no_others(driver):
    driver.worker(slots=2)
    driver.submit("a")
    block(driver, 2, 1)
    driver.submit("b")
    for _ in range(5):
        driver.after(LEASE_MS - 1)
        block(driver, 9, 1)

    assert (driver.session().status, driver.held()) == ("active", ["a"])


def test_blocked_slots_shorten_the_offer_of_a_long_poll(driver):
    driver.register("w", slots=3)
    driver.do(Offer("w", 1, 3, is_standing=False))
    block(driver, 2)

    driver.submit("a", "b")

    assert driver.held() == ["a"]
