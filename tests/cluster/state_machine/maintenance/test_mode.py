"""The maintenance mode: what waits, what still works, and how the cluster goes on afterwards."""

import pytest

from quorate.base.values.new_task import Notify
from quorate.base.values.rule_versions import NEWEST_VERSION, OLDEST_SERVED_VERSION
from quorate.cluster.state_machine import new_cluster
from quorate.cluster.state_machine.archiving.awaited import EndAwaited
from quorate.cluster.state_machine.archiving.removals import PlanRemovals
from quorate.cluster.state_machine.commands import Noted, Refusal, Signed
from quorate.cluster.state_machine.handlers import COMMANDS
from quorate.cluster.state_machine.machine import Deadline
from quorate.cluster.state_machine.maintenance.mode import BeginMaintenance, EndMaintenance
from quorate.cluster.state_machine.maintenance.part import GetMaintenance
from quorate.cluster.state_machine.maintenance.records import Restriction
from quorate.cluster.state_machine.operations.commands import CancelOperation, PurgeQueue
from quorate.cluster.state_machine.operations.queries import GetOperation, ListOperations
from quorate.cluster.state_machine.operations.records import Operations
from quorate.cluster.state_machine.schedules.commands import RunSchedule
from quorate.cluster.state_machine.scheduling.commands import Offer
from quorate.cluster.state_machine.tasks.commands import Cancel, SubmitEach
from quorate.cluster.state_machine.workflows.kept_children import ReleaseChildren
from tests.cluster.state_machine.archive.archiving import Archiving
from tests.cluster.state_machine.conftest import Driver
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.invariants import check
from tests.cluster.state_machine.schedules.schedules import MINUTE_MS, Planner
from tests.cluster.state_machine.workflows.conftest import (
    LEASE_MS,
    LargeDriver,
    WorkflowDriver,
    new,
    saved,
)

BEGIN, END = BeginMaintenance("why"), EndMaintenance()


@pytest.fixture
def driver():
    driver = WorkflowDriver()
    yield driver
    driver.reload()


def test_the_mode_keeps_its_first_reason_and_operator_also_in_a_snapshot(driver):
    assert driver.do(Signed(BEGIN, "ops")) == Noted(is_news=True)
    assert [(each.kind, each.error, each.by) for each in driver.events] == [
        ("maintenance_began", "why", "ops")
    ]
    assert driver.do(BeginMaintenance("other")) == Noted(is_news=False)
    driver.reload()

    assert driver.machine.answer(GetMaintenance()).mode == Restriction(driver.wall_ms, "why", "ops")
    assert [driver.do(END), driver.do(END)] == [Noted(is_news=True), Noted(is_news=False)]


def test_submissions_and_signals_are_refused_with_the_reason(driver):
    driver.put("a")
    driver.do(BEGIN)

    replies = [driver.put("b"), *driver.do(SubmitEach((new("b"),))), driver.signal("a")]

    assert {(each.refusal, each.detail) for each in replies} == {
        (Refusal.IN_MAINTENANCE, "the cluster is in maintenance mode (why): try again later")
    }
    assert driver.find("b") is None


def test_timers_wait_without_a_deadline_and_run_when_the_mode_ends(driver):
    driver.put("delayed", delay_ms=100)
    driver.put("expiring", ttl_ms=100)
    driver.succeed("ended", retention_ms=100)
    driver.start("running", timeout_ms=100)
    driver.do(BEGIN)

    assert driver.after(2 * LEASE_MS).events == ()
    assert driver.machine.next_deadline() == Deadline(None, None)
    driver.do(END)
    assert driver.kinds() == ["maintenance_ended", "ready", "expired", "removed"]


def test_tasks_start_only_when_the_mode_ends_also_under_a_limit_and_ahead(driver):
    driver.limit("api", concurrency=1)
    driver.submit("limited1", "limited2", limits=(("api", 1),))
    driver.submit("plain1", "plain2")
    driver.register("w", 1)
    driver.do(Offer("w", 1, 1, is_standing=True, ahead=(("t", 2),)))
    driver.do(BEGIN)

    driver.complete("limited1")
    driver.worker("other", 3)
    assert driver.running() == []
    driver.reload()
    driver.do(END)
    assert driver.running() == ["limited2", "plain1", "plain2"]


def test_what_a_running_task_reports_is_kept(driver):
    driver.start("a", notify=Notify("hook", ("completed",)))
    driver.do(BEGIN)

    driver.add("a", saved("step"), new("child"))
    assert driver.status("child") == "pending"
    driver.complete("a")

    assert driver.status("a") == "completed"
    assert [task.status for task in driver.listed(type="hook")] == ["pending"]


def test_a_silent_worker_has_a_whole_lease_after_the_mode_but_gets_no_task(driver):
    driver.submit("running")
    driver.worker("w", 2)
    driver.submit("waiting", delay_ms=1)
    driver.do(BEGIN)
    driver.after(2 * LEASE_MS)

    driver.do(END)
    driver.after(LEASE_MS - 1)

    assert driver.statuses("running", "waiting") == ["processing", "pending"]
    driver.after(1)
    assert "worker_lost" in driver.kinds()


def test_a_timeout_counts_anew_after_the_mode(driver):
    driver.start("a", timeout_ms=1_000)
    driver.do(BEGIN)
    driver.after(5_000)

    driver.do(END)
    driver.time_out(999)

    assert driver.status("a") == "processing"
    driver.time_out(1)
    assert driver.task("a").error == "timeout"


@pytest.mark.parametrize("end", [END, Signed(END, "ops")], ids=["plain", "with a token"])
def test_the_child_of_a_workflow_that_was_cancelled_in_the_mode_never_starts(driver, end):
    driver.block("parent", new("child"))
    driver.do(BEGIN)
    driver.worker("w", types=("child",))
    driver.do(Cancel("parent"))

    driver.do(end)

    assert (driver.status("child"), driver.task("child").deliveries) == ("cancelled", 0)


def test_earlier_operations_wait_and_the_operators_own_run(driver):
    driver.put("old", queue="old")
    driver.put("new", queue="new")
    driver.entry(PurgeQueue("earlier", "old"), BEGIN)
    driver.reload()

    driver.do(PurgeQueue("own", "new"))

    assert [task.id for task in driver.listed()] == ["old"]
    assert [(each.id, each.is_held) for each in driver.machine.answer(ListOperations())] == [
        ("earlier", True)
    ]
    driver.do(END)
    assert driver.listed() == ()


def test_a_cancelled_operation_ends_where_it_is(driver):
    driver.put("a")
    driver.entry(PurgeQueue("purge", "default"), BEGIN)

    replies = driver.entry(*[CancelOperation(id_) for id_ in ("purge", "purge", "none")]).replies
    driver.reload()
    driver.do(END)

    assert replies[:2] == (Noted(is_news=True), Noted(is_news=False))
    assert replies[2].refusal is Refusal.OPERATION_UNKNOWN
    view = driver.machine.answer(GetOperation("purge"))
    assert (view.is_finished, view.is_cancelled, view.is_held) == (True, True, False)
    assert driver.status("a") == "pending"


def test_an_operation_that_is_held_outside_the_mode_breaks_an_invariant():
    driver = WorkflowDriver()
    driver.do(PurgeQueue("purge", "default"))

    driver.machine.state.of(Operations).find("purge").is_held = True

    assert check(driver.machine) == [
        "operation purge is held, but it has finished or the mode is off"
    ]


def test_a_schedule_waits_and_then_catches_up():
    planner = Planner()
    planner.put()
    planner.do(BEGIN)

    planner.after(10 * MINUTE_MS)
    assert planner.do(RunSchedule("s", "by-hand")).refusal is Refusal.IN_MAINTENANCE
    assert planner.plan() == Noted(is_news=False)
    assert planner.counts() == (0, 0, 0)
    planner.do(END)
    planner.pass_time(0)

    assert planner.counts() == (1, 9, 0)


def test_what_the_leader_had_planned_before_the_mode_has_no_effect():
    driver = Archiving()
    driver.submit("a", "b", retention_ms=60_000)
    driver.entry(Cancel("a"), Cancel("b"))
    driver.after(2_000)
    Driver.after(driver, 60_000)
    removals = driver.machine.answer(PlanRemovals())

    applied = driver.entry(BEGIN, removals, EndAwaited(), ReleaseChildren())

    assert applied.replies[1:] == (Noted(is_news=False),) * 3
    assert driver.is_archived("a")


@pytest.mark.parametrize("version", [1, 2, 3, 4, 5, NEWEST_VERSION])
def test_the_state_of_a_backup_is_held_whatever_its_version(version):
    driver = Driver(version)
    driver.submit("a", delay_ms=100)
    driver.worker()

    driver.machine.leave_old_rules()
    new_cluster.hold(driver.machine, "restored", date_ms=7)
    driver.machine, driver.index = copy_of(driver.machine), driver.machine.applied_index

    assert driver.machine.version == max(version, OLDEST_SERVED_VERSION)
    assert driver.machine.answer(GetMaintenance()).mode == Restriction(7, "restored", None)
    assert driver.after(60_000).events == ()


@pytest.mark.slow
def test_restoring_a_held_state_also_holds_the_operations_that_began_in_the_mode():
    large = LargeDriver()
    large.submit(*map(str, range(3_000)))
    large.entry(BEGIN, PurgeQueue("own", "default"))

    new_cluster.hold(large.machine, "restored", date_ms=7)

    view = large.machine.answer(GetOperation("own"))
    assert (view.is_held, view.done) == (True, 1_000)


def test_a_hidden_operation_is_refused_like_an_unknown_one(driver):
    command = CancelOperation("none")

    (item,) = COMMANDS[CancelOperation].scope(command)

    assert (item.query, item.unknown) == (GetOperation("none"), driver.do(command))
