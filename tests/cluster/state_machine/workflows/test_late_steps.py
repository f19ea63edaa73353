"""The error of a workflow in which a step completes after its cancel."""

import pytest

from quorate.base.values.rule_versions import LATE_STEPS_FROM
from quorate.cluster.state_machine.tasks.commands import Cancel
from tests.cluster.state_machine.workflows.conftest import WorkflowDriver, new, saved

REFUND = saved("refund#1")._replace(compensates="failure")
LOG_OUT = saved("log out#1")._replace(compensates="cleanup")


def cancelled(driver, task_id, *later):
    driver.add(task_id, *later)
    driver.stop(task_id)
    assert driver.status(task_id) == "cancelled"
    return driver.task(task_id).error


@pytest.mark.parametrize(
    ("rules", "later", "named"),
    [
        (LATE_STEPS_FROM, [saved("b#1")], "the step 'b#1'"),
        (LATE_STEPS_FROM, [saved("b#1"), saved("c#1"), LOG_OUT], "the step 'b#1' and 1 more"),
        (LATE_STEPS_FROM, [saved("b#1"), REFUND], None),
        (LATE_STEPS_FROM, [saved("patch:p"), LOG_OUT], None),
        (LATE_STEPS_FROM - 1, [saved("b#1")], None),
    ],
)
def test_only_work_that_nothing_has_undone_is_named(rules, later, named):
    driver = WorkflowDriver(rules)
    driver.start("a")
    driver.add("a", saved("a#1"))
    driver.do(Cancel("a"))

    error = f"in spite of the cancel, {named} completed without being undone"
    assert cancelled(driver, "a", *later) == (error if named else None)


def test_a_parent_names_such_a_child():
    driver = WorkflowDriver()
    driver.block("a", new("b"))
    driver.start("b")
    driver.add("b", saved("a#1"))
    driver.do(Cancel("a"))
    cancelled(driver, "b", saved("b#1"))
    driver.start("a")

    assert "cancel, a step in the child 'b' completed" in cancelled(driver, "a", REFUND)
