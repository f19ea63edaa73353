"""Bulk actions on all tasks that match a filter. Each log entry processes a few of the tasks."""

from quorate.cluster.state_machine import timers
from quorate.cluster.state_machine.commands import Refusal, SetCalendar, Tick
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.operations import filtered_actions
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.queries import GetOperation
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.read_only.searches.queries import CountTasks
from quorate.cluster.state_machine.records import text_search
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.tasks.commands import Cancel
from tests.cluster.state_machine.conftest import Driver
from tests.cluster.state_machine.operations.test_bulk_operations import finish
from tests.cluster.state_machine.records.test_dead_letters import die

RETRY, CANCEL, DELETE = OperationKind.RETRY, OperationKind.CANCEL, OperationKind.DELETE


def act(driver, action, operation_id="o", **wanted):
    """Start an action and return its progress after that entry."""
    driver.do(ActOnTasks(operation_id, action, TaskFilter(**wanted)))
    return progress(driver, operation_id)


def progress(driver, operation_id="o"):
    view = driver.machine.answer(GetOperation(operation_id))
    return view.done, view.total, view.is_finished


def matching(driver, action, **wanted):
    return driver.machine.answer(CountTasks(action, TaskFilter(**wanted))).matching


def test_retried_tasks_run_in_the_order_of_submission(driver):
    for task_id in "abc":
        die(driver, task_id)

    assert act(driver, RETRY, type="t") == (3, 3, True)

    assert [event.task_id for event in driver.events if event.kind == "ready"] == ["a", "b", "c"]


def test_a_running_task_is_asked_to_stop_and_counted_once(driver):
    driver.worker()
    driver.submit("runs", "waits")

    assert matching(driver, CANCEL, type="t") == 2
    assert act(driver, CANCEL, type="t") == (2, 2, True)

    assert driver.task("runs").cancel_requested
    assert driver.status("waits") == "cancelled"
    assert matching(driver, CANCEL, type="t") == 0
    assert act(driver, CANCEL, "again", type="t") == (0, 0, True)


def test_running_tasks_are_not_deleted(driver):
    driver.worker()
    driver.submit("runs", "waits")

    assert act(driver, DELETE, type="t") == (1, 1, True)

    assert driver.status("runs") == "processing"
    assert driver.find("waits") is None


def test_a_large_action_goes_on_with_every_entry(driver, monkeypatch):
    monkeypatch.setattr(timers, "UNITS_MAX", 2)
    driver.submit(*"abcde")

    first = act(driver, DELETE, type="t")
    entries = finish(driver)

    assert (first, progress(driver), entries) == ((2, 2, False), (5, 5, True), 2)


def test_what_ends_after_the_request_is_left_alone(driver, monkeypatch):
    monkeypatch.setattr(timers, "UNITS_MAX", 1)
    driver.submit(*"abc")
    driver.do(Cancel("a"))
    driver.do(ActOnTasks("o", DELETE, TaskFilter(type="t")))

    driver.do(Cancel("b"))
    finish(driver)

    assert [driver.find(task_id) is None for task_id in "abc"] == [True, False, True]


def test_an_entry_searches_a_limited_number_of_bytes(driver, monkeypatch):
    monkeypatch.setattr(text_search, "BYTES_PER_CHECK", 1)
    monkeypatch.setattr(timers, "UNITS_MAX", 4)
    driver.submit(*"abc", payload=b"x" * 4 * filtered_actions.EXAMINED_A_UNIT)

    first = act(driver, DELETE, text="y")
    entries = finish(driver)

    assert (first, progress(driver), entries) == ((0, 0, False), (0, 0, True), 3)


def test_pages_without_a_match_are_passed_over(driver):
    driver.submit(*(str(number) for number in range(600)), queue="other")
    die(driver, "dead")

    assert act(driver, RETRY, status=TaskStatus.FAILED) == (1, 1, True)
    assert act(driver, DELETE, "other", queue="none") == (0, 0, True)


def test_times_are_those_of_the_calendar(driver):
    driver.submit("a")
    driver.do(SetCalendar(-400_000))
    created_ms = driver.task("a").created_at_ms

    assert created_ms == 600_000
    assert matching(driver, DELETE, created_from_ms=created_ms + 1) == 0
    assert matching(driver, DELETE, created_before_ms=created_ms) == 0
    period = {"created_from_ms": created_ms, "created_before_ms": created_ms + 1}
    assert act(driver, DELETE, **period) == (1, 1, True)


def test_an_action_needs_the_third_version_of_the_rules():
    reply = Driver(2).do(ActOnTasks("o", RETRY, TaskFilter(type="t")))

    assert reply.refusal is Refusal.UPGRADE_PENDING
    assert "need version 3" in reply.detail


def test_an_entry_without_work_takes_no_step(driver):
    act(driver, DELETE, type="t")

    assert driver.do(Tick()).units == 0
