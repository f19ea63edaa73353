"""Each invariant of steps notices a damaged state."""

import pytest

from quorate.cluster.state_machine.model import BLOCKED
from quorate.cluster.state_machine.workflows.records import Workflows
from tests.cluster.state_machine.invariants import check
from tests.cluster.state_machine.workflows.conftest import WorkflowDriver, new, sleep

DAMAGES = {
    "only blocked tasks wait": lambda _, own: setattr(own, "wait", None),
    "counts of its steps": lambda _, own: setattr(own, "failed", 1),
    "list of changes": lambda _, own: own.changes.reverse(),
    "steps that have ended": lambda _, own: own.wait.lists.pop("s"),
    "task gone has ended": lambda _, own: setattr(own.by_name["c"], "task_id", "gone"),
    "no parent waits": lambda _, own: own.by_name.pop("c"),
    "indexes of sleeps": lambda state, own: state.of(Workflows).unwatch(own.by_name["s"]),
    "shared outcomes": lambda _, own: setattr(own.by_name["s"], "shared", 1),
    "counted with steps": lambda state, _: state.task("a").spec.count_workflow(BLOCKED, 1),
}


@pytest.mark.parametrize("message", DAMAGES)
def test_damage_is_reported(message):
    driver = WorkflowDriver()
    driver.block("a", sleep("s"), new("c"))
    state = driver.machine.state

    DAMAGES[message](state, state.task("a").run.steps)

    assert message in "\n".join(check(driver.machine))
