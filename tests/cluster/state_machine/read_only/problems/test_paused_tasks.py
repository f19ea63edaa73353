"""The errors, the problems and the waits name what is paused, and what has long been failing."""

import pytest

from quorate.cluster.state_machine.read_only.problems.observations import Observations
from quorate.cluster.state_machine.read_only.searches.causes import ListCauses
from quorate.cluster.state_machine.read_only.searches.waits import ListWaits
from quorate.cluster.state_machine.records.error_filters import ErrorFilter
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.tasks.commands import RunNow
from tests.cluster.state_machine.read_only.problems.sites import Site
from tests.cluster.state_machine.workflows.functions import raised
from tests.cluster.state_machine.workflows.pauses import PauseDriver, last_attempt, resume, unstated

MINUTE_MS = 60_000


@pytest.fixture
def driver():
    return PauseDriver()


def problems(driver, sees=None):
    site = Site()
    site.machine, site.observations = driver.machine, Observations()
    found = [each for each in site.problems(sees) if each["kind"] != "no_worker"]
    return {each["kind"]: each for each in found}


def causes(driver, of_children=False, **wanted):
    query = ListCauses(TaskFilter(has_pause=True, **wanted), of_children=of_children)
    shares = driver.machine.answer(query).shares
    return [(share.last[1], share.cause.group, share.cause.variant) for share in shares]


def pause_a_step_and_a_child(driver, **of_parent):
    driver.pause("a")
    driver.block("p", unstated("c"), **of_parent)
    driver.pause_child("c")


def test_the_errors_have_each_paused_task_once_by_its_first_error_that_matches(driver):
    pause_a_step_and_a_child(driver)
    driver.pause("b", last_attempt("pay#1")._replace(error="outage"))
    paused_ms = driver.wall_ms
    driver.after(MINUTE_MS)

    step, child = ("a", "typo", "step ship"), ("c", "typo", "-")
    assert causes(driver) == [step, child, ("b", "outage", "step pay")]
    assert causes(driver, error=ErrorFilter("typo", "step ship")) == [step, ("b", *step[1:])]
    assert causes(driver, of_children=True) == causes(driver, type="c") == [child]
    assert causes(driver, text="missing") == []
    shares = driver.machine.answer(ListCauses(TaskFilter(has_pause=True))).shares
    assert [share.times for share in shares] == [[paused_ms]] * 3


def test_paused_tasks_are_an_incident_until_they_are_resumed(driver):
    pause_a_step_and_a_child(driver)

    found = problems(driver)["failing_tasks"]

    assert (found["level"], found["summary"]) == ("error", "2 tasks are paused")
    assert (found["error"], found["paused"], found["retrying"]) == ("typo", 2, 0)
    assert "`quorate resume --paused`" in found["advice"]
    assert "run-now" not in found["advice"]
    wanted = {"error_group": "typo", "error_variant": "any step: -", "queue": "default"}
    assert found["filters"] == [{"paused": True, **wanted}]
    assert problems(driver, sees=lambda _: False) == {}
    driver.do(resume("a"))
    driver.do(resume("c"))
    assert problems(driver) == {}


def test_tasks_behind_the_key_of_a_paused_childs_parent_get_the_advice_to_resume(driver):
    pause_a_step_and_a_child(driver, key="order")
    assert "stalled" not in problems(driver)
    driver.put("next", key="order")
    driver.after(MINUTE_MS)

    found = problems(driver)["stalled"]

    assert found["summary"] == "1 task waits behind a task that has been paused for 60 s"
    assert (found["task_id"], "quorate resume ID" in found["advice"]) == ("p", True)


def test_a_signal_that_a_paused_branch_may_read_later_is_not_called_misspelt(driver):
    driver.start("a")
    driver.add("a", last_attempt("ship#1"))
    driver.signal("a", "delivered")
    driver.suspend("a", "ship#1", "signal:stop#1")
    driver.after(20 * MINUTE_MS)

    assert list(problems(driver)) == ["failing_tasks"]


@pytest.mark.parametrize("is_child", [False, True])
@pytest.mark.parametrize(("minutes", "kinds"), [(1, []), (2, ["failing_tasks"])])
def test_a_step_whose_failures_span_minutes_is_a_problem(driver, is_child, minutes, kinds):
    if is_child:
        driver.block("p", unstated("a"))
    for attempt, wait_ms in (1, minutes * MINUTE_MS), (2, 0):
        driver.do(RunNow("a"))
        token = driver.start("a").token
        if is_child:
            driver.fail("a", token)
        else:
            driver.add("a", raised("ship#1", attempt))
            driver.suspend("a", "ship#1")
        driver.after(wait_ms)

    assert list(problems(driver)) == kinds


def test_a_paused_task_waits_for_a_resume_and_not_for_a_signal_or_an_attempt(driver):
    pause_a_step_and_a_child(driver)

    groups = driver.machine.answer(ListWaits()).groups

    waits = {group.type: (group.kind, group.step) for group in groups}
    assert waits == {"a": ("paused", "ship"), "p": ("child", "c"), "c": ("paused", "c")}
