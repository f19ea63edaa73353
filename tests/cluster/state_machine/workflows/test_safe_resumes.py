"""A step keeps its key, and a child its id. `a` has the children `b` and `c`, and `b` has `g`."""

from dataclasses import replace

import pytest

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.base.values.step_values import NEWEST_REPLAY
from quorate.base.values.timing import Timing
from quorate.cluster.state_machine.commands import RaiseVersion, Refusal
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.read_only.searches import resume_preview
from quorate.cluster.state_machine.read_only.searches.resume_preview import (
    ListRelatives,
    ListResumable,
    PreviewResume,
)
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.schedules.commands import PutSchedule, RunSchedule
from quorate.cluster.state_machine.schedules.records import Definition
from quorate.cluster.state_machine.tasks.commands import Cancel, Retry
from tests.cluster.state_machine.workflows.conftest import DAY_MS, failed, new, saved, sleep
from tests.cluster.state_machine.workflows.functions import raised
from tests.cluster.state_machine.workflows.test_child_retries import OWN, archived_or_not
from tests.cluster.state_machine.workflows.test_forward_resumes import FAILED_REFUND, forward
from tests.cluster.state_machine.workflows.test_resumes import ALL, REFUND, Shop, undoing
from tests.cluster.state_machine.workflows.test_resuming import RAISED

PLAIN = Retry.resuming("a")


class Clerk(Shop):
    def __init__(self, version=NEWEST_VERSION):
        super().__init__(version)
        self.replay = NEWEST_REPLAY if version == NEWEST_VERSION else 3

    def then(self, command):
        reply = self.do(command)
        self.left_after(0)
        return reply

    def preview(self, retry=PLAIN):
        return self.machine.answer(PreviewResume(retry))

    def relatives(self, retry=PLAIN):
        found, pending = [], self.preview(retry).relatives
        while pending:
            page, pending = self.machine.answer(ListRelatives(pending, retry.visible))
            found += page
        return {each.step or each.id: f"{each.status} {each.action}" for each in found}

    def renewed(self, *names):
        """Those of the steps of `a` whose keys have changed."""
        counts = dict(self.page("a").discarded)
        everywhere = counts.get("from:", 0)
        return [e for e in names if counts.get(e) or counts.get(f"from:{e}", everywhere)]


@pytest.fixture
def driver():
    driver = Clerk()
    yield driver
    driver.left_after(0)


def test_only_a_resume_by_id_replays_a_workflow_that_has_compensated(driver):
    driver.undo("a", REFUND)
    assert driver.operate(ALL).compensated == 1

    driver.do(PLAIN)

    assert (driver.status("a"), driver.ends("a")["ship"]) == ("pending", "failed")


@pytest.mark.parametrize("replay", [3, 4])
@pytest.mark.parametrize("order", [("charge", "mail"), ("mail", "charge")])
def test_going_back_keeps_the_key_of_another_failed_step(driver, replay, order):
    driver.replay = replay
    driver.break_down("a", *map(failed, order))
    assert driver.preview(Retry.resuming("a", "mail")).steps.new_keys == ("mail",)

    driver.do(Retry.resuming("a", "mail"))

    assert driver.renewed("charge", "mail") == ["mail"]


def test_going_back_twice_keeps_the_key_of_a_step_that_has_not_run_since(driver):
    driver.break_down("a", failed("mail"), failed("charge"))
    driver.do(Retry.resuming("a", "mail"))
    driver.break_down("a", failed("mail"))

    driver.do(Retry.resuming("a", "mail"))

    assert driver.renewed("charge", "mail", "later") == ["mail", "later"]


def test_going_back_renews_a_later_failed_step_that_may_have_been_undone(driver):
    driver.undo("a", REFUND)

    driver.do(Retry.resuming("a", "pay"))

    assert driver.renewed("pay#1", "ship") == ["pay#1", "ship"]


@pytest.mark.parametrize("was_replayed", [False, True])
def test_going_back_renews_a_step_that_was_left_in_its_backoff_and_undone(driver, was_replayed):
    driver.start("a")
    for step in (saved("pay#1"), raised("fee#1"), RAISED, REFUND):
        driver.after(1)
        driver.add("a", step)
    driver.fail("a", retry=False)
    if was_replayed:
        driver.do(PLAIN)
        driver.give_up("a")

    driver.do(Retry.resuming("a", "pay"))

    assert driver.renewed("fee#1") == ["fee#1"]


@pytest.mark.parametrize(
    ("compensation", "retry", "reason"),
    [
        (FAILED_REFUND, Retry.resuming("a", "pay"), "Finish that first: quorate resume a"),
        (REFUND, forward(), "'refund#1' has completed"),
        (REFUND, forward("pay"), "--new-keys would repeat 'pay#1', and no earlier step"),
        (FAILED_REFUND, forward("pay"), "To finish the compensations"),
    ],
)
def test_a_refusal_lists_the_steps_and_the_way_out(driver, compensation, retry, reason):
    driver.undo("a", compensation)

    detail = driver.do(retry).detail

    assert reason in detail
    assert "Steps: reserve#1 (completed), pay#1 (completed), ship (failed). Comp" in detail


def refund_before_the_charge_runs_again(driver):
    """Resume a workflow whose child has failed, and cancel it before its next run."""
    driver.block("a", new("charge#1"))
    driver.give_up("charge#1")
    driver.give_up("a")
    driver.then(PLAIN)
    driver.then(Cancel("a"))
    driver.start("a")
    driver.add("a", REFUND)
    driver.fail("a", retry=False)


def test_a_refusal_lists_a_step_that_an_earlier_resume_has_discarded(driver):
    refund_before_the_charge_runs_again(driver)

    assert "Steps: charge#1 (begun). Compensations: refund#1" in driver.do(forward("cancel")).detail


@pytest.mark.parametrize(
    ("start", "again", "new_keys", "action"),
    [
        (None, (), (), "resume"),
        ("cancel", ("charge#1",), (), "resume"),
        ("charge", ("charge#1",), ("charge#1",), "replace"),
    ],
)
def test_a_preview_has_a_step_that_an_earlier_resume_has_discarded(
    driver, start, again, new_keys, action
):
    refund_before_the_charge_runs_again(driver)
    retry = Retry.resuming("a", start)

    preview = driver.preview(retry)
    driver.then(retry)

    assert (preview.steps.again, preview.steps.new_keys) == (again, new_keys)
    assert preview.steps.stay == (() if again else ("charge#1",))
    assert [child.action for child in preview.relatives] == [action]
    is_resumable = "charge#1" in (driver.machine.state.task("a").run.steps.resumable or ())
    assert is_resumable == (action == "resume")


def test_a_failed_compensation_can_get_a_new_key_by_itself(driver):
    driver.undo("a", FAILED_REFUND)

    driver.do(Retry.resuming("a", "refund"))

    assert (driver.ends("a")["ship"], driver.renewed("refund#1")) == ("failed", ["refund#1"])


def test_a_workflow_goes_forward_from_a_timeout_that_has_passed(driver):
    driver.block("a", sleep("timeout:go#1"))
    driver.after(1_000)
    driver.give_up("a")
    assert driver.preview().forward_from == "timeout:go#1"
    assert driver.preview(forward("timeout:go#1")).steps.again == ("timeout:go#1",)

    driver.do(forward("timeout:go#1"))

    assert driver.kept("a") == []


@archived_or_not
@pytest.mark.parametrize("has_run", [False, True])
def test_a_changed_child_is_replaced_only_if_it_has_never_run(driver, has_run, block_rows):
    driver.block("a", new("b"))
    driver.give_up("b") if has_run else driver.signal("a")
    driver.do(Cancel("a", force=True))
    driver.archive(block_rows)
    driver.then(forward("cancel"))

    assert driver.replay_child(payload=b"[]") == "b"

    assert driver.status("b") == ("failed" if has_run else "pending")
    assert (driver.task("a").error or "").endswith("has: quorate resume b") == has_run


def test_a_child_with_the_same_digest_goes_on_under_its_former_type(driver):
    driver.start("a")
    driver.replay_child(inputs="1")
    child = driver.steps("a")["b"].task_id
    driver.suspend("a", "b")
    driver.break_down(child, saved("charge"), RAISED)
    driver.give_up("a")
    driver.then(PLAIN)

    assert driver.replay_child(inputs="1", type="renamed") == child
    assert (driver.task(child).type, driver.status(child)) == ("b", "pending")


def test_a_grandchild_that_is_gone_runs_under_its_old_id_only_after_a_resume_by_id(driver):
    driver.fail_three()
    driver.delete("g")
    driver.operate(ALL)
    driver.replay_child()
    driver.replay_child("b", "g")
    driver.replay_child()
    assert driver.task("a").error.endswith("under its old id: quorate resume a")
    assert driver.relatives() == {"b": "failed resume", "b/g": "gone rerun"}

    driver.then(PLAIN)
    driver.replay_child()

    assert (driver.replay_child("b", "g"), driver.status("g")) == ("g", "pending")


def test_a_child_with_an_erased_descendant_does_not_run_from_its_start(driver):
    driver.fail_three(tenant="acme")
    driver.erase()
    assert driver.relatives() == {"b": "failed resume", "b/g": "erased stay"}
    driver.delete("b")
    driver.then(PLAIN)

    driver.replay_child()

    assert driver.task("a").error.endswith("a descendant of it was erased.")


@pytest.mark.parametrize("block_rows", [0, 1])
def test_a_child_with_a_cancelled_descendant_does_not_run_from_its_start(driver, block_rows):
    driver.fail_three()
    driver.archive(block_rows)
    driver.then(Cancel("g"))
    driver.then(Cancel("g"))
    driver.delete("b")
    driver.left_after(0)
    assert driver.relatives() == {"b": "gone stay"}
    driver.then(PLAIN)

    driver.replay_child()

    assert driver.task("a").error.endswith("`quorate resume a --from b --new-keys`.")
    driver.then(Retry.resuming("a", "b", keeps_keys=False))
    driver.start("a")
    assert driver.add("a", new("b2", type="b")).status == "processing"
    assert driver.status("b2") == "pending"


def test_a_child_that_has_compensated_stops_its_parent_with_advice(driver):
    driver.fail_both(RAISED)
    driver.then(Retry.resuming("b"))
    driver.start("b")
    driver.add("b", RAISED)
    driver.add("b", REFUND)
    driver.fail("b", retry=False)
    driver.give_up("a")
    driver.then(PLAIN)
    driver.replay_child()
    driver.give_up("b")

    driver.replay_child()

    assert driver.task("a").error.endswith("quorate resume b --dry-run")


@pytest.mark.parametrize("examined_max", [1, 10_000])
def test_going_back_replaces_the_named_child_and_keeps_a_failed_sibling(
    driver, monkeypatch, examined_max
):
    monkeypatch.setattr(resume_preview, "EXAMINED_MAX", examined_max)
    driver.block("a", new("b"), new("c"), new("d"))
    driver.block("b", new("g"))
    driver.succeed("g")
    driver.put("follower", depends_on=("b",))
    driver.do(Cancel("d"))
    for each in "bca":
        driver.give_up(each)
    driver.left_after(0)
    back = Retry.resuming("a", "b")
    assert driver.relatives(back) == {
        "b": "failed replace", "b/g": "completed replace", "c": "failed resume",
        "d": "cancelled stay",
    }  # fmt: skip

    driver.then(back)

    assert (driver.replay_child() != "b", driver.replay_child(name="c")) == (True, "c")


def test_the_preview_has_the_children_that_a_resume_has_not_come_to(driver):
    driver.fail_child(new("c", queue="other"))
    for each in "ca":
        driver.give_up(each)
    driver.then(PLAIN)
    driver.give_up("a")

    found = driver.relatives(replace(PLAIN, visible=OWN))

    assert found == {"b": "failed resume", "c": "hidden resume"}


def test_the_preview_has_the_age_of_the_keys_and_the_reason_of_a_refusal(driver):
    driver.undo("a")
    driver.after(2 * DAY_MS)
    driver.start("running")

    assert driver.preview().age_ms // DAY_MS == 2
    assert driver.candidate("running").refused.refusal is Refusal.NOT_RETRYABLE
    assert driver.candidate("unknown") is None


def test_a_filter_for_children_resumes_them_with_their_keys(driver):
    driver.fail_both()

    operation = driver.operate(replace(ALL, action=OperationKind.RETRY_CHILDREN))

    assert (operation.done, driver.statuses("a", "b")) == (1, ["blocked", "pending"])
    assert driver.page("b").discarded == ()


def test_a_filter_takes_cancelled_plain_tasks_but_no_cancelled_workflow(driver):
    driver.put("plain")
    driver.block("a", sleep("nap"))
    driver.entry(Cancel("plain"), Cancel("a", force=True))
    command = replace(ALL, filter=TaskFilter(TaskStatus.CANCELLED))
    listed = driver.machine.answer(ListResumable(command)).tasks

    operation = driver.operate(command)

    assert [each.left_out for each in listed] == [None, "cancelled"]
    assert (operation.skipped, driver.statuses("plain", "a")) == (1, ["pending", "cancelled"])


def test_a_workflow_that_earlier_rules_have_cancelled_by_force_can_go_forward():
    driver = Clerk(10)
    driver.block("a", saved("pay#1"))
    driver.do(Cancel("a", force=True))
    driver.do(RaiseVersion(NEWEST_VERSION))

    assert driver.do(PLAIN).detail.endswith("--from pay#1")
    assert driver.do(forward("pay#1")).status == "pending"


@archived_or_not
def test_a_failed_task_stores_a_signal_and_refuses_the_id_of_a_discarded_one(driver, block_rows):
    driver.undo("a", undoing(saved("refund#1")))
    driver.archive(block_rows)
    assert driver.signal("a", signal_id="1").step == "signal:go#1"

    driver.do(Retry.resuming("a", "pay"))

    assert driver.signal("a", signal_id="1").refusal is Refusal.SIGNAL_DISCARDED


def fail_run(driver):
    spec = new("bill").spec._replace(schedule="s")
    driver.do(PutSchedule("s", Definition(Timing(("0 0 1 1 *",)), b"", spec, None)))
    driver.do(RunSchedule("s", "a"))
    driver.give_up("a")


def test_running_a_schedule_resumes_its_dead_letter_once_for_each_request(driver):
    fail_run(driver)
    assert driver.do(RunSchedule("s", "b", visible=("other",))).refusal is Refusal.FORBIDDEN

    first, again = (driver.then(RunSchedule("s", "b")) for _ in range(2))

    assert (first, again) == (("a", "pending", False), ("a", "pending", True))
    assert driver.do(RunSchedule("s", "c")).task_id == "c"


def test_a_schedule_passes_on_the_refusal_of_its_resume(driver):
    fail_run(driver)
    driver.archive(1)
    driver.machine.state.memory_bytes_max = driver.machine.bytes_unended

    assert driver.do(RunSchedule("s", "b")).refusal is Refusal.CLUSTER_FULL
