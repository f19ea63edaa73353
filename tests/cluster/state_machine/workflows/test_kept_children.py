"""A child outlasts its retention while its parent keeps its step."""

import pytest

from quorate.base.values.new_task import LEFT_OUT_BITS, TypeOptions
from quorate.cluster.state_machine.archiving.part import SetArchive
from quorate.cluster.state_machine.scheduling.commands import SetTypeOptions
from quorate.cluster.state_machine.tasks.commands import Cancel, DeleteTask, Retry
from quorate.cluster.state_machine.workflows import kept_children
from tests.cluster.state_machine.archive.archiving import TINY
from tests.cluster.state_machine.workflows.conftest import (
    DAY_MS,
    Leader,
    deletes_unfinished,
    new,
    saved,
)


@pytest.fixture(params=["memory", "archive"])
def driver(request, rules):
    driver = Leader(rules)
    driver.do(SetArchive(TINY._replace(block_rows=int(request.param == "archive"))))
    fail_child(driver)
    driver.left_after(2_000)
    assert driver.is_archived("c") == (request.param == "archive")
    return driver


def fail_child(driver):
    """The child `b` of `a` completes. The child `c` fails, after its own child `g`."""
    driver.block("a", new("b"), new("c"))
    driver.succeed("b")
    driver.block("c", new("g"))
    driver.give_up("g")
    driver.give_up("c")


@pytest.mark.parametrize("command", [Retry("a"), DeleteTask("a")])
def test_failed_descendants_stay_until_the_dead_letter_goes(driver, command):
    driver.give_up("a")
    assert driver.left_after(3 * DAY_MS) == "cg"

    driver.do(command)

    assert driver.left_after(0) == ""


@pytest.mark.parametrize(
    "end",
    [
        lambda driver: driver.succeed("a"),
        lambda driver: driver.do(DeleteTask("a")),
        lambda driver: (driver.start("a"), driver.restart("a")),
    ],
)
@deletes_unfinished
def test_they_stay_while_the_workflow_may_still_fail(driver, end):
    assert driver.left_after(3 * DAY_MS) == "cg"

    end(driver)

    assert driver.left_after(0) == ""


def test_a_released_child_gets_the_rest_of_its_retention(driver, monkeypatch):
    monkeypatch.setattr(kept_children, "BYTES_MAX", 1)

    driver.succeed("a")

    assert [driver.left_after(ms) for ms in (0, DAY_MS)] == ["bcg", ""]


def test_a_failure_that_a_retry_keeps_also_keeps_its_child(driver):
    driver.start("a")
    driver.add("a", saved("undo"))
    driver.fail("a", retry=False)

    driver.do(Retry("a"))

    assert driver.left_after(3 * DAY_MS) == "cg"


def test_a_kept_child_can_be_deleted(driver):
    driver.do(DeleteTask("c"))
    assert driver.left_after(3 * DAY_MS) == ""

    driver.succeed("a")

    assert driver.left_after(0) == ""


@pytest.mark.parametrize(
    "end",
    [
        lambda driver: driver.succeed("a"),
        lambda driver: driver.do(Cancel("a", force=True)),
        lambda driver: (driver.give_up("a"), driver.do(Retry("a"))),
    ],
)
def test_version_5_keeps_only_failed_children_and_not_for_a_cancelled_workflow(end):
    driver = Leader(5)
    fail_child(driver)
    assert driver.left_after(3 * DAY_MS) == "cg"

    end(driver)

    assert driver.left_after(0) == ""


def test_version_5_does_not_keep_a_child_that_fails_after_its_step_was_discarded():
    driver = Leader(5)
    driver.start("a")
    driver.add("a", new("c"))
    driver.start("c")
    driver.restart("a")

    driver.fail("c", retry=False)

    assert [driver.left_after(ms, "ac") for ms in (0, 3 * DAY_MS)] == ["ac", "a"]


def test_released_rules_keep_no_child():
    driver = Leader(4)
    fail_child(driver)

    assert driver.left_after(3 * DAY_MS) == ""


def plain(task_id, **options):
    """A task without a retention of its own."""
    return new(task_id, left_out=LEFT_OUT_BITS["retention_ms"], **options)


@pytest.fixture(params=["memory", "archive"])
def waiting(request):
    """`a` has a retention of ten days. It has waited for three since its descendants completed."""
    driver = Leader()
    driver.do(SetArchive(TINY._replace(block_rows=int(request.param == "archive"))))
    driver.block("a", plain("b"), plain("c"), retention_ms=10 * DAY_MS)
    driver.succeed("b")
    driver.block("c", plain("g"))
    driver.succeed("g")
    driver.succeed("c")
    assert driver.left_after(3 * DAY_MS) == "bcg"
    assert driver.is_archived("g") == (request.param == "archive")
    return driver


@pytest.mark.parametrize(
    "end", [lambda driver: driver.succeed("a"), lambda driver: driver.do(Cancel("a", force=True))]
)
def test_children_are_kept_for_as_long_as_their_workflow(waiting, end):
    was_archived = waiting.is_archived("g")

    end(waiting)

    assert waiting.left_after(0) == "bcg"
    assert waiting.is_archived("g") == was_archived
    assert [waiting.left_after(ms, "abcg") for ms in (9 * DAY_MS, DAY_MS + 1_000)] == ["abcg", ""]


def test_a_retry_of_a_cancelled_workflow_keeps_them_again(waiting):
    waiting.do(Cancel("a", force=True))
    waiting.left_after(DAY_MS)

    waiting.do(Retry("a"))
    waiting.settle()

    assert waiting.left_after(30 * DAY_MS) == "bcg"


def test_a_restart_releases_them(waiting):
    waiting.start("a")
    waiting.restart("a")

    assert waiting.left_after(0) == ""


@pytest.mark.parametrize("retention_ms", [DAY_MS, 1_000])
def test_the_retention_of_its_type_applies_to_a_completed_child(retention_ms):
    driver = Leader()
    options = (TypeOptions("b", retention_ms=retention_ms),)
    driver.do(SetTypeOptions(("b",), options))
    driver.block("a", plain("b"), new("c"), plain("g"))
    for each in "bcg":
        driver.succeed(each)

    assert driver.left_after(DAY_MS) == "g"


def test_a_child_that_ends_after_its_cancelled_workflow_is_kept_for_a_retry():
    driver = Leader()
    driver.block("a", new("c", retention_ms=0))
    driver.block("c", new("g", retention_ms=0))

    driver.do(Cancel("a", force=True))

    assert [driver.left_after(ms) for ms in (DAY_MS - 1, 1)] == ["cg", ""]
