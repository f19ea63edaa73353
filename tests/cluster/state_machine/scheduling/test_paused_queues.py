"""Paused queues: none of their tasks is leased until they are resumed."""

from quorate.base.values.new_task import NewTask
from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.scheduling import paused_queues
from quorate.cluster.state_machine.scheduling.commands import (
    PauseChanged,
    PauseQueue,
    ResumeQueue,
)
from quorate.cluster.state_machine.scheduling.queries import GetQueue
from quorate.cluster.state_machine.tasks.commands import Complete, Release, Submit


def pause(driver, name="default"):
    return driver.do(PauseQueue(name))


def resume(driver, name="default"):
    return driver.do(ResumeQueue(name))


def test_a_paused_queues_tasks_are_not_leased(driver):
    pause(driver)
    driver.worker()

    driver.submit("a")

    assert driver.status("a") == "pending"


def test_a_worker_that_gets_room_gets_nothing_of_a_paused_queue(driver):
    driver.submit("a")
    pause(driver)

    driver.worker()

    assert driver.held() == []


def test_a_worker_of_some_types_gets_nothing_of_a_paused_queue(driver):
    driver.submit("a")
    pause(driver)

    driver.worker(types=("t",))

    assert driver.held() == []


def test_a_running_task_goes_on(driver):
    driver.worker()
    driver.submit("a", "b")
    pause(driver)

    driver.complete("a")

    assert (driver.status("a"), driver.status("b")) == ("completed", "pending")


def test_a_task_that_goes_back_to_a_paused_queue_stays_there(driver):
    driver.worker()
    driver.submit("a")
    pause(driver)

    driver.do(Release("a", 1))

    assert driver.status("a") == "pending"


def test_a_resumed_queues_tasks_are_leased_at_once(driver):
    pause(driver)
    driver.submit("a", "b", "c")
    driver.worker("v", slots=1, types=("t",))
    driver.worker("w", slots=1)

    resume(driver)

    assert [driver.status(task_id) for task_id in "abc"] == ["processing", "processing", "pending"]
    assert driver.kinds() == ["queue_resumed", "leased", "leased"]


def test_other_queues_are_not_touched(driver):
    pause(driver)
    driver.worker(queues=("default", "other"))
    driver.submit("here")
    driver.submit("there", queue="other")

    assert (driver.status("here"), driver.status("there")) == ("pending", "processing")


def test_every_required_tag_of_a_paused_queue_waits(driver):
    driver.submit("plain")
    pause(driver)
    driver.submit("tagged", requires=("gpu",))
    driver.worker(slots=2, tags=("gpu",))
    before = driver.held()
    resume(driver)

    assert (before, driver.held()) == ([], ["plain", "tagged"])


def test_a_queue_is_paused_and_resumed_with_an_event(driver):
    assert pause(driver) == PauseChanged("default", is_paused=True, is_duplicate=False)
    paused = driver.events
    assert resume(driver) == PauseChanged("default", is_paused=False, is_duplicate=False)

    told = [(event.kind, event.queue) for event in (*paused, *driver.events)]
    assert told == [("queue_paused", "default"), ("queue_resumed", "default")]


def test_pausing_again_is_pausing_once(driver):
    pause(driver)

    assert pause(driver) == PauseChanged("default", is_paused=True, is_duplicate=True)
    assert driver.events == ()


def test_a_queue_that_is_not_paused_is_resumed_already(driver):
    driver.submit("a")

    assert resume(driver) == PauseChanged("default", is_paused=False, is_duplicate=True)
    assert resume(driver, "unknown") == PauseChanged("unknown", is_paused=False, is_duplicate=True)
    assert driver.machine.answer(GetQueue("unknown")) is None


def test_no_more_queues_are_paused_than_are_kept(driver, monkeypatch):
    monkeypatch.setattr(paused_queues, "PAUSED_MAX", 2)
    pause(driver, "a")
    pause(driver, "b")

    refused = pause(driver, "c")
    again = pause(driver, "b")
    resume(driver, "a")
    after = pause(driver, "c")

    assert refused[:2] == (
        Refusal.QUEUES_FULL,
        "2 queues are paused, which is the limit: resume some",
    )
    assert again.is_duplicate
    assert after.is_paused


def test_within_an_entry_the_order_of_commands_decides(driver):
    driver.worker()
    task = NewTask.of("a", "t", b"{}", "json")

    driver.entry(
        PauseQueue("default"), Submit((task,)), ResumeQueue("default"), Complete("a", 1, b"")
    )

    assert driver.status("a") == "completed"
