"""A person's cancel holds. `a` has the children `b` and `c`, and `b` has `g`."""

from dataclasses import replace

import pytest

from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.read_only.searches.reach import CountReach
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.resubmitting import exporting
from quorate.cluster.state_machine.tasks.commands import Cancel, DeleteTask, Retry
from quorate.cluster.state_machine.workflows.commands import AddSteps, NewStep
from tests.cluster.state_machine.workflows.conftest import failed, new, saved, sleep
from tests.cluster.state_machine.workflows.test_child_retries import archived_or_not
from tests.cluster.state_machine.workflows.test_forward_resumes import FAILED_REFUND, forward
from tests.cluster.state_machine.workflows.test_resumes import ALL, REFUND, undoing
from tests.cluster.state_machine.workflows.test_resuming import RAISED
from tests.cluster.state_machine.workflows.test_safe_resumes import PLAIN, Clerk

FAILED_ONES = replace(ALL, operation_id="c", action=OperationKind.CANCEL_FAILED)


@pytest.fixture
def driver():
    driver = Clerk()
    yield driver
    driver.left_after(0)


def obey(driver, task_id):
    driver.start(task_id)
    driver.stop(task_id)
    driver.left_after(0)


def from_backup(driver):
    parts = list(exporting.commands(driver.machine.state, driver.machine.state.task("a"), "noon"))
    driver.then(Cancel("a", force=True))
    driver.delete("a")
    driver.left_after(0)
    driver.entry(*parts)


@archived_or_not
@pytest.mark.parametrize("command", [Cancel("a"), FAILED_ONES])
def test_a_failed_plain_task_becomes_cancelled(driver, block_rows, command):
    driver.give_up("a")
    driver.archive(block_rows)

    driver.then(command)

    assert (driver.status("a"), driver.operate(ALL).done) == ("cancelled", 0)


@pytest.mark.parametrize(
    ("command", "refusal"),
    [(Cancel("a"), Refusal.NOT_CANCELLABLE), (FAILED_ONES, Refusal.UPGRADE_PENDING)],
)
def test_the_released_rules_cancel_no_failed_task(command, refusal):
    driver = Clerk(10)
    driver.give_up("a")

    assert driver.do(command).refusal is refusal


@archived_or_not
@pytest.mark.parametrize("command", [Cancel("a"), FAILED_ONES])
def test_a_failed_workflow_wakes_after_its_failed_descendants(driver, block_rows, command):
    driver.fail_three()
    driver.archive(block_rows)

    driver.then(command)

    assert driver.statuses("a", "b", "g") == ["blocked", "blocked", "pending"]
    assert driver.ends("g") == {"charge": "completed", "ship": "cancelled", "cancel": "completed"}
    obey(driver, "g")
    obey(driver, "b")
    assert (driver.status("a"), driver.ends("a")["b"]) == ("pending", "cancelled")


def test_a_failed_child_that_is_gone_keeps_no_parent_waiting(driver):
    driver.fail_both()
    driver.delete("b")

    driver.then(Cancel("a"))

    assert driver.status("a") == "pending"


@pytest.mark.parametrize(("rules", "status"), [(12, "pending"), (13, "failed")])
def test_a_failure_to_which_the_handler_has_reacted_stays(rules, status):
    driver = Clerk(rules)
    driver.undo("a", REFUND)

    driver.then(Cancel("a"))

    assert (driver.status("a"), driver.ends("a")["ship"]) == (status, "failed")
    assert driver.task("a").cancel_requested


def test_a_timeout_and_a_rejection_give_way_to_the_cancel(driver):
    driver.block("a", failed("invalid:go#1"), sleep("timeout:go#1"))
    driver.after(1_000)
    driver.give_up("a")

    driver.then(Cancel("a"))

    assert {name: driver.ends("a")[name] for name in driver.kept("a")} == {
        "timeout:go#1": "cancelled",
        "cancel": "completed",
    }


@pytest.mark.parametrize("owed", [FAILED_REFUND, undoing(failed("payout#1"), "cleanup")])
@pytest.mark.parametrize("resume", [PLAIN, ALL])
def test_a_dead_letter_that_owes_a_step_remembers_the_cancel(driver, owed, resume):
    driver.undo("a", owed)

    replies = [driver.then(Cancel("a")) for _ in range(2)]

    assert [reply[1:] for reply in replies] == [("failed", False), ("failed", True)]
    assert (driver.preview().cancel, driver.preview(forward()).cancel) == ("kept", "overridden")
    driver.then(resume)
    assert (driver.status("a"), "cancel" in driver.steps("a")) == ("pending", True)


@archived_or_not
def test_force_ends_any_dead_letter(driver, block_rows):
    driver.undo("a", FAILED_REFUND)
    driver.archive(block_rows)

    assert driver.do(Cancel("a", force=True)).status == "cancelled"


def test_a_failure_that_races_the_cancel_becomes_the_cancel(driver):
    driver.start("a")
    driver.add("a", RAISED)
    driver.do(Cancel("a"))

    driver.fail("a", retry=False)

    assert (driver.status("a"), driver.ends("a")["ship"]) == ("pending", "cancelled")


@pytest.mark.parametrize("retry", [forward("cancel"), Retry.resuming("a", "nap")])
def test_only_a_resume_from_a_step_overrides_a_cancel(driver, retry):
    driver.block("a", sleep("nap"))
    driver.do(Cancel("a"))
    obey(driver, "a")
    assert driver.do(PLAIN).detail.endswith("quorate resume a --from cancel")

    driver.do(retry)

    assert (driver.status("a"), driver.kept("a")) == ("pending", [])


def test_a_resume_that_comes_first_keeps_the_cancel_from_the_children(driver):
    driver.fail_child()
    driver.start("a")
    driver.add("a", undoing(failed("close#1"), "cleanup"), continues=True)
    driver.fail("a", retry=False)

    driver.entry(Cancel("a"), forward("b"))

    assert (driver.left_after(0), "cancel" in driver.steps("b")) == ("b", False)


@archived_or_not
@pytest.mark.parametrize("moment", ["blocked", "failed", "resumed"])
def test_no_resume_of_the_parent_runs_a_cancelled_child(driver, moment, block_rows):
    driver.fail_child(new("c"))
    if moment != "blocked":
        driver.give_up("c")
        driver.give_up("a")
    if moment == "resumed":
        driver.then(PLAIN)
    driver.archive(block_rows)

    driver.then(Cancel("b"))
    obey(driver, "b")

    if moment == "failed":
        driver.then(PLAIN)
    if moment == "resumed":
        driver.replay_child()
        driver.left_after(0)
    assert (driver.status("b"), driver.ends("a")["b"]) == ("cancelled", "cancelled")


def test_a_resumed_parent_waits_for_a_child_that_is_being_cancelled(driver):
    driver.fail_both()
    driver.then(PLAIN)
    driver.then(Cancel("b"))
    assert driver.replay_child() == "b"
    driver.suspend("a", "b")

    obey(driver, "b")
    driver.replay_child()
    driver.left_after(0)

    assert (driver.status("b"), driver.ends("a")["b"]) == ("cancelled", "cancelled")


@pytest.mark.parametrize("is_stopping", [False, True])
def test_a_resume_that_overrides_a_cancel_resumes_the_child_that_it_has_woken(driver, is_stopping):
    driver.fail_child()
    driver.break_down("a", FAILED_REFUND)
    driver.then(Cancel("a"))
    driver.then(forward("b"))
    assert driver.statuses("a", "b") == ["pending", "pending"]
    if is_stopping:
        driver.replay_child()
        driver.suspend("a", "b")
    obey(driver, "b")

    driver.replay_child()
    driver.left_after(0)

    assert (driver.status("b"), driver.ends("a")["b"]) == ("pending", "open")
    assert "cancel" not in driver.steps("b")


def test_a_cancel_spares_no_compensation_that_a_failure_is_stopping(driver):
    token = driver.start("a").token
    step = NewStep("b", task=0, compensates="failure")
    driver.do(AddSteps("a", token, (step,), (new("b"),), replay=driver.replay))
    driver.start("b")
    driver.fail("a", retry=False)

    driver.then(Cancel("a"))

    reach = driver.machine.answer(CountReach(OperationKind.CANCEL, ids=("a",)))
    assert driver.machine.state.task("b").run.cancel_requested
    assert (driver.ends("a")["b"], driver.page("a").warnings, reach.spared) == ("open", (), ())


def test_a_cancel_reaches_the_children_that_a_resume_has_not_come_to(driver):
    driver.fail_both()
    driver.then(PLAIN)

    driver.then(Cancel("a"))

    assert (driver.status("b"), "cancel" in driver.steps("b")) == ("pending", True)


def test_a_child_of_a_cancelled_workflow_only_finishes_its_cancel(driver):
    driver.block("a", new("b"), new("c"))
    driver.undo("b", FAILED_REFUND)
    driver.then(Cancel("a"))
    obey(driver, "a")

    assert "its ancestor a was cancelled" in driver.do(Retry.resuming("c")).detail
    driver.do(Retry.resuming("b"))

    assert (driver.status("b"), "cancel" in driver.steps("b")) == ("pending", True)


def test_a_filter_cancels_no_failed_compensation(driver):
    token = driver.start("a").token
    step = NewStep("b", task=0, compensates="failure")
    driver.do(AddSteps("a", token, (step,), (new("b"),), replay=driver.replay))
    driver.suspend("a", "b")
    driver.give_up("b")

    assert (driver.operate(FAILED_ONES).skipped, driver.status("b")) == (1, "failed")


def test_a_full_cluster_cancels_archived_workflows(driver):
    driver.undo("a")
    driver.archive(1)
    driver.machine.state.memory_bytes_max = driver.machine.state.bytes_used

    assert driver.operate(FAILED_ONES).done == 1


def test_a_workflow_from_a_backup_is_cancelled_as_a_whole(driver):
    driver.fail_child(new("c"))
    from_backup(driver)
    assert driver.do(Cancel("b")).refusal is Refusal.NOT_CANCELLABLE

    driver.then(Cancel("a"))

    assert driver.statuses("b", "c") == ["pending", "cancelled"]


def test_an_unfinished_workflow_is_not_deleted(driver):
    driver.block("a", saved("pay#1"), sleep("nap"))
    driver.put("plain")
    reach = driver.machine.answer(CountReach(OperationKind.DELETE, TaskFilter()))
    deletion = replace(ALL, action=OperationKind.DELETE, filter=TaskFilter(), descendants_in=("*",))

    operation = driver.operate(deletion)

    assert (reach.figures["uncancelled"], operation.done, operation.skipped) == (1, 1, 1)
    assert driver.delete("a").refusal is Refusal.NOT_REMOVABLE


@archived_or_not
def test_a_cancelled_child_that_is_deleted_does_not_run_from_its_start(driver, block_rows):
    driver.fail_both()
    driver.then(PLAIN)
    driver.give_up("a")
    driver.archive(block_rows)
    driver.then(Cancel("b"))
    obey(driver, "b")
    driver.delete("b")
    assert driver.relatives() == {"b": "gone stay"}
    driver.then(PLAIN)

    driver.replay_child()

    assert (driver.left_after(0), driver.ends("a")["b"]) == ("", "cancelled")


def test_a_filter_cancels_the_failed_child_of_a_workflow_that_force_has_ended(driver):
    driver.fail_both()
    driver.then(Cancel("a", force=True))

    assert (driver.operate(FAILED_ONES).done, driver.status("b")) == (1, "pending")


def test_a_token_does_not_learn_that_a_hidden_ancestor_was_cancelled(driver):
    driver.fail_child(queue="other")
    driver.then(Cancel("a", force=True))

    refused = driver.do(Retry.resuming("b", visible=("other",)))

    assert refused.detail.endswith("a queue that the token may not use")


def test_a_backup_has_the_keys_that_going_back_has_kept(driver):
    driver.break_down("a", failed("mail"), failed("charge"))
    driver.do(Retry.resuming("a", "mail"))

    from_backup(driver)

    assert driver.renewed("charge", "mail") == ["mail"]


def test_the_cancel_of_a_replaced_child_leaves_its_parent_alone(driver):
    driver.fail_both()
    driver.then(Retry.resuming("a", "b"))

    driver.then(Cancel("b"))

    assert driver.status(driver.replay_child()) == "pending"


def test_a_cancel_does_not_reach_a_compensation_that_waits_for_its_resume(driver):
    token = driver.start("a").token
    step = NewStep("b", task=0, compensates="failure")
    driver.do(AddSteps("a", token, (step,), (new("b"),), replay=driver.replay))
    driver.suspend("a", "b")
    driver.give_up("b")
    driver.give_up("a")
    driver.then(PLAIN)

    driver.then(Cancel("a"))

    assert driver.status("b") == "failed"


def test_a_child_that_was_cancelled_first_stays_so_when_the_parent_goes_forward(driver):
    driver.block("a", new("b"), new("c"))
    driver.succeed("c")
    driver.then(Cancel("b"))
    driver.give_up("a")
    driver.then(Cancel("a"))
    obey(driver, "a")

    assert driver.relatives(forward("cancel")) == {"b": "cancelled stay"}


def test_a_cancel_reaches_the_child_of_a_parent_that_has_gone_since(driver):
    driver.fail_both()

    driver.entry(Cancel("a"), Cancel("a", force=True), DeleteTask("a"))

    assert (driver.left_after(0), driver.find("a")) == ("b", None)


def test_the_preview_of_a_workflow_from_a_backup_has_its_interrupted_children(driver):
    driver.block("a", new("b"))
    from_backup(driver)

    assert (driver.preview().is_from_backup, driver.relatives()) == (
        True,
        {"b": "cancelled resume"},
    )


def test_the_preview_leaves_out_a_child_that_was_erased_during_a_resume(driver):
    driver.fail_child(tenant="acme")
    driver.give_up("a")
    driver.then(PLAIN)
    driver.erase()
    driver.give_up("a")

    assert driver.relatives() == {}
