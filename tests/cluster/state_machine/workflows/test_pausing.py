"""A step fails only if the code says so. Otherwise it is tried for an hour, and then pauses."""

import pytest

from quorate.base.values.new_task import LEFT_OUT_BITS, Backoff, TypeOptions
from quorate.base.values.step_values import FIFTH_REPLAY, PAUSING_ATTEMPTS
from quorate.cluster.state_machine.flow_control.commands import SetLimit
from quorate.cluster.state_machine.read_only import symptoms
from quorate.cluster.state_machine.records.error_filters import ErrorFilter
from quorate.cluster.state_machine.records.settings import LimitSettings
from quorate.cluster.state_machine.scheduling.commands import BeginTerm, SetTypeOptions
from quorate.cluster.state_machine.scheduling.dropped_leases import DROPS_MAX
from quorate.cluster.state_machine.tasks.commands import Cancel, Fail, RunNow, Wake
from quorate.cluster.state_machine.tasks.outcomes import UNSTARTED_MAX
from quorate.cluster.state_machine.workflows import adding
from quorate.cluster.state_machine.workflows.commands import AddSteps, NewStep
from tests.cluster.state_machine.forms import sources_only
from tests.cluster.state_machine.scheduling.test_dropped_leases import drop
from tests.cluster.state_machine.workflows.conftest import DAY_MS, JSON, LEASE_MS, new, saved, sleep
from tests.cluster.state_machine.workflows.functions import begun, raised, undoing
from tests.cluster.state_machine.workflows.pauses import PauseDriver, last_attempt, resume, unstated
from tests.cluster.state_machine.workflows.test_resubmitting import resubmit

OWN_BACKOFF = LEFT_OUT_BITS["max_attempts"]


@pytest.fixture
def driver():
    driver = PauseDriver()
    yield driver
    driver.reload()


def state_attempts(driver, type_, attempts):
    driver.do(SetTypeOptions((type_,), (TypeOptions(type_, max_attempts=attempts),)))


def test_a_mistake_pauses_a_function_at_once(driver):
    driver.start("a")

    driver.add("a", raised("ship#1", 1)._replace(is_mistake=True))
    driver.suspend("a", "ship#1")

    assert driver.paused() == ["a"]


def step_keys(driver):
    """What the keys of the steps of "run" are made of, and the id of its child."""
    page = driver.page("run")
    return page.restarts, page.discarded, driver.steps("run")["c"].task_id


def test_a_function_is_tried_for_an_hour_at_most_five_minutes_apart_and_then_pauses(driver):
    delays_ms = []
    for attempt in range(1, PAUSING_ATTEMPTS + 1):
        driver.start("a")
        driver.add("a", raised("ship#1", attempt))
        driver.suspend("a", "ship#1")
        if left_ms := driver.attempts("ship#1")[2]:
            delays_ms.append(left_ms)
            driver.do(RunNow("a"))

    assert len(delays_ms) == PAUSING_ATTEMPTS - 1
    assert (sum(delays_ms), max(delays_ms)) == pytest.approx((3_600_000, 300_000), rel=0.1)
    assert driver.attempts("ship#1") == ("open", PAUSING_ATTEMPTS, None)
    assert (driver.status("a"), driver.steps("a")["ship#1"].is_paused) == ("blocked", True)


@pytest.mark.parametrize(
    ("backoff", "attempts"),
    [(Backoff(), 11), (Backoff(initial_ms=0), 100), (Backoff(initial_ms=3_600_000), 4)],
)
def test_a_stated_backoff_is_kept_and_decides_the_number_of_attempts(driver, backoff, attempts):
    driver.start("a", backoff=backoff, left_out=OWN_BACKOFF)
    driver.start("b")

    driver.add("a", begun("ship#1"))
    driver.add("b", begun("ship#1", backoff=backoff))

    assert [driver.steps(each)["ship#1"].pauses_after for each in "ab"] == [attempts] * 2


def test_a_pause_lasts_and_says_so(driver):
    driver.start("a")
    driver.add("a", last_attempt("ship#1"))
    assert [event.step for event in driver.events if event.kind == "paused"] == ["ship#1"]
    driver.suspend("a", "ship#1")

    driver.do(RunNow("a"))
    driver.left_after(30 * DAY_MS)

    task = driver.task("a")
    assert (task.status, task.blocked_until_ms) == ("blocked", None)
    assert task.waiting_detail == "the task waits for a resume of the paused step 'ship#1'"
    assert task.pause.message == "step 'ship#1' failed: typo"


@pytest.mark.parametrize("by", ["step", "submission", "type", "worker", "replay"])
def test_a_function_fails_if_its_attempts_are_stated(driver, by):
    step = begun("ship#1", 4, max_attempts=4 * (by == "step"))._replace(may_pause=by != "worker")
    if by == "type":
        state_attempts(driver, "a", 4)
    elif by == "replay":
        driver.replay = FIFTH_REPLAY
    lease = driver.start("a", **{"left_out": 0} if by == "submission" else {})

    driver.add("a", step._replace(error="busy"))
    driver.blame("ship#1")

    assert driver.ends("a") == {"ship#1": "failed"}
    assert lease.states_attempts == (by in ("submission", "type"))


def test_a_function_fails_at_once_if_middleware_gives_up(driver):
    driver.start("a")
    driver.add("a", raised("ship#1"))

    driver.blame("ship#1", retry=False)

    assert driver.ends("a") == {"ship#1": "failed"}


def test_a_function_pauses_if_middleware_counts_its_last_attempt(driver):
    driver.start("a")
    driver.add("a", raised("ship#1", PAUSING_ATTEMPTS, counts=False))

    driver.blame("ship#1")

    assert driver.task("a").pause.error == "replaced"


def test_a_run_that_blames_a_paused_function_leaves_it_paused(driver):
    driver.start("a")
    driver.add("a", last_attempt("ship#1"))

    driver.blame("ship#1")

    assert "paused" not in driver.kinds()
    assert driver.task("a").pause.error == "typo"


def test_a_function_pauses_if_its_last_attempt_times_out(driver):
    driver.start("a", timeout_ms=2_000)
    driver.add("a", raised("ship#1", PAUSING_ATTEMPTS - 1, retry_after_ms=0))
    driver.add("a", begun("ship#1", PAUSING_ATTEMPTS))

    driver.time_out()

    assert (driver.ends("a"), driver.task("a").pause.error) == ({"ship#1": "open"}, "timeout")


def test_a_function_pauses_if_it_crashes_its_workers(driver):
    for _ in range(10):
        driver.start("a")
        driver.add("a", begun("ship#1"))
        driver.after(LEASE_MS)
        if driver.paused():
            break

    assert driver.task("a").pause.error.startswith("the worker was lost")
    assert driver.ends("a") == {"ship#1": "open"}


def test_a_paused_workflow_keeps_its_key_and_its_dependants_wait(driver):
    driver.pause(key="k")
    driver.put("next", key="k")
    driver.put("dependant", depends_on=("a",))
    driver.worker(types=("next",))

    assert (driver.task("next").waiting_for, driver.status("dependant")) == ("key", "blocked")


def test_a_deadline_wakes_a_paused_workflow_and_the_race_cancels_the_step(driver):
    driver.start("a")
    driver.add("a", sleep("deadline#1"), last_attempt("ship#1"))
    driver.suspend("a", "ship#1", "deadline#1")

    driver.after(1_000)
    driver.start("a")
    driver.add("a", NewStep("ship#1", cancel=True))

    assert (driver.ends("a")["ship#1"], driver.paused()) == ("cancelled", [])


def test_a_cancel_ends_a_paused_step_but_no_paused_compensation(driver):
    driver.pause("a", undoing(last_attempt("void#1")))

    driver.do(Cancel("a"))

    assert driver.ends("a") == {"void#1": "open", "ship#1": "cancelled", "cancel": "completed"}
    assert driver.task("a").pause.step == "void#1"


def test_filters_find_a_paused_step_by_the_error_that_its_dead_letter_would_have(driver):
    driver.pause()
    driver.block("b", sleep("s#1"))

    found = driver.listed(error=ErrorFilter.of("StepFailed: step 'ship#1' failed: typo", None))

    assert [task.id for task in found] == driver.paused() == ["a"]


def test_a_child_is_tried_for_an_hour_and_then_pauses_while_its_ancestors_wait(driver):
    driver.block("a", unstated("b"))
    driver.block("b", unstated("c"), unstated("d"), saved("s#1"))

    assert driver.exhaust("c") == PAUSING_ATTEMPTS
    assert driver.kinds() == ["blocked", "paused"]
    driver.signal("c")
    driver.do(Wake("c"))
    driver.left_after(30 * DAY_MS)

    assert driver.statuses(*"abc") == ["blocked"] * 3
    assert driver.paused() == ["a", "b", "c"]
    assert driver.task("a").pause[:4] == ("c", "default", "b", "c")
    assert driver.task("c").waiting_detail == "the task waits for a resume, because it has paused"


def test_the_lease_of_a_child_says_that_it_pauses(driver):
    driver.block("a", unstated("b"), unstated("c", type="b2"), new("d"))

    leases = [driver.start(each) for each in "bcd"]

    assert [(each.pauses, each.max_attempts) for each in leases] == [(True, 18)] * 2 + [(False, 4)]


@pytest.mark.parametrize("by", ["child", "type", "later type", "workflow", "worker", "replay"])
def test_a_child_fails_if_its_attempts_are_stated(driver, by):
    if by == "type":
        state_attempts(driver, "c", 4)
    elif by == "replay":
        driver.replay = FIFTH_REPLAY
    token = driver.start("a", **{"left_out": 0} if by == "workflow" else {}).token
    child = new("c") if by == "child" else unstated("c")
    step = NewStep("c", task=0, may_pause=by != "worker")
    driver.do(AddSteps("a", token, (step,), (child,), JSON, replay=driver.replay))
    if by == "later type":
        state_attempts(driver, "c", 4)

    assert (driver.exhaust("c"), driver.ends("a")) == (4, {"c": "failed"})


def test_a_child_fails_if_it_gives_up(driver):
    driver.block("a", unstated("c"))

    driver.give_up("c")

    assert driver.ends("a") == {"c": "failed"}


def test_a_mistake_pauses_a_child_at_once_and_fails_any_other_task(driver):
    driver.block("a", unstated("c"))

    driver.pause_child("c")
    driver.pause_child("root")

    assert driver.statuses("c", "root") == ["blocked", "failed"]


def test_a_child_pauses_if_no_worker_can_start_it(driver):
    driver.block("a", unstated("c"))

    for _ in range(UNSTARTED_MAX):
        driver.do(RunNow("c"))
        driver.do(Fail("c", driver.start("c").token, "steps_changed", started=False))

    assert driver.task("a").pause.error.endswith("last error: steps_changed")


def test_a_child_pauses_if_it_crashes_its_workers(driver):
    driver.block("a", unstated("c"))

    while not driver.paused():
        driver.crash("c")

    assert driver.task("a").pause.error.startswith("the worker was lost")


def test_a_child_pauses_if_workers_drop_its_leases(driver):
    driver.block("a", unstated("c"))
    driver.do(BeginTerm("n1", lease_ms=5_000))
    driver.worker()

    drop(driver, DROPS_MAX, "c")

    assert driver.task("a").pause.error.startswith("workers dropped 10 leases")


def test_a_child_pauses_if_its_step_names_a_limit_that_has_got_a_concurrency(driver):
    driver.block("a", unstated("c"))
    driver.do(SetLimit("bank", LimitSettings(concurrency=1)))

    driver.start("c")
    driver.add("c", saved("charge#1"), begun("ship#1", limits=(("bank", 1),)))

    assert "has a concurrency" in driver.task("a").pause.error
    assert (driver.ends("a"), driver.ends("c")) == ({"c": "open"}, {"charge#1": "completed"})


def test_the_metric_counts_paused_tasks_until_they_are_resumed(driver):
    driver.pause("a")
    driver.pause("b")
    assert symptoms.paused_tasks(driver.machine.state) == {("default", "a"): 1, ("default", "b"): 1}

    driver.do(resume("a"))

    assert symptoms.paused_tasks(driver.machine.state) == {("default", "b"): 1}


@sources_only
def test_a_child_pauses_if_it_has_too_many_steps(driver, monkeypatch):
    monkeypatch.setattr(adding, "STEPS_MAX", 1)
    driver.block("a", unstated("c"))

    driver.start("c")
    driver.add("c", saved("charge#1"), saved("ship#1"))

    assert driver.task("a").pause.error.startswith("steps_full")


def test_a_paused_step_and_a_paused_child_from_a_backup_keep_their_keys_and_pause_again(driver):
    driver.pause("run", saved("charge#1"), unstated("c"))
    driver.pause_child()
    keys = step_keys(driver)
    resubmit(driver)

    driver.do(resume("run"))
    driver.settle()

    assert driver.ends("run") == {"charge#1": "completed", "c": "open", "ship#1": "open"}
    assert step_keys(driver) == keys
    assert driver.steps("run")["ship#1"].failed_attempts == 0
    assert driver.exhaust("c") == PAUSING_ATTEMPTS
    driver.start("run")
    driver.add("run", last_attempt("ship#1"))
    assert driver.paused() == ["run", "c"]
    assert (driver.steps("run")["ship#1"].is_paused, driver.status("c")) == (True, "blocked")


def test_a_paused_child_expires_at_its_ttl(driver):
    driver.block("a", unstated("c", ttl_ms=DAY_MS))
    driver.pause_child()

    driver.left_after(DAY_MS)

    assert (driver.status("c"), driver.ends("a")) == ("expired", {"c": "failed"})


def test_a_cancel_ends_a_paused_child_and_lets_one_with_steps_compensate(driver):
    driver.block("a", unstated("b"), unstated("c"))
    driver.block("b", saved("charge#1"))
    driver.pause_child("b")
    driver.pause_child("c")

    driver.do(Cancel("a"))

    assert (driver.statuses("b", "c"), driver.paused()) == (["pending", "cancelled"], [])


def test_a_deleted_child_has_no_pause(driver):
    driver.block("a", unstated("c"))
    driver.pause_child()

    driver.delete("c")

    assert (driver.ends("a"), driver.paused()) == ({"c": "cancelled"}, [])
