"""A dead letter is unfinished work: it stays with what its resume needs, and refuses new tasks."""

import pytest

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.archiving.part import SetArchive
from quorate.cluster.state_machine.commands import RaiseVersion, Refusal
from quorate.cluster.state_machine.disk.part import SetDiskQuota
from quorate.cluster.state_machine.memory import disk_quota
from quorate.cluster.state_machine.model import FAILED
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.queries import GetOperation
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.scheduling.commands import BeginTerm
from quorate.cluster.state_machine.tasks.commands import Cancel, Retry, Submit
from quorate.cluster.state_machine.tasks.required_encryption import SetEncryptionRule
from quorate.cluster.state_machine.workflows.commands import NewStep
from tests.cluster.state_machine.archive.archiving import TINY, planned
from tests.cluster.state_machine.disk.test_disk_quota import KB, large
from tests.cluster.state_machine.workflows.conftest import DAY_MS, LEASE_MS, Leader, new, saved

RESUME = ActOnTasks("o", OperationKind.RESUME, TaskFilter(FAILED))


class Filler(Leader):
    def __init__(self, rules=NEWEST_VERSION, *, block_rows=0):
        super().__init__(rules)
        self.do(SetArchive(TINY._replace(block_rows=block_rows)))

    @property
    def state(self):
        return self.machine.state

    def leave_disk(self, kb):
        self.do(SetDiskQuota("n1", 3 * kb * KB))
        self.left_after(0)

    def leave_memory(self, size):
        self.do(BeginTerm("n1", lease_ms=LEASE_MS, memory_bytes_max=size))
        self.left_after(0)

    def put_large(self, task_id, kb):
        return self.do(Submit((large(task_id, kb),)))

    def bury(self, task_id, kb, *steps):
        self.put_large(task_id, kb)
        self.start(task_id)
        if steps:
            self.add(task_id, *steps)
        self.fail(task_id, retry=False)

    def fail_family(self):
        """The child `b` of `a` completes. `c` fails after its child `g`, and then `a` fails."""
        self.block("a", usual_child("b", 20), large("c", 20))
        self.succeed("b")
        self.block("c", large("g", 20))
        for task_id in "gca":
            self.give_up(task_id)


@pytest.fixture(params=[0, 1], ids=["memory", "archive"])
def driver(request):
    driver = Filler(block_rows=request.param)
    yield driver
    driver.left_after(0)


def usual_child(task_id, kb):
    child = large(task_id, kb)
    return child._replace(spec=child.spec._replace(left_out=-1))


@pytest.mark.parametrize("limit", ["disk", "memory"])
def test_history_goes_while_a_dead_letter_and_its_descendants_stay(driver, limit):
    driver.fail_family()
    driver.succeed("h", bytes(20 * KB))
    driver.left_after(2_000)

    driver.leave_disk(1) if limit == "disk" else driver.leave_memory(1_000)

    assert driver.left_after(0, "abcgh") == "abcg"


def test_the_children_of_a_deleted_dead_letter_are_history(driver):
    driver.fail_family()
    driver.left_after(2_000)
    driver.leave_disk(1)

    driver.delete("a", queues=None)

    assert driver.left_after(0, "abcg") == ""


def test_failing_tasks_are_refused_in_the_end_and_one_resume_runs_all_others(driver):
    driver.leave_disk(800)
    ids = []
    while not hasattr(refused := driver.put_large(task_id := f"t{len(ids)}", 100), "refusal"):
        ids.append(task_id)
        driver.give_up(task_id)
        driver.left_after(2_000)

    driver.do(RESUME)
    driver.left_after(0)

    assert (len(ids), refused.refusal) == (5, Refusal.CLUSTER_FULL)
    assert "dead letters take 5" in refused.detail
    assert "`quorate resume --all`, or delete them" in refused.detail
    assert driver.statuses(*ids) == ["pending"] * 5


def test_dead_letters_count_towards_the_memory_for_new_tasks_but_not_for_settings():
    driver = Filler()
    driver.worker(slots=8)
    driver.submit(*"abcdefgh")
    for task_id in "abcdefgh":
        driver.fail(task_id, retry=False)
    driver.leave_memory(driver.state.bytes_used)

    assert "(memory_bytes_max): dead letters take" in driver.put("new").detail
    assert driver.do(SetEncryptionRule("t", clear=())).is_news
    driver.leave_disk(1)
    assert "(disk_bytes_max): try again" in driver.do(SetEncryptionRule("u", clear=())).detail


def test_dead_letters_hold_up_no_steps_and_no_children(driver):
    driver.bury("dead", 900)
    driver.start("a")
    driver.left_after(2_000)
    driver.leave_disk(800)

    assert driver.add("a", saved("f", bytes(300 * KB)), large("b", 300)).status == "processing"


@pytest.mark.parametrize("limit", ["disk", "memory"])
def test_kept_children_that_take_all_the_space_limit_new_tasks_and_children(limit):
    driver = Filler()
    driver.block("a", *[large(task_id, 300) for task_id in "bcd"])
    for task_id in "bcd":
        driver.give_up(task_id)
    driver.start("a")
    driver.leave_disk(800) if limit == "disk" else driver.leave_memory(driver.state.bytes_used - 1)

    assert f"no space is left for new children ({limit}" in driver.add("a", new("e")).detail
    assert limit == "memory" or "give the children a retention" in driver.put("x").detail
    assert driver.add("a", saved("f")).status == "processing"


def test_a_full_cluster_resumes_cancels_and_deletes(driver):
    for task_id in "abc":
        driver.bury(task_id, 300, saved("f"))
    driver.left_after(2_000)
    driver.leave_disk(800)

    driver.do(Retry.resuming("a"))
    driver.do(Cancel("b"))
    driver.delete("c")

    assert driver.statuses("a", "b") == ["pending", "pending"]
    assert driver.find("c") is None


def test_a_resume_waits_for_space_and_delays_no_other_operation(driver):
    for task_id in "abcd":
        driver.bury(task_id, 400, saved("f"))
    driver.succeed("h")
    driver.left_after(2_000)
    driver.leave_disk(800)

    driver.do(RESUME)
    driver.left_after(0)
    driver.left_after(5_000)
    driver.act("delete", type="d")
    assert driver.left_after(0, "abcd") == "abc"
    assert driver.statuses(*"abc") == ["pending", "pending", "failed"]
    driver.succeed("a")
    driver.left_after(1_000)

    operation = driver.machine.answer(GetOperation("o"))
    assert (operation.is_finished, operation.done, driver.status("c")) == (True, 3, "pending")


def test_archived_workflows_wait_while_unfinished_tasks_fill_the_cluster():
    driver = Filler(block_rows=1)
    driver.bury("a", 1, saved("f"))
    driver.put_large("waiting", 700)
    driver.left_after(2_000)
    driver.leave_disk(800)

    assert "resume by filters" in driver.do(Retry.resuming("a")).detail
    driver.do(ActOnTasks("o", OperationKind.CANCEL_FAILED, TaskFilter(FAILED)))
    assert (driver.left_after(0, "a"), driver.status("a")) == ("a", "failed")
    driver.succeed("waiting")
    assert (driver.left_after(1_000, "a"), driver.status("a")) == ("a", "pending")


def test_a_deleted_dead_letter_frees_its_part_of_a_block_at_once():
    driver = Filler(block_rows=2)
    driver.bury("a", 290)
    driver.bury("b", 290)
    driver.left_after(2_000)
    driver.leave_disk(800)
    assert driver.is_archived("a")

    driver.delete("a")
    driver.left_after(0)

    assert driver.put_large("c", 200).tasks


@pytest.mark.parametrize("block_rows", [0, 1])
def test_an_old_cluster_that_is_too_full_keeps_what_it_has(block_rows):
    driver = Filler(10, block_rows=block_rows)
    driver.fail_family()
    driver.bury("x", 600)
    driver.left_after(2_000)
    driver.leave_disk(800)

    driver.entry(RaiseVersion(NEWEST_VERSION), SetDiskQuota("n1", 300 * KB))

    assert driver.left_after(0, "acgx") == "acgx"
    assert driver.put("new").refusal is Refusal.CLUSTER_FULL


def test_an_eviction_that_was_planned_before_the_upgrade_takes_no_dead_letter():
    driver = Filler(10, block_rows=1)
    driver.bury("a", 600)
    driver.left_after(2_000)
    driver.entry(SetDiskQuota("n1", 300 * KB))
    (eviction,) = planned(driver.machine)

    driver.entry(RaiseVersion(NEWEST_VERSION), eviction)

    assert driver.status("a") == "failed"


@pytest.mark.parametrize("rules", [10, 11])
def test_a_child_that_was_staged_as_history_is_kept_once_its_parent_is_resumed(rules):
    driver = Filler(rules, block_rows=2)
    driver.block("a", usual_child("b", 300))
    driver.succeed("b")
    driver.do(Cancel("a", force=True))
    driver.succeed("h")
    driver.do(SetArchive(TINY._replace(block_rows=4)))
    driver.left_after(2_000)  # This stages the child, whose parent keeps it only for a day.
    assert driver.do(Retry("a")).status == "pending"
    for task_id in "ijk":
        driver.succeed(task_id)
    driver.left_after(2_000)
    assert (driver.is_archived("h"), driver.is_archived("b")) == (True, rules == 10)

    driver.do(RaiseVersion(NEWEST_VERSION))
    driver.leave_disk(100)

    assert driver.left_after(0, "bh") == "b"
    assert disk_quota.protected(driver.state) > 300 * KB


@pytest.mark.parametrize(
    ("fate", "left"), [("dead", "b"), ("deleted", ""), ("restarted", ""), ("completed", "")]
)
def test_a_child_that_ends_while_its_parent_is_archived_stays_with_it(fate, left):
    driver = Filler(block_rows=1)
    driver.succeed("h", retention_ms=9 * DAY_MS)
    driver.start("a")
    driver.add("a", new("b"))
    driver.start("b")
    driver.add("a", NewStep("b", cancel=True))
    if fate == "restarted":
        driver.restart("a")
        driver.start("a")
    driver.complete("a") if fate == "completed" else driver.fail("a", retry=False)
    driver.left_after(2_000)
    assert driver.is_archived("a")
    if fate == "deleted":
        driver.delete("a", queues=None)

    driver.fail("b", retry=False)

    assert driver.left_after(3 * DAY_MS, "b") == left
