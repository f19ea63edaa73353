"""A request that may leave a workflow half undone gives the task a warning."""

from __future__ import annotations

import pytest

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.tasks.commands import Cancel, Fail, Retry
from quorate.cluster.state_machine.workflows.commands import NewStep
from tests.cluster.state_machine.workflows.conftest import WorkflowDriver, new, saved
from tests.cluster.state_machine.workflows.functions import FunctionDriver, undoing


@pytest.fixture
def driver():
    return FunctionDriver()


def warnings(driver):
    return driver.page("a").warnings


@pytest.mark.parametrize(("rules", "count"), [(5, 0), (NEWEST_VERSION, 1)])
def test_a_forced_cancel_says_that_nothing_was_compensated(rules, count):
    driver = FunctionDriver(rules)
    driver.replay = 2 if rules == 5 else 3
    driver.run(saved("reserve#1"))

    driver.do(Cancel("a", force=True))

    assert ["no chance to compensate" in each for each in warnings(driver)] == [True] * count


def test_a_retry_from_a_step_whose_outcome_is_unknown_says_so(driver):
    driver.run(NewStep("charge#1", error="timed out", is_uncertain=True))
    driver.do(Fail("a", driver.token("a"), "timed out", retry=False))

    driver.do(Retry("a", from_step="charge#1"))

    assert ["'charge#1' may have had its effect" in each for each in warnings(driver)] == [True]


@pytest.mark.parametrize(("start", "count"), [("charge#1", 1), ("reserve#1", 0), (None, 0)])
def test_a_retry_that_keeps_steps_before_a_compensation_says_so(driver, start, count):
    driver.run(saved("reserve#1"), saved("charge#1"), undoing(saved("release#1")))
    driver.do(Fail("a", driver.token("a"), "declined", retry=False))

    driver.do(Retry("a", from_step=start))

    expected = "discarded the compensation 'release#1', and kept the steps up to 'reserve#1'"
    assert [expected in each for each in warnings(driver)] == [True] * count


@pytest.mark.parametrize(
    ("version", "kind", "count"),
    [(NEWEST_VERSION, "failure", 1), (NEWEST_VERSION, "cleanup", 0), (6, "failure", 0)],
)
def test_a_cancel_warns_of_the_compensation_that_it_spares(version, kind, count):
    driver = WorkflowDriver(version)
    driver.compensate("a", new("dunning"), kind)

    driver.do(Cancel("a"))

    assert ["'dunning'" in each for each in driver.page("a").warnings] == [True] * count
