"""What version 10 adds to a resume: going forward, causes and schedules."""

from dataclasses import replace

import pytest

from quorate.base.values.rule_versions import (
    FORWARD_RESUME_FROM,
    KEPT_CANCEL_FROM,
    NEWEST_VERSION,
)
from quorate.base.values.timing import Timing
from quorate.cluster.state_machine.commands import RaiseVersion, Refusal
from quorate.cluster.state_machine.operations.queries import GetOperation
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.read_only.searches.causes import ListCauses
from quorate.cluster.state_machine.read_only.searches.reach import CountReach
from quorate.cluster.state_machine.read_only.searches.resume_preview import (
    ListResumable,
    PreviewResume,
)
from quorate.cluster.state_machine.records.error_filters import ErrorFilter
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.schedules.commands import PutSchedule, RunSchedule
from quorate.cluster.state_machine.schedules.records import Definition, Overlap
from quorate.cluster.state_machine.tasks.commands import Cancel, Fail, Retry
from quorate.cluster.state_machine.workflows.commands import AddSteps, NewStep
from tests.cluster.state_machine.workflows.conftest import failed, new, saved, sleep
from tests.cluster.state_machine.workflows.test_child_retries import archived_or_not
from tests.cluster.state_machine.workflows.test_resumes import ALL, REFUND, RELEASE, Shop, undoing
from tests.cluster.state_machine.workflows.test_resuming import RAISED

FAILED_REFUND = undoing(failed("refund#1")._replace(exception=b"1"))
KEPT = ["reserve#1", "pay#1", "signal:confirmed#1"]


def forward(step="ship"):
    return Retry.resuming("a", step, keeps_keys=True)


@pytest.fixture
def driver():
    driver = Shop(10)
    yield driver
    driver.left_after(0)


def end_with(driver, task_id, *steps, error="StepFailed: it has failed"):
    driver.start(task_id, type="checkout")
    for step in steps:
        driver.add(task_id, step)
        driver.after(0)
    driver.do(Fail(task_id, driver.token(task_id), error, retry=False))


def steps_in_errors(driver, query):
    shares, following, _ = driver.machine.answer(query)
    later = (
        set() if following is None else steps_in_errors(driver, replace(query, cursor=following))
    )
    return {share.cause.step for share in shares} | later


def refund_by_child(driver):
    driver.start("a")
    driver.add("a", RAISED)
    step = NewStep("refund#1", task=0, compensates="failure")
    driver.do(AddSteps("a", driver.token("a"), (step,), (new("b"),), replay=3))
    driver.suspend("a", "refund#1")


@pytest.mark.parametrize("step", ["ship", "reserve"])
def test_going_forward_keeps_all_keys_and_completed_steps(driver, step):
    driver.undo("a", FAILED_REFUND)
    assert driver.candidate("a").forward_from == "ship"
    lists = driver.machine.answer(PreviewResume(forward())).steps

    driver.do(forward(step))

    assert (lists.again, lists.stay) == (("ship",), ("reserve#1", "pay#1"))
    assert (list(driver.steps("a")), driver.page("a").discarded) == ([*KEPT, "begun:ship"], ())
    assert driver.status("a") == "pending"


def test_going_forward_removes_the_trace_of_a_compensation_that_has_failed_twice(driver):
    driver.undo("a", FAILED_REFUND)
    driver.do(Retry.resuming("a"))
    driver.break_down("a", FAILED_REFUND)

    driver.do(forward())

    assert list(driver.steps("a")) == [*KEPT, "begun:ship"]


def test_going_forward_resumes_the_failed_child_in_place(driver):
    driver.block("a", new("b"))
    driver.break_down("b", saved("charge"), RAISED)
    driver.break_down("a", FAILED_REFUND)

    driver.do(forward("b"))

    assert (driver.replay_child(), driver.page("b").discarded) == ("b", ())


@pytest.mark.parametrize(
    ("compensations", "step", "reason"),
    [
        ([REFUND], "ship", "'refund#1' has completed"),
        ([REFUND, undoing(failed("release#1"))], "ship", "'refund#1' has completed"),
        ([FAILED_REFUND], "refund", "no step from 'refund#1' on has failed"),
    ],
)
def test_going_forward_is_refused_if_it_would_be_wrong(driver, compensations, step, reason):
    driver.undo("a", *compensations)

    assert reason in driver.do(forward(step)).detail
    assert driver.status("a") == "failed"


@pytest.mark.parametrize("resumes", [0, 1])
def test_going_forward_is_refused_if_a_compensating_child_has_run(driver, resumes):
    refund_by_child(driver)
    driver.give_up("b")
    driver.give_up("a")
    for _ in range(resumes):
        driver.do(Retry.resuming("a"))
        driver.give_up("a")

    assert "is a child that has run" in driver.do(forward()).detail


def test_a_compensating_child_that_has_never_run_is_given_up(driver):
    refund_by_child(driver)
    driver.do(Cancel("b"))
    driver.give_up("a")

    driver.do(forward())

    assert (driver.kept("a"), driver.page("a").discarded) == ([], (("refund#1", 1),))


def test_going_forward_passes_a_cancel_only_if_it_came_after_the_step(driver):
    driver.block("a", sleep("wait#1"))
    driver.do(Cancel("a"))
    driver.break_down("a", FAILED_REFUND)
    assert driver.candidate("a").causes == ("cancel was requested",)

    assert "it was cancelled before 'refund#1'" in driver.do(forward("refund")).detail
    driver.do(forward("wait"))

    assert (driver.kept("a"), driver.task("a").cancel_requested) == ([], False)


def test_going_forward_needs_the_newest_replay_and_rules():
    driver = Shop(FORWARD_RESUME_FROM - 1)
    driver.replay = 2
    driver.undo("a", FAILED_REFUND)
    commands = forward(), replace(ALL, keeps_keys=True), replace(ALL, keeps_signals=True)

    assert {driver.do(each).refusal for each in commands} == {Refusal.UPGRADE_PENDING}
    driver.do(RaiseVersion(NEWEST_VERSION))
    assert "0.4 or earlier" in driver.do(forward()).detail


@archived_or_not
def test_in_bulk_only_those_go_forward_that_have_undone_nothing(driver, block_rows):
    driver.undo("begun", FAILED_REFUND)
    driver.undo("refunded", REFUND)
    driver.undo("only failed")
    driver.archive(block_rows)

    operation = driver.operate(replace(ALL, from_step="ship", keeps_keys=True))

    assert (operation.done, operation.skipped, driver.kept("begun")) == (1, 1, KEPT)


def test_in_bulk_the_signals_can_stay(driver):
    driver.undo("a", REFUND)

    driver.operate(replace(ALL, from_step="pay", keeps_signals=True))

    assert list(driver.steps("a")) == ["reserve#1", "signal:confirmed#1"]


def test_a_retry_from_a_step_names_all_compensations(driver):
    driver.undo("a", REFUND, RELEASE)

    driver.do(Retry("a", from_step="pay"))

    assert "compensations 'refund#1', 'release#1'," in driver.page("a").warnings[0]


def test_groups_differ_by_their_causes(driver):
    end_with(driver, "payout", failed("pay out 17#1"), REFUND)
    end_with(driver, "alike", saved("loop#1"), failed("pay out 18#2"), REFUND)
    end_with(driver, "charge", failed("charge#1"), REFUND)
    end_with(driver, "late", sleep("timeout:host#1", 0), REFUND, error="SignalTimeout: none")
    end_with(driver, "rejected", REFUND, error="shop.Rejected: the host said no")
    end_with(driver, "bug", REFUND, error="KeyError: 'iban'")

    found = driver.machine.answer(ListResumable(ALL)).tasks

    assert len({each.group for each in found}) == len(found) - 1
    assert [each.causes[0] for each in found[1:]] == [
        "pay out … has failed",
        "charge has failed",
        "timeout:host has passed",
        "shop.Rejected was raised",
        "KeyError was raised",
    ]


def test_an_operation_keeps_its_group_through_the_upgrade():
    driver = Shop(FORWARD_RESUME_FROM - 1)
    driver.undo("a", REFUND)
    driver.do(replace(ALL, from_step="pay", group=driver.candidate("a").group))

    driver.do(RaiseVersion(NEWEST_VERSION))
    driver.left_after(0)

    assert driver.status("a") == "pending"


@archived_or_not
def test_errors_are_listed_and_selected_by_their_steps(block_rows):
    driver = Shop(NEWEST_VERSION)
    end_with(driver, "a", error="StepFailed: step 'payout#1' failed: it is down")
    end_with(driver, "b", error="StepFailed: step 'charge 17#1' failed: it is down")
    driver.archive(block_rows)
    wanted = ALL.filter._replace(error=ErrorFilter(variant="step charge …"))

    listed = [steps_in_errors(driver, ListCauses(each)) for each in (ALL.filter, wanted)]
    driver.operate(replace(ALL, filter=wanted))

    assert listed == [{"payout", "charge …"}, {"charge …"}]
    assert driver.statuses("a", "b") == ["failed", "pending"]


class Scheduled(Shop):
    def __init__(self, overlap=Overlap.SKIP, version=10):
        """Later rules would resume a failed run, instead of starting the next one by hand."""
        super().__init__(version)
        spec = new("run").spec._replace(schedule="hourly")
        self.do(PutSchedule("hourly", Definition(Timing(("0 0 1 1 *",)), b"", spec, None, overlap)))

    def fail_runs(self, *ids):
        for task_id in ids:
            self.do(RunSchedule("hourly", task_id))
            self.give_up(task_id)


@archived_or_not
def test_a_schedule_gets_its_oldest_run_back_when_it_is_idle(block_rows):
    driver = Scheduled()
    driver.fail_runs("a", "b", "c")
    driver.archive(block_rows)

    first = driver.operate(ALL)
    while_busy = driver.operate(replace(ALL, operation_id="busy"))
    driver.succeed("a")
    driver.operate(replace(ALL, operation_id="idle"))

    assert (first.done, first.skipped, while_busy.done) == (1, 2, 0)
    assert driver.statuses("b", "c") == ["pending", "failed"]


def test_a_pace_takes_no_second_run_although_the_first_has_ended():
    driver = Scheduled()
    driver.fail_runs("a", "b")
    driver.do(replace(ALL, over_ms=10_000, total=2))
    driver.left_after(0)
    driver.succeed("a")

    driver.left_after(10_000)

    assert driver.machine.answer(GetOperation("o")).is_finished
    assert driver.status("b") == "failed"


def test_a_failed_child_does_not_start_a_second_run():
    driver = Scheduled()
    for run, child in ("ab", "cd"):
        driver.do(RunSchedule("hourly", run))
        driver.block(run, new(child), new(child * 2))
        for task_id in (child, child * 2, run):
            driver.give_up(task_id)

    driver.operate(replace(ALL, filter=ALL.filter._replace(parent="a")))
    driver.operate(replace(ALL, operation_id="all"))

    assert driver.statuses("b", "bb", "c", "d") == ["pending", "pending", "failed", "failed"]


@pytest.mark.parametrize("given", [{"overlap": Overlap.ALLOW}, {"version": 9}])
def test_all_runs_are_taken_if_they_may_overlap_or_the_rules_are_earlier(given):
    driver = Scheduled(**given)
    driver.fail_runs("a", "b")

    assert driver.operate(ALL).done == 2


def cancel_during_refund(driver):
    driver.start("a")
    driver.add("a", RAISED)
    driver.add("a", FAILED_REFUND)
    driver.do(Cancel("a"))
    driver.fail("a", retry=False)


@pytest.mark.parametrize("rules", [KEPT_CANCEL_FROM - 1, NEWEST_VERSION])
def test_a_resume_that_finishes_a_compensation_keeps_the_cancel(rules):
    driver = Shop(rules)
    cancel_during_refund(driver)

    driver.operate(ALL)

    is_kept = rules >= KEPT_CANCEL_FROM
    assert (driver.status("a"), "refund#1" in driver.steps("a")) == ("pending", False)
    assert ("cancel" in driver.steps("a"), driver.task("a").cancel_requested) == (is_kept, is_kept)


@pytest.mark.parametrize(
    ("later", "options"),
    [
        ([], {}),  # The handler has raised before its first compensation.
        ([REFUND], {}),
        ([REFUND], {"from_step": "wait"}),
        ([FAILED_REFUND], {"from_step": "wait", "keeps_keys": True}),
    ],
)
def test_filters_leave_out_what_has_failed_after_a_cancel(driver, later, options):
    driver.block("a", sleep("wait#1"))
    driver.do(Cancel("a"))
    driver.break_down("a", *later) if later else driver.give_up("a")

    operation = driver.operate(replace(ALL, **options))

    assert (operation.done, operation.skipped, driver.status("a")) == (0, 1, "failed")
    assert driver.candidate("a", "wait").cancel == "overridden"


@pytest.mark.parametrize(("later", "half_undone"), [([], 0), ([FAILED_REFUND], 1), ([REFUND], 0)])
@archived_or_not
def test_a_deletion_tells_what_is_left_to_undo(driver, block_rows, later, half_undone):
    driver.undo("a", *later)
    driver.archive(block_rows)

    reach = driver.machine.answer(CountReach(OperationKind.DELETE, TaskFilter()))

    assert reach.figures["half_undone"] == half_undone


def test_a_preview_lists_only_the_timeouts_that_have_passed(driver):
    end_with(driver, "a", sleep("timeout:late#1", 0), sleep("timeout:host#1"), RAISED)

    lists = driver.candidate("a").steps

    assert lists.again + lists.stay == ("ship", "timeout:late#1")
