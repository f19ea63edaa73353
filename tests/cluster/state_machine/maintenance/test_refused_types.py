"""A refused type gets no new task in any way."""

import pytest

from quorate.base.values.new_task import Notify
from quorate.cluster.state_machine.commands import Noted, Refusal
from quorate.cluster.state_machine.maintenance.mode import BeginMaintenance, EndMaintenance
from quorate.cluster.state_machine.maintenance.part import GetMaintenance
from quorate.cluster.state_machine.maintenance.records import REFUSED_TYPES_MAX
from quorate.cluster.state_machine.maintenance.refused_types import AcceptType, RefuseType
from quorate.cluster.state_machine.schedules.commands import RunSchedule
from quorate.cluster.state_machine.schedules.records import Overlap
from quorate.cluster.state_machine.tasks.commands import Cancel, Submit, SubmitEach
from tests.cluster.state_machine.schedules.schedules import MINUTE_MS, Planner
from tests.cluster.state_machine.workflows.conftest import WorkflowDriver, new


@pytest.fixture
def driver():
    driver = WorkflowDriver()
    driver.do(RefuseType("bad", "a bug"))
    driver.reload()
    return driver


@pytest.fixture
def planner():
    return Planner()


def test_a_type_stays_refused_through_the_mode_until_it_is_accepted(driver):
    driver.entry(BeginMaintenance(), EndMaintenance())

    assert driver.put("bad").detail == "an operator has refused tasks of the type bad (a bug)"
    assert driver.entry(AcceptType("bad"), AcceptType("bad")).replies == (Noted(True), Noted(False))
    assert driver.put("bad").tasks[0].status == "pending"


def test_a_batch_is_refused_as_a_whole(driver):
    assert driver.do(Submit((new("good"), new("bad")))).refusal is Refusal.TYPE_REFUSED
    assert driver.find("good") is None


def test_of_submissions_that_only_travel_together_the_others_are_accepted(driver):
    first, second, third = driver.do(SubmitEach((new("a"), new("bad"), new("b"))))

    assert (first.task_id, second.refusal, third.task_id) == ("a", Refusal.TYPE_REFUSED, "b")


def test_the_step_of_a_refused_child_fails_and_its_sibling_starts(driver):
    driver.start("parent")

    driver.add("parent", new("bad"), new("good"))

    assert driver.ends("parent") == {"bad": "failed", "good": "open"}
    assert driver.steps("parent")["bad"].error.startswith("type_refused: ")
    assert [task.id for task in driver.listed()] == ["parent", "good"]


def test_a_task_ends_without_its_refused_notification_and_says_so(driver):
    driver.succeed("a", notify=Notify("bad", ("completed",)))

    assert driver.kinds() == ["completed", "notification_refused"]
    assert [task.id for task in driver.listed()] == ["a"]


def test_a_schedule_skips_its_runs_and_replaces_no_task(planner):
    planner.put(overlap=Overlap.REPLACE)
    planner.pass_time(MINUTE_MS)
    planner.do(RefuseType("t"))

    planner.after(MINUTE_MS)

    assert [each.error for each in planner.events] == [
        "an operator has refused tasks of the type t"
    ]
    assert planner.do(RunSchedule("s", "by-hand")).refusal is Refusal.TYPE_REFUSED
    assert [task.status for task in planner.tasks()] == ["pending"]


def test_a_run_that_waited_for_an_earlier_one_is_skipped(planner):
    planner.put(overlap=Overlap.QUEUE)
    planner.pass_time(MINUTE_MS)
    planner.pass_time(MINUTE_MS)

    planner.do(RefuseType("t"), Cancel(planner.tasks()[0].id))

    assert planner.counts() == (1, 0, 1)


def test_the_number_of_refused_types_is_limited(driver):
    replies = driver.entry(*[RefuseType(str(n)) for n in range(REFUSED_TYPES_MAX)]).replies

    assert replies[-1].refusal is Refusal.TYPES_FULL
    assert driver.do(RefuseType("bad")) == Noted(is_news=False)
    assert len(driver.machine.answer(GetMaintenance()).refused_types) == REFUSED_TYPES_MAX
