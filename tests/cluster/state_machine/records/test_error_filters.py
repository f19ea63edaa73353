"""An error selects plain tasks and workflows alike. Old actions select as they always did."""

import pytest

from quorate.base.values.frozen_texts import StepFailure
from quorate.base.values.rule_versions import INNERMOST_ERRORS_FROM
from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.former_rules.former_error_filter import FormerErrorFilter
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.records.error_filters import ErrorFilter
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from tests.cluster.state_machine.archive.archiving import Archiving
from tests.cluster.state_machine.workflows.functions import FunctionDriver, raised

PAY = "StepFailed: step 'pay#1' failed: "
ERRORS = {
    "a": "HTTP 503",
    "b": "HTTP 402",
    "c": f"{PAY}HTTP 503",
    "d": f"{PAY}HTTP 503{StepFailure.advice('a step')}",
    "e": f"StepFailed: step 'order#1' failed: {PAY}HTTP 503",
    "f": "",
}


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (ErrorFilter.of("HTTP …", None), "abcde"),
        (ErrorFilter.of("HTTP 503", None), "acde"),
        (ErrorFilter.of(None, "503"), "acde"),
        (ErrorFilter.of("HTTP …", "503"), "a"),
        (ErrorFilter.of(None, "step order/pay: 503"), "e"),
        (ErrorFilter.of(ERRORS["c"], None), "cd"),
        (ErrorFilter.of(" ", None), "f"),
        (FormerErrorFilter("HTTP …"), "ab"),
        (FormerErrorFilter(group="HTTP …", code="503"), "a"),
        (FormerErrorFilter(group="StepFailed: step … failed: HTTP …"), "c"),
        (FormerErrorFilter(code="503", step="pay"), "cd"),
    ],
)
def test_an_action_takes_the_tasks_with_the_error(error, expected):
    driver = Archiving()
    driver.submit("waits", queue="other")
    driver.worker(slots=len(ERRORS), queues=("default",))
    driver.submit(*ERRORS)
    for task_id, text in ERRORS.items():
        driver.fail(task_id, error=text, retry=False)
    driver.after(1_000)  # They move to the archive.

    driver.do(ActOnTasks("o", OperationKind.DELETE, TaskFilter(error=error)))

    assert "".join(each for each in (*ERRORS, "waits") if driver.find(each) is None) == expected


@pytest.mark.parametrize(("group", "status"), [("busy", "pending"), ("idle", "blocked")])
def test_a_blocked_workflow_has_the_error_of_its_retrying_step(group, status):
    driver = FunctionDriver()
    driver.run(raised("f"))
    driver.suspend("a", "f")

    driver.do(ActOnTasks("o", OperationKind.RUN_NOW, TaskFilter(error=ErrorFilter(group))))

    assert driver.status("a") == status


@pytest.mark.parametrize("error", [ErrorFilter("g"), FormerErrorFilter("p", "g", "c", "s"), None])
def test_a_filter_is_read_as_it_was_stored(error):
    wanted = TaskFilter(error=error, skips_children=True)

    assert TaskFilter.of_plain(wanted.stored) == wanted


def test_released_rules_refuse_the_new_filter():
    action = ActOnTasks("o", OperationKind.DELETE, TaskFilter(error=ErrorFilter("g")))

    assert Archiving(rules=INNERMOST_ERRORS_FROM - 1).do(action).refusal is Refusal.UPGRADE_PENDING


def test_the_log_shows_the_group_but_not_the_variant():
    wanted = TaskFilter(error=ErrorFilter("KeyError: …", "salary"))

    described = ActOnTasks("o", OperationKind.DELETE, wanted).described()

    assert described["filter"]["error"] == "KeyError: …"
