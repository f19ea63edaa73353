"""Which tasks wait for a limit."""

from quorate.cluster.state_machine.flow_control.queries import GetLimit, ListLimits
from quorate.cluster.state_machine.read_only.searches.queries import ListTasks
from quorate.cluster.state_machine.records.task_filter import TaskFilter


def test_a_limit_counts_its_visible_waiting_tasks_and_a_filter_finds_them(driver):
    driver.limit("api", concurrency=1)
    driver.submit("done", "running", "waiting", limits=(("api", 1),))
    driver.worker()
    driver.complete("done")
    driver.submit("hidden", queue="other", tenant="acme", limits=(("api", 1),))
    driver.submit("free")

    answer = driver.machine.answer
    assert answer(ListLimits()).limits[0].waiting == 2
    assert answer(GetLimit("api", sees=lambda queue: queue == "default")).waiting == 1
    found = answer(ListTasks(TaskFilter(needs_limit="api"))).tasks
    assert [task.id for task in found] == ["hidden", "waiting", "running"]
