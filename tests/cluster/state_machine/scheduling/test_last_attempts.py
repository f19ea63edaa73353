"""One worker alone makes no dead letter: the last attempt waits for another one."""

import pytest

from quorate.base.values.new_task import Backoff
from quorate.base.values.rule_versions import LAST_ATTEMPTS_FROM, NEWEST_VERSION
from quorate.cluster.state_machine import timers
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.read_only.wanted_slots import CountMissingSlots
from quorate.cluster.state_machine.scheduling.commands import (
    Drain,
    Leave,
    Offer,
    PauseQueue,
    SuspendNode,
)
from quorate.cluster.state_machine.tasks.commands import Cancel, Fail
from tests.cluster.state_machine.read_only.problems.sites import HANGS, Site
from tests.cluster.state_machine.scheduling.test_held_back import fleet, held_back, hold_back
from tests.cluster.state_machine.workflows.conftest import saved
from tests.cluster.state_machine.workflows.functions import FunctionDriver, begun, raised

SOON = Backoff(initial_ms=1, max_ms=1, jitter_thousandths=0)
ABLE = {"runs_steps": True, "replay": FunctionDriver.replay}
BROKEN, SIBLING = "1-of-one-command", "2-of-one-command"


def beside_a_busy_worker(version=NEWEST_VERSION, **options):
    """`sound` is busy with `long`, and the task `a` runs on the broken worker."""
    driver = FunctionDriver(version)
    driver.worker("sound", **ABLE)
    driver.submit("long")
    driver.worker(BROKEN, node="n2", **ABLE)
    driver.submit("a", **{"backoff": SOON, "max_attempts": 3} | options)
    return driver


def fail(driver, times=2, task_id="a", **fields):
    for _ in range(times):
        driver.do(Fail(task_id, driver.token(task_id), "down", **fields))
        driver.after(1)
    driver.reload()
    return driver


@pytest.mark.slow
@pytest.mark.parametrize(("version", "dead"), [(LAST_ATTEMPTS_FROM, 0), (11, 192)])
def test_a_broken_worker_makes_no_dead_letters_of_slow_tasks(version, dead):
    site = Site(version)
    for name in ("one", "two", "broken"):
        site.worker(name, slots=4)
    site.handler = lambda _, worker: {"error": "down"} if worker == "broken" else 60
    site.submit(200)
    site.run(30)
    seen = site.watch(1_600, step=5)

    assert (len(list(site.tables.dead)), site.tables.tally.completed_ever) == (dead, 200 - dead)
    assert "no_worker" not in dict(seen)


def test_the_last_attempt_waits_while_the_tasks_behind_it_go_on():
    driver = fail(beside_a_busy_worker())
    driver.submit("b", "c")

    assert (driver.task("a").waiting_for, driver.held(BROKEN)) == ("other_worker", ["b"])
    assert driver.machine.answer(CountMissingSlots(("default",))) == {"default": 2}
    assert driver.work_off("sound") == ["long", "a", "c"]


def test_the_processes_of_one_command_count_as_one_worker():
    driver = beside_a_busy_worker()
    driver.worker(SIBLING)
    fail(driver)

    assert driver.status("a") == "pending"


def test_failures_on_two_workers_let_the_last_attempt_run_anywhere():
    driver = beside_a_busy_worker()
    driver.worker("third")
    fail(driver, 1)
    driver.do(Drain("third"))

    assert fail(driver, 1).held(BROKEN) == ["a"]


def test_a_free_worker_gets_the_last_attempt_although_the_handler_has_chosen_the_retries():
    driver = beside_a_busy_worker()
    driver.do(Fail("a", driver.token("a"), "down", retry_after_ms=0))
    driver.do(Fail("a", driver.token("a"), "down", retry_after_ms=1))
    driver.worker("third", slots=2)
    driver.submit("b", "c")
    driver.complete(driver.held(BROKEN)[0])
    driver.after(1)

    assert driver.task("a").worker_id == "third"


def test_it_runs_as_soon_as_no_other_worker_is_active():
    driver = fail(beside_a_busy_worker())
    driver.do(Drain("sound"))

    assert driver.held(BROKEN) == ["a"]


def test_it_does_not_wait_for_a_worker_that_could_not_start_it():
    driver = fail(beside_a_busy_worker())
    driver.complete("long")

    assert fail(driver, 1, started=False, retry_after_ms=1).held(BROKEN) == ["a"]


def test_it_waits_for_a_worker_whose_node_does_not_respond():
    driver = fail(beside_a_busy_worker())
    driver.do(SuspendNode("n1"))
    driver.complete("long")

    assert driver.status("a") == "pending"


def test_it_does_not_wait_for_a_worker_that_is_held_back():
    site = hold_back(fleet())
    (task_id,) = site.submit(max_attempts=2, backoff=SOON, priority=9)
    site.handler = lambda task, _: {"error": "down"} if task.id == task_id else 1
    site.do(Offer("x", 2, 0, is_standing=True))
    site.run(4)

    assert (held_back(site), site.tables.tasks[task_id].status) == (("mail",), "failed")


@pytest.mark.parametrize(("failures", "status"), [(2, "failed"), (1, "expired")])
def test_a_task_whose_ttl_passes_meanwhile_is_a_dead_letter(failures, status):
    driver = fail(beside_a_busy_worker(ttl_ms=100), failures - 1)
    driver.submit("b")
    fail(driver, 1).after(100)

    assert (driver.status("a"), driver.task("a").error) == (status, "down")


def test_a_task_that_waits_can_be_cancelled():
    driver = fail(beside_a_busy_worker())
    driver.do(Cancel("a"))

    assert driver.work_off("sound") == ["long"]


def test_a_paused_queue_holds_it_back():
    driver = fail(beside_a_busy_worker())
    driver.do(PauseQueue("default"))

    assert driver.work_off("sound") == ["long"]


def test_prefetched_tasks_do_not_overtake_it():
    driver = fail(beside_a_busy_worker())
    driver.do(Offer("sound", 2, 1, is_standing=True, ahead=(("t", 5),)))
    driver.do(Offer(BROKEN, 2, 0, is_standing=True))
    driver.submit("early", "early2", "early3", priority=9)
    driver.submit("late")
    driver.complete("long")

    assert driver.held("sound") == ["early", "early2", "early3"]
    assert driver.work_off("sound")[3:] == ["a", "late"]


def test_a_worker_that_never_has_a_free_slot_stops_prefetching_for_it():
    driver = fail(beside_a_busy_worker(), 1)
    driver.do(Offer("sound", 2, 1, is_standing=True, ahead=(("t", 1),)))
    driver.submit("b", "c")
    driver.complete("long")
    fail(driver, 1).submit("busy", "late")

    assert driver.work_off("sound") == ["b", "c", "a", "late"]


def test_a_replaced_state_frees_the_tasks_that_wait():
    driver = fail(beside_a_busy_worker())
    (line,) = driver.machine.state.ready.aside.lines.values()

    list(driver.machine.become(StateMachine()))

    assert line.first is None


@pytest.mark.parametrize("offer", [{"ahead": (("t", 5),)}, {"batching": (("t", 2, 0, False),)}])
def test_the_broken_worker_gets_it_neither_in_advance_nor_in_a_batch(offer):
    driver = fail(beside_a_busy_worker(), 1)
    driver.submit("b", "c")
    fail(driver, 1).do(Offer(BROKEN, 2, 1, is_standing=True, **offer))
    driver.complete("b")

    assert driver.held(BROKEN) == ["c"]


def test_tasks_step_aside_and_return_within_the_budget_of_each_entry(monkeypatch):
    driver = beside_a_busy_worker(max_attempts=2)
    driver.submit("b", "c", backoff=SOON, max_attempts=2)
    for task_id in "abc":
        driver.fail(task_id)
    driver.do(Offer(BROKEN, 2, 0, is_standing=True))
    driver.after(1)
    monkeypatch.setattr(timers, "UNITS_MAX", 1)
    driver.do(Offer(BROKEN, 3, 1, is_standing=True))
    driver.settle()
    driver.worker("third", slots=9)
    driver.settle()

    assert driver.held("third") == list("abc")


def test_a_new_step_gives_the_task_all_its_attempts_anew():
    driver = fail(beside_a_busy_worker(), 1)
    driver.add("a", saved("s"))
    driver.do(Leave(BROKEN))
    driver.worker("third", **ABLE)
    fail(driver)

    assert (driver.status("a"), driver.task("a").waiting_for) == ("pending", "other_worker")


# Functions.


def test_the_last_attempt_of_a_function_waits_too():
    driver = beside_a_busy_worker(max_attempts=9)
    for number in (1, 2):
        driver.add("a", raised("f", number, max_attempts=3))
        driver.blame("f")
        driver.after(1)
        driver.reload()

    assert driver.task("a").waiting_for == "other_worker"
    assert driver.work_off("sound") == ["long", "a"]


@pytest.mark.parametrize(("has_other", "left_ms"), [(True, 1_000), (False, None)])
def test_the_last_attempt_of_a_function_does_not_begin_in_the_same_run(has_other, left_ms):
    driver = beside_a_busy_worker(max_attempts=2)
    if not has_other:
        driver.do(Drain("sound"))
    driver.add("a", begun("slow"), raised("f"))
    driver.after(1)

    assert driver.attempts("f") == ("open", 1, left_ms)


# Errors that are final.


@pytest.mark.parametrize(
    ("version", "attempts", "is_held"),
    [(LAST_ATTEMPTS_FROM, 4, False), (LAST_ATTEMPTS_FROM, 1, True), (11, 4, True)],
)
def test_an_error_that_the_handler_makes_final_holds_no_worker_back(version, attempts, is_held):
    site = Site(version)
    site.handler = lambda *_: HANGS
    site.worker("x", slots=1)
    site.worker("sound", slots=1)
    site.submit(60, max_attempts=attempts)

    assert bool(held_back(hold_back(site, retry=False))) == is_held
