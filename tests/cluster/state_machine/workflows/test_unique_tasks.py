"""A task that is being cancelled will not do its work, so an equal task is accepted."""

import pytest

from quorate.base.values.new_task import Unique, UniqueAmong
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.tasks.commands import Cancel
from tests.cluster.state_machine.workflows.conftest import WorkflowDriver, sleep

RECENT = Unique(b"same", UniqueAmong.RECENT, period_ms=60_000)


@pytest.mark.parametrize("unique", [Unique(b"same", UniqueAmong.UNFINISHED), RECENT])
@pytest.mark.parametrize("has_steps", [False, True])
@pytest.mark.parametrize(("version", "answer"), [(4, "a"), (NEWEST_VERSION, "b")])
def test_a_task_that_is_being_cancelled_has_no_duplicates(unique, has_steps, version, answer):
    driver = WorkflowDriver(version)
    if has_steps:
        driver.block("a", sleep("s"), unique=unique)
    else:
        driver.start("a", unique=unique)

    driver.do(Cancel("a"))
    driver.reload()

    assert [driver.put(each, unique=unique).tasks[0].task_id for each in "bc"] == [answer] * 2


def test_the_period_goes_on_if_the_task_completes_despite_the_request(driver):
    driver.start("a", unique=RECENT)
    driver.do(Cancel("a"))

    driver.complete("a")

    assert driver.put("b", unique=RECENT).tasks[0].task_id == "a"
