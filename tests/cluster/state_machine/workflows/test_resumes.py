"""A resume is a retry with safe options. `a` has the children `b` and `c`, and `b` has `g`."""

from dataclasses import replace

import pytest

from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.model import FAILED
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.queries import EXAMINED_MAX
from quorate.cluster.state_machine.read_only.searches.resume_preview import (
    ListResumable,
    PreviewResume,
)
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.tasks.commands import Cancel, Retry
from tests.cluster.state_machine.workflows.conftest import failed, new, saved
from tests.cluster.state_machine.workflows.test_child_retries import Mender, archived_or_not
from tests.cluster.state_machine.workflows.test_resuming import RAISED

ALL = ActOnTasks("o", OperationKind.RESUME, TaskFilter(FAILED))
PAID = saved("reserve#1"), saved("pay#1")


def undoing(step, kind="failure"):
    return step._replace(compensates=kind)


REFUND, RELEASE = undoing(saved("refund#1")), undoing(saved("release#1"))


class Shop(Mender):
    def undo(self, task_id, *compensations, type_="checkout"):
        """Let a checkout get its signal, fail to ship, and add these steps."""
        self.start(task_id, type=type_)
        self.add(task_id, *PAID)
        self.signal(task_id, "confirmed")
        self.add(task_id, RAISED)
        for each in compensations:
            self.add(task_id, each, continues=not each.compensates)
        self.fail(task_id, retry=False)

    def kept(self, task_id):
        """The steps without the traces of discarded ones."""
        return [name for name in self.steps(task_id) if not name.startswith("begun:")]

    def candidate(self, task_id, step=None):
        return self.machine.answer(PreviewResume(Retry.resuming(task_id, step)))


@pytest.fixture
def driver():
    driver = Shop(10)
    yield driver
    driver.left_after(0)


def test_a_failed_step_keeps_its_key_also_in_a_child(driver):
    driver.fail_both()

    driver.do(Retry.resuming("a"))
    driver.left_after(0)

    assert driver.replay_child() == "b"
    assert (driver.kept("b"), driver.page("b").discarded) == (["charge"], ())


@pytest.mark.parametrize(
    ("later", "has_compensated"),
    [
        ([], False),
        ([REFUND], True),
        ([undoing(saved("refund#1"), "exception")], True),
        ([REFUND, undoing(saved("log out#1"), "cleanup")], True),
        ([undoing(saved("log out#1"), "cleanup")], False),
        ([REFUND, saved("alert#1")], True),
        ([REFUND, undoing(failed("release#1"))], False),  # A resume finishes the compensation.
        ([REFUND, failed("other way#1")], False),
    ],
)
def test_only_a_workflow_that_has_compensated_is_refused(driver, later, has_compensated):
    driver.undo("a", *later)

    reply = driver.do(Retry.resuming("a"))

    assert driver.status("a") == ("failed" if has_compensated else "pending")
    assert has_compensated == ("has compensated" in getattr(reply, "detail", ""))


def test_a_workflow_that_has_gone_on_after_a_fallback_is_resumed(driver):
    driver.start("a")
    for step in (RAISED, undoing(saved("fallback#1")), saved("next#1")):
        driver.add("a", step)
    driver.fail("a", retry=False)

    assert driver.do(Retry.resuming("a")).status == "pending"


def test_from_a_step_it_gives_new_keys_and_discards_the_later_signals(driver):
    driver.undo("a", REFUND, RELEASE)
    lists = driver.candidate("a", "pay").steps

    driver.do(Retry.resuming("a", "pay"))

    assert lists == (
        ("pay#1", "ship"), ("reserve#1",), ("pay#1", "ship"), ("refund#1", "release#1"), (),
        ("signal:confirmed#1",),
    )  # fmt: skip
    assert list(driver.steps("a")) == ["reserve#1"]
    assert dict(driver.page("a").discarded)["from:"] == driver.machine.applied_index


def test_a_child_before_the_step_goes_on_with_its_keys(driver):
    driver.block("a", new("b"))
    driver.break_down("b", saved("charge"), RAISED)
    driver.start("a")
    driver.add("a", saved("mail#1"), continues=True)
    driver.fail("a", retry=False)

    driver.do(Retry.resuming("a", "mail"))

    assert (driver.replay_child(), driver.page("b").discarded) == ("b", ())


@pytest.mark.parametrize(("retry", "left"), [(Retry.resuming("a"), ["c"]), (Retry("a"), [])])
def test_only_a_resume_leaves_a_cancelled_child_cancelled(driver, retry, left):
    driver.fail_child(new("c"))
    driver.do(Cancel("c"))
    driver.give_up("a")

    driver.do(retry)

    assert driver.kept("a") == left


def test_a_cancelled_grandchild_stays_cancelled_until_its_id_is_given(driver):
    driver.block("a", new("b"))
    driver.block("b", new("g"))
    driver.do(Cancel("g"))
    driver.give_up("b")
    driver.give_up("a")

    driver.do(Retry.resuming("a"))
    driver.left_after(0)
    assert (driver.replay_child(), driver.ends("b")) == ("b", {"g": "cancelled"})

    driver.do(Retry.resuming("g"))
    assert (driver.status("g"), driver.ends("b")) == ("pending", {"g": "open"})


def test_a_child_that_its_dependency_has_cancelled_runs_again(driver):
    driver.start("a")
    driver.add("a", new("b"))
    driver.add("a", new("c", depends_on=("b",)), continues=True)
    driver.suspend("a", "b c")
    driver.give_up("b")
    driver.left_after(0)
    driver.give_up("a")
    assert driver.ends("a") == {"b": "failed", "c": "cancelled"}

    driver.do(Retry.resuming("a"))

    assert driver.kept("a") == []


@archived_or_not
def test_in_bulk_it_counts_what_it_leaves_out(driver, block_rows):
    driver.fail_three()
    driver.undo("undone", REFUND)
    driver.block("tolerant", new("ignored"))
    driver.give_up("ignored")
    driver.succeed("tolerant")
    driver.archive(block_rows)

    operation = driver.operate(ALL)

    assert (operation.done, operation.compensated, operation.skipped) == (1, 1, 1)
    assert driver.statuses("a", "undone", "ignored") == ["pending", "failed", "failed"]


@archived_or_not
def test_in_bulk_a_step_takes_only_the_compensated_workflows_of_its_group(driver, block_rows):
    driver.undo("whole", REFUND, RELEASE)
    driver.undo("looped", REFUND, RELEASE, undoing(saved("release#2")))
    driver.undo("refunded", REFUND)
    driver.undo("other type", REFUND, RELEASE, type_="renewal")
    driver.undo("only failed")
    driver.archive(block_rows)
    found = driver.machine.answer(ListResumable(ALL)).tasks

    driver.operate(replace(ALL, from_step="reserve", group=found[0].group))

    resumed = [each.id for each in found if driver.status(each.id) == "pending"]
    assert (resumed, len({each.group for each in found})) == (["whole", "looped"], 4)


def test_a_full_cluster_cuts_the_resume_of_archived_workflows_short(driver):
    driver.undo("a")
    driver.archive(1)
    driver.machine.state.memory_bytes_max = driver.machine.state.bytes_used

    operation = driver.operate(ALL)

    assert (operation.is_cut_short, operation.done) == (True, 0)


def test_earlier_rules_refuse_it():
    driver = Shop(8)
    driver.undo("a")

    assert driver.do(Retry.resuming("a")).refusal is Refusal.UPGRADE_PENDING
    assert driver.do(ALL).refusal is Refusal.UPGRADE_PENDING


def test_the_preview_names_a_compensation_that_has_only_begun(driver):
    begun = [undoing(saved(f"begun:{name}")) for name in ("refund#1", "release#1")]
    driver.undo("a", begun[0], REFUND, begun[1])

    lists = driver.candidate("a").steps

    assert (lists.compensations, lists.unfinished) == (("refund#1",), ("release#1",))


@pytest.mark.slow
def test_the_preview_of_many_workflows_comes_in_pages(driver):
    ids = [f"t{number}" for number in range(EXAMINED_MAX // 50 + 1)]
    for each in ids:
        driver.give_up(each)

    first = driver.machine.answer(ListResumable(ALL))
    second = driver.machine.answer(ListResumable(ALL, cursor=first.next))

    assert ([each.id for each in (*first.tasks, *second.tasks)], second.next) == (ids, None)
