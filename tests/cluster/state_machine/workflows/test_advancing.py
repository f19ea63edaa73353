"""A task that advances between the losses of its workers is no poison task."""

import pytest

from quorate.base.values.rule_versions import ADVANCING_FROM
from quorate.cluster.state_machine.tasks.commands import Report
from tests.cluster.state_machine.workflows.conftest import LEASE_MS, saved


def checkpoint(driver, number, value):
    digest = None if value is None else b"%d" % value
    driver.do(Report("a", driver.token("a"), b"%d" % number, checkpoint_digest=digest))


def losses_until_it_fails(driver, in_each_run, runs_max=8):
    for number in range(1, runs_max + 1):
        driver.start("a")
        in_each_run(number)
        driver.after(LEASE_MS)
        if number < 5:
            driver.reload()
        if driver.status("a") == "failed":
            return number
    return None


@pytest.mark.parametrize(
    ("value_of", "losses"),
    [(lambda n: n, None), (lambda n: min(n, 4), 6), (lambda _: 1, 3), (lambda _: None, 3)],
)
def test_only_a_checkpoint_with_another_value_starts_the_count_again(driver, value_of, losses):
    assert losses_until_it_fails(driver, lambda n: checkpoint(driver, n, value_of(n))) == losses


@pytest.mark.parametrize(
    ("rules", "is_isolated"), [(ADVANCING_FROM, True), (ADVANCING_FROM - 1, False)]
)
def test_a_new_step_starts_the_count_again_and_the_task_stays_isolated(driver, is_isolated):
    assert losses_until_it_fails(driver, lambda n: driver.add("a", saved(f"s{n}"))) is None
    assert driver.task("a").error.endswith("the task runs alone next") == is_isolated


def test_a_step_that_was_saved_before_is_no_advance(driver):
    assert losses_until_it_fails(driver, lambda _: driver.add("a", saved("s"))) == 3


def test_a_hundred_lost_workers_end_a_task_that_advances(large):
    assert losses_until_it_fails(large, lambda n: checkpoint(large, n, n), 200) == 100
    assert large.task("a").error == "the worker was lost 100 times in a row while it ran this task"
