"""A failed child outlasts its retention while its workflow is unfinished or a dead letter."""

import pytest

from quorate.cluster.state_machine.archiving.part import SetArchive
from quorate.cluster.state_machine.commands import NotLookedUp
from quorate.cluster.state_machine.snapshot.writer import dump
from quorate.cluster.state_machine.tasks.commands import Cancel, DeleteTask, Retry
from quorate.cluster.state_machine.workflows import kept_children
from tests.cluster.state_machine.archive.archiving import TINY, Archiving, with_rows
from tests.cluster.state_machine.copying import load, msgpacked
from tests.cluster.state_machine.workflows.conftest import WorkflowDriver, new, saved

DAY_MS = 86_400_000


class Leader(WorkflowDriver):
    """Also does what nodes and leaders do for the archive."""

    lost = frozenset()
    settle, is_archived = Archiving.settle, Archiving.is_archived

    def do(self, command):
        while isinstance(reply := super().do(command), NotLookedUp):
            command = with_rows(self.machine, command, reply)
        return reply

    def left_after(self, ms):
        self.machine = load(msgpacked(dump(self.machine)), self.machine.state.bodies)
        self.after(ms)
        self.settle()
        return "".join(each for each in "bcg" if self.find(each))


@pytest.fixture(params=["memory", "archive"])
def driver(request):
    driver = Leader()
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
        lambda driver: driver.do(Cancel("a", force=True)),
        lambda driver: driver.do(DeleteTask("a")),
        lambda driver: (driver.start("a"), driver.restart("a")),
    ],
)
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


def test_released_rules_keep_no_child():
    driver = Leader(4)
    fail_child(driver)

    assert driver.left_after(3 * DAY_MS) == ""
