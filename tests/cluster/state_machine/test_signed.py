"""An event that was caused by a manual action records who took that action."""

from quorate.base.values.events import Event, values_of_event
from quorate.cluster.state_machine import timers
from quorate.cluster.state_machine.commands import NoteChange, Refusal, Signed
from quorate.cluster.state_machine.operations.commands import PurgeQueue
from quorate.cluster.state_machine.scheduling.commands import PauseQueue, ResumeQueue
from quorate.cluster.state_machine.tasks.commands import Cancel, Retry
from tests.cluster.state_machine.conftest import Driver


def signatures(driver):
    return [(event.kind, event.by) for event in driver.events]


def test_a_signed_command_gives_the_same_reply_and_signs_its_events(driver):
    driver.submit("a")

    assert driver.do(Signed(Cancel("b"), "ann")).refusal is Refusal.TASK_UNKNOWN
    assert driver.do(Signed(Cancel("a"), "ann")).task_id == "a"
    assert signatures(driver) == [("cancelled", "ann")]
    driver.entry(Signed(Retry("a"), "bob"), PauseQueue("default"))
    assert signatures(driver) == [("ready", "bob"), ("queue_paused", None)]


def test_nobody_signs_that_a_worker_gets_a_task(driver):
    driver.do(PauseQueue("default"))
    driver.worker()
    driver.submit("a")

    driver.do(Signed(ResumeQueue("default"), "ann"))

    assert signatures(driver) == [("queue_resumed", "ann"), ("leased", None)]


def test_an_operation_signs_its_events_in_later_entries_too(driver, monkeypatch):
    monkeypatch.setattr(timers, "UNITS_MAX", 1)
    driver.submit("a", "b")

    driver.do(Signed(PurgeQueue("o", "default"), "ann"))
    assert signatures(driver) == [("removed", "ann")]
    driver.after(0)
    assert signatures(driver) == [("removed", "ann")]


def test_a_change_of_the_cluster_is_an_event(driver):
    assert driver.do(Signed(NoteChange("member added", "n4"), "ann")).is_news

    (event,) = driver.events
    assert (event.kind, event.node, event.error, event.by) == (
        "cluster_changed", "n4", "member added",
        "ann",
    )  # fmt: skip


def test_earlier_rules_have_no_signatures():
    driver = Driver(2)
    driver.submit("a")

    driver.do(Signed(Cancel("a"), "ann"))
    assert signatures(driver) == [("cancelled", None)]
    assert not driver.do(NoteChange("member added", "n4")).is_news
    assert driver.events == ()


def test_unset_fields_are_left_out_for_older_programs():
    event = Event(1, 0, 1, 0, "ready")

    assert len(values_of_event(event)) == 13
    assert len(values_of_event(event._replace(schedule="s"))) == 14
    assert len(values_of_event(event._replace(by="ann"))) == 15
