"""Signals, and restarts, which keep the unread ones."""

import pytest

from quorate.base.values.new_task import Notify
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.base.values.step_values import signal_id_of
from quorate.cluster.state_machine.commands import RaiseVersion, Refusal
from quorate.cluster.state_machine.records.tasks import steps_of
from quorate.cluster.state_machine.workflows.commands import Signal
from tests.cluster.state_machine.workflows.conftest import WorkflowDriver, new, saved, sleep


def results(driver):
    return {name: step.result for name, step in driver.steps("a").items()}


def test_signals_are_numbered_for_each_name_even_before_the_task_starts(driver):
    driver.put("a", delay_ms=5)

    for name, payload in (("go", b"null"), ("stop", b"2"), ("go", b"3")):
        driver.signal("a", name, payload)

    assert results(driver) == {"signal:go#1": b"null", "signal:stop#1": b"2", "signal:go#2": b"3"}
    assert driver.status("a") == "scheduled"


def test_an_ended_task_recognizes_a_repeated_signal_and_refuses_a_new_one(driver):
    driver.put("a")
    assert driver.signal("a", signal_id="i") == ("signal:go#1", False)
    driver.succeed("a")

    assert driver.signal("a", signal_id="i") == ("signal:go#1", True)
    assert driver.signal("a", signal_id="j").refusal is Refusal.TASK_ENDED


@pytest.mark.parametrize("version", [10, NEWEST_VERSION])
def test_the_id_of_a_signal_counts_within_its_name(version):
    driver = WorkflowDriver(version)
    driver.put("a")
    driver.signal("a", "paid", signal_id="7")
    assert driver.signal("a", "packed", signal_id="7").is_duplicate == (version == 10)
    driver.do(RaiseVersion(NEWEST_VERSION))

    replies = [driver.signal("a", name, signal_id="7") for name in ("sent", "sent", "paid")]

    assert replies == [("signal:sent#1", False), ("signal:sent#1", True), ("signal:paid#1", True)]
    assert set(map(signal_id_of, steps_of(driver.machine.state.task("a")).signal_ids)) == {"7"}


def test_under_the_released_rules_a_failed_task_asks_for_the_signal_again():
    driver = WorkflowDriver(10)
    driver.give_up("a")

    refused = driver.signal("a")

    assert refused.refusal is Refusal.TASK_ENDED
    assert refused.detail.endswith("again when the task has been resumed")


@pytest.mark.slow
def test_a_task_remembers_the_ids_of_its_newest_thousand_signals(driver):
    driver.put("a")
    driver.entry(*(Signal("a", "go", b"", signal_id=str(n)) for n in range(1_001)))

    assert [driver.signal("a", signal_id=id_).is_duplicate for id_ in "10"] == [True, False]


@pytest.mark.parametrize(("ms", "positions"), [(999, [2, 1]), (1_000, [1, 2])])
def test_of_a_signal_and_its_timeout_the_first_in_the_log_wins(driver, ms, positions):
    driver.start("a")
    driver.add("a", sleep("timeout:go#1"))
    driver.suspend("a", "signal:go#1", "timeout:go#1")

    driver.after(ms)
    driver.signal("a")
    driver.after(1)

    assert [step.position for step in driver.steps("a").values()] == positions


def test_two_signals_at_once_wake_a_task_once(driver):
    driver.start("a")
    driver.suspend("a", "signal:x#1", "signal:y#1")

    driver.entry(*(Signal("a", name, b"") for name in ("x", "other", "y")))

    assert driver.kinds() == ["step", "ready", "step", "step"]


def test_a_filter_finds_the_tasks_that_are_blocked_on_a_signal(driver):
    driver.put("plain")
    driver.block("sleeper", sleep("s"))
    driver.start("a")
    driver.signal("a")
    driver.suspend("a", "signal:go#2")

    assert [task.id for task in driver.listed(signal="go")] == ["a"]
    assert driver.listed(signal="stop") == ()


def test_a_restart_numbers_the_unread_signals_from_one(driver):
    driver.start("a")
    for number in range(1, 12):
        driver.signal("a", payload=b"%d" % number, signal_id=str(number))
    driver.signal("a", "stop")

    driver.restart("a", go=9, never=3)
    driver.signal("a", signal_id="1")
    driver.signal("a", payload=b"12")

    assert results(driver) == {
        "signal:go#1": b"10",
        "signal:go#2": b"11",
        "signal:stop#1": b"1",
        "signal:go#3": b"12",
    }


def test_a_restart_keeps_the_dependencies_and_cancels_the_children(driver):
    driver.succeed("d")
    driver.start("a", depends_on=("d",))
    driver.add("a", saved("f"), sleep("s"), new("c"))
    cursor = driver.page("a").next

    driver.restart("a", b"7")

    assert driver.kinds() == ["restarted", "cancelled"]
    assert results(driver) == {"dependency:d": b"1"}
    page = driver.page("a", cursor)
    assert (page.after, page.restarts, driver.start("a").progress) == (None, 1, b"7")


def test_a_child_from_before_a_restart_does_not_end_the_new_step_of_its_name(driver):
    driver.start("a")
    driver.add("a", new("c"))
    driver.start("c")
    driver.restart("a")
    driver.block("a", new("again", type="c"))

    driver.complete("c")

    assert driver.ends("a") == {"c": "open"}


def test_a_submission_can_be_repeated_after_a_restart(driver):
    driver.start("a", notify=Notify("n"))
    driver.restart("a", b"7")

    assert driver.put("a", notify=Notify("n")).tasks[0].is_duplicate
    assert driver.put("a").refusal is Refusal.ID_CONFLICT
