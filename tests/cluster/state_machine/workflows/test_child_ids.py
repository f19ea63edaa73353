"""A worker proposes the id of a child. The parent is `a`."""

import pytest

from quorate.base.values.rule_versions import CHILD_IDS_FROM, NEWEST_VERSION
from quorate.cluster.state_machine.resubmitting import exporting
from quorate.cluster.state_machine.tasks.commands import Cancel, Retry
from tests.cluster.state_machine.workflows.conftest import new
from tests.cluster.state_machine.workflows.test_child_retries import Mender, archived_or_not


@pytest.fixture
def driver():
    driver = Mender()
    yield driver
    driver.left_after(0)


def ids_of_children(driver):
    return [step.task_id for step in driver.steps("a").values()]


def test_a_free_id_goes_to_the_first_child_that_proposes_it(driver):
    driver.start("a")

    driver.add("a", *map(new, "bcde"), proposed_ids=("x", "x", "", "b"))

    assert ids_of_children(driver) == ["x", "c", "d", "e"]
    assert driver.task("x").type == "b"


@archived_or_not
def test_a_task_that_has_the_id_is_not_adopted(driver, block_rows):
    driver.succeed("x", queue="hidden")
    driver.archive(block_rows)
    other = driver.task("x")
    driver.start("a")

    driver.add("a", new("b"), new("c"), proposed_ids=("x", "y"), visible=("default",))

    assert (ids_of_children(driver), driver.task("x")) == (["b", "y"], other)
    assert driver.ends("a") == {"b": "open", "c": "open"}


def test_earlier_rules_ignore_the_proposal():
    driver = Mender(CHILD_IDS_FROM - 1)
    driver.start("a")

    driver.add("a", new("b"), proposed_ids=("x",))

    assert ids_of_children(driver) == ["b"]


@pytest.mark.parametrize(("rules", "counts"), [(NEWEST_VERSION, (("b", 1),)), (9, ())])
def test_a_retry_counts_a_child_that_has_never_run(rules, counts):
    driver = Mender(rules)
    driver.block("a", new("b"))
    driver.do(Cancel("b"))
    driver.give_up("a")

    driver.do(Retry("a"))

    assert driver.page("a").discarded == counts


@pytest.mark.parametrize(("rules", "counts"), [(NEWEST_VERSION, (("b", 1),)), (9, ())])
def test_a_retry_counts_a_child_from_a_backup_that_starts_anew(rules, counts):
    old, driver = Mender(rules), Mender(rules)
    old.block("a", new("b"))
    for command in exporting.commands(old.machine.state, old.machine.state.task("a"), "now", 500):
        driver.do(command)

    driver.do(Retry("a", anew=("b",)))

    assert driver.page("a").discarded == counts
