"""The reason why a task is waiting, as a one-word code and as a readable message."""

from quorate.cluster.state_machine.scheduling.commands import (
    Drain,
    Heartbeat,
    PauseQueue,
    SuspendNode,
)
from quorate.cluster.state_machine.tasks.commands import Cancel
from quorate.cluster.state_machine.tasks.queries import GetCounts

NO_SLOT = "no worker that can run this task has a free slot"


def waiting(driver, task_id):
    task = driver.task(task_id)
    return task.waiting_for, task.waiting_detail


def block(driver, worker_id, slots, *tokens):
    driver.do(Heartbeat(worker_id, tokens, "n1", blocked_slots=slots))


def test_a_task_that_nobody_serves_waits_for_a_worker(driver):
    driver.worker("v", types=("other",))
    driver.submit("a")
    driver.submit("b", requires=("eu", "gpu"))

    assert waiting(driver, "a") == ("worker", "no worker serves the type t in the queue default")
    assert waiting(driver, "b") == (
        "worker",
        "no worker with the tags eu, gpu serves the type t in the queue default",
    )


def test_a_task_whose_workers_are_busy_waits_for_a_slot(driver):
    driver.worker()
    driver.submit("a", "b")

    assert waiting(driver, "b") == ("slot", NO_SLOT)


def test_a_task_says_that_handlers_block_the_slots(driver):
    driver.worker("v", slots=2)
    driver.worker("w", slots=1)
    block(driver, "v", 2)
    driver.submit("a", "b")

    assert waiting(driver, "b") == (
        "slot",
        f"{NO_SLOT}; 2 slots are blocked by handlers that do not stop",
    )
    assert driver.machine.answer(GetCounts()).slots_blocked == 2


def test_a_slot_that_is_blocked_no_longer_is_not_counted(driver):
    driver.worker("v", slots=2)
    block(driver, "v", 2)
    driver.submit("a", "b")
    block(driver, "v", 1)

    assert waiting(driver, "b")[1].endswith("; 1 slot is blocked by handlers that do not stop")
    assert driver.session("v").blocked_slots == 1


def test_blocked_slots_leave_with_their_worker(driver):
    driver.worker("v", slots=2)
    block(driver, "v", 2)
    driver.do(Drain("v"))
    block(driver, "v", 1)

    assert driver.machine.answer(GetCounts()).slots_blocked == 0


def test_a_task_in_a_paused_queue_waits_for_that(driver):
    driver.worker()
    driver.do(PauseQueue("default"))
    driver.submit("a")

    assert waiting(driver, "a") == ("paused", "the queue default is paused")


def test_a_draining_worker_serves_nothing(driver):
    driver.worker()
    driver.submit("a", "b")
    driver.do(Drain("w"))

    assert driver.task("b").waiting_for == "worker"


def test_a_task_whose_workers_are_out_of_reach_says_so(driver):
    driver.worker()
    driver.do(SuspendNode("n1"))
    driver.submit("a")

    assert waiting(driver, "a") == (
        "slot",
        "the leader cannot reach any node with a worker for this task",
    )


def test_a_task_that_ended_waits_for_nothing(driver):
    driver.submit("a")
    driver.do(Cancel("a"))

    assert waiting(driver, "a") == (None, None)
