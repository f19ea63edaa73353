"""A resumed task gets the timeout of its type, if that is longer than its own."""

import pytest

from quorate.base.values.new_task import TypeOptions
from quorate.base.values.rule_versions import LONGER_TIMEOUTS_FROM
from quorate.cluster.state_machine.scheduling.commands import SetTypeOptions
from quorate.cluster.state_machine.tasks.commands import Retry
from tests.cluster.state_machine.workflows.conftest import WorkflowDriver


@pytest.mark.parametrize(
    ("rules", "type_ms", "expected_ms"),
    [
        (LONGER_TIMEOUTS_FROM, 9_000, 9_000),
        (LONGER_TIMEOUTS_FROM, 1_000, 5_000),
        (LONGER_TIMEOUTS_FROM - 1, 9_000, 5_000),
    ],
)
def test_a_resume_never_shortens_the_timeout(rules, type_ms, expected_ms):
    driver = WorkflowDriver(rules)
    driver.give_up("a", timeout_ms=5_000)
    driver.do(SetTypeOptions(("a",), (TypeOptions("a", timeout_ms=type_ms),)))

    driver.do(Retry.resuming("a"))

    assert driver.machine.state.task("a").spec.policy.timeout_ms == expected_ms
