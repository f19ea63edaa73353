"""A resume brings back the tasks that the failure has cancelled. `c` needs `b`, which needs `a`."""

from dataclasses import replace

import pytest

from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.tasks.commands import Cancel, Fail, Retry
from tests.cluster.state_machine.workflows.conftest import DAY_MS, new
from tests.cluster.state_machine.workflows.test_child_retries import OWN, archived_or_not
from tests.cluster.state_machine.workflows.test_held_cancels import FAILED_ONES
from tests.cluster.state_machine.workflows.test_resumes import ALL
from tests.cluster.state_machine.workflows.test_safe_resumes import PLAIN, Clerk

ONLY_B = TaskFilter(TaskStatus.CANCELLED, type="b")


@pytest.fixture
def driver():
    driver = Clerk()
    yield driver
    driver.left_after(0)


def strand(driver, **options):
    driver.put("a")
    driver.put("b", depends_on=("a",), **options)
    driver.put("c", depends_on=("b",))
    driver.give_up("a")
    driver.left_after(0)


@archived_or_not
@pytest.mark.parametrize("resume", [PLAIN, ALL])
def test_dependants_are_kept_with_the_dead_letter_and_come_back(driver, block_rows, resume):
    strand(driver)
    driver.archive(block_rows)
    assert (driver.left_after(5 * DAY_MS), driver.is_archived("c")) == ("bc", bool(block_rows))
    assert driver.relatives() == {"b": "cancelled resume", "c": "cancelled resume"}

    driver.then(resume)

    assert driver.statuses("a", "b", "c") == ["pending", "blocked", "blocked"]


@pytest.mark.parametrize("end", [lambda d: d.delete("a"), lambda d: d.do(Cancel("a"))])
def test_dependants_expire_once_there_is_no_dead_letter(driver, end):
    strand(driver)

    end(driver)
    driver.left_after(0)

    assert driver.left_after(5 * DAY_MS) == ""


@pytest.mark.parametrize("cancel", [Cancel("b"), replace(FAILED_ONES, filter=ONLY_B)])
def test_a_dependant_that_a_person_has_cancelled_stays_so(driver, cancel):
    strand(driver)
    driver.then(cancel)
    assert driver.relatives() == {}

    driver.then(PLAIN)

    assert driver.statuses("b", "c") == ["cancelled", "cancelled"]
    assert driver.left_after(5 * DAY_MS) == ""


def test_a_dependant_outside_the_queues_of_the_token_stays(driver):
    strand(driver, queue="other")
    driver.left_after(5 * DAY_MS)

    driver.then(replace(PLAIN, visible=OWN))

    assert driver.status("b") == "cancelled"
    driver.succeed("a")
    assert driver.left_after(1_000) == "bc"
    assert driver.left_after(5 * DAY_MS) == ""


def test_a_dependant_follows_a_resume_that_has_overtaken_its_note(driver):
    driver.put("a")
    driver.put("b", depends_on=("a",))
    token = driver.start("a").token

    driver.entry(Fail("a", token, "no", retry=False), PLAIN)
    driver.left_after(0)

    assert driver.status("b") == "blocked"


def test_the_resume_of_a_child_brings_back_the_dependants_of_its_parent(driver):
    driver.block("a", new("b"))
    driver.put("c", depends_on=("a",))
    driver.give_up("b")
    driver.give_up("a")
    driver.left_after(0)

    driver.then(Retry.resuming("b"))

    assert driver.statuses("a", "c") == ["blocked", "blocked"]
