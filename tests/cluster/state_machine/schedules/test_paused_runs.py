"""A run that only waits for a resume does not hold up its schedule."""

import pytest

from quorate.base.values.new_task import TaskSpec
from quorate.base.values.timing import Timing
from quorate.cluster.state_machine.model import FAILED
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.schedules.commands import PutSchedule
from quorate.cluster.state_machine.schedules.records import Definition, Overlap
from tests.cluster.state_machine.schedules.schedules import MINUTE_MS, Planner
from tests.cluster.state_machine.workflows.conftest import saved, sleep
from tests.cluster.state_machine.workflows.functions import raised, undoing
from tests.cluster.state_machine.workflows.pauses import (
    UNSTATED,
    PauseDriver,
    last_attempt,
    resume,
    unstated,
)


class Nightly(PauseDriver):
    plans, plan, occurrences, pass_time = (
        Planner.plans,
        Planner.plan,
        Planner.occurrences,
        Planner.pass_time,
    )

    def __init__(self, overlap=Overlap.SKIP, extras=None):
        super().__init__()
        spec = TaskSpec("t", "json", left_out=UNSTATED, schedule="s")
        self.do(
            PutSchedule("s", Definition(Timing(every_ms=MINUTE_MS), b"{}", spec, extras, overlap))
        )
        self.plan()
        (self.first,) = self.runs_after(1)

    def runs_after(self, minutes):
        """The ids of all runs, oldest first."""
        self.reload()
        self.pass_time(minutes * MINUTE_MS)
        return [task.id for task in self.listed(schedule="s")]


@pytest.mark.parametrize("overlap", list(Overlap))
def test_the_next_run_starts_and_the_paused_one_stays(overlap):
    driver = Nightly(overlap)
    driver.pause(driver.first, sleep("deadline#1", 600_000))

    assert len(driver.runs_after(1)) == 2
    assert driver.paused() == [driver.first]


def test_a_paused_run_is_not_replaced_with_the_others():
    driver = Nightly(Overlap.REPLACE)
    driver.pause(driver.first)
    _, second = driver.runs_after(1)

    driver.runs_after(1)

    assert (driver.status(second), driver.paused()) == ("cancelled", [driver.first])


def test_a_run_holds_up_its_schedule_until_its_other_children_have_ended():
    driver = Nightly()
    followers = unstated("dependant", depends_on=("c",)), unstated("next", key="k")
    driver.block(driver.first, unstated("c", key="k"), unstated("other"), *followers)
    driver.pause_child()

    assert len(driver.runs_after(1)) == 1
    driver.succeed("other")
    assert len(driver.runs_after(1)) == 2


def test_a_run_holds_up_its_schedule_while_another_function_has_attempts_left():
    driver = Nightly()
    driver.pause(driver.first, raised("mail#1", retry_after_ms=600_000))

    assert len(driver.runs_after(1)) == 1


def test_a_resumed_run_holds_up_its_schedule_again():
    driver = Nightly()
    driver.pause(driver.first)
    _, second = driver.runs_after(1)
    driver.succeed(second)

    driver.do(resume(driver.first))

    assert len(driver.runs_after(1)) == 2


def test_a_queued_occurrence_starts_when_only_paused_runs_are_left():
    driver = Nightly(Overlap.QUEUE)
    driver.pause(driver.first)
    _, second = driver.runs_after(1)
    assert len(driver.runs_after(1)) == 2

    driver.succeed(second)

    assert len(driver.runs_after(0)) == 3


def test_a_paused_compensation_below_an_ended_run_does_not_hold_up_the_schedule():
    driver = Nightly()
    driver.start(driver.first)
    driver.add(driver.first, unstated("b"))
    driver.start("b")
    driver.add("b", unstated("c"))
    driver.block("c", saved("charge#1"), sleep("s#1", 600_000))
    driver.complete("b")
    driver.complete(driver.first)
    driver.start("c")
    driver.add("c", undoing(last_attempt("void#1")))

    assert len(driver.runs_after(1)) == 1
    driver.suspend("c", "void#1")
    assert len(driver.runs_after(1)) == 2


def test_filters_resume_only_the_oldest_paused_run():
    driver = Nightly()
    driver.pause(driver.first)
    _, second = driver.runs_after(1)
    driver.pause(second)

    for operation in ("o1", "o2"):
        driver.do(
            ActOnTasks(operation, OperationKind.RESUME, TaskFilter(FAILED, takes_paused=True))
        )
        driver.settle()

    assert driver.paused() == [second]
