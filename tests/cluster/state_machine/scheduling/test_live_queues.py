"""The queues that get metrics, if there are too many."""

from quorate.cluster.state_machine.scheduling.queries import ListLiveQueues
from tests.cluster.state_machine.workflows.conftest import WorkflowDriver


def test_queues_with_due_tasks_come_first_and_those_with_only_dead_letters_last():
    driver = WorkflowDriver()
    driver.worker(queues=("a-dead",))
    driver.submit("dead", queue="a-dead")
    driver.fail("dead", retry=False)
    driver.after(3_600_001)  # Its worker is lost.
    driver.submit("later", queue="b-delayed", delay_ms=1_000)
    driver.submit("due", queue="c-due")

    assert [queue.name for queue in driver.machine.answer(ListLiveQueues(2))] == [
        "c-due",
        "b-delayed",
    ]
