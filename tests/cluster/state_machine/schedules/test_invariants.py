"""The invariant checks find errors in the data of schedules."""

import pytest

from quorate.cluster.state_machine.schedules.commands import RunSchedule
from quorate.cluster.state_machine.schedules.records import Schedules
from tests.cluster.state_machine.invariants import check
from tests.cluster.state_machine.schedules.schedules import Planner


def rename(_schedules, schedule):
    schedule.name = "other"


def forget_a_task(schedules, _schedule):
    schedules.open_tasks.clear()


def lose_the_timer(_schedules, schedule):
    schedule.timer = None


def lose_the_listing(schedules, schedule):
    schedules._listing.remove(schedule)


def miss_a_timer(schedules, schedule):
    schedules.timers.remove(schedule)


def plan_without_need(schedules, schedule):
    schedules.unplanned[schedule.number] = schedule


def miscount(schedules, _schedule):
    schedules.paused += 1


def give_a_number_of_the_future(_schedules, schedule):
    schedule.number += 1


def mix_up_occurrences(_schedules, schedule):
    schedule.occurrences = schedule.occurrences[::-1]


BREAKS = (
    rename, forget_a_task, lose_the_timer, lose_the_listing, miss_a_timer,
    plan_without_need, miscount, give_a_number_of_the_future, mix_up_occurrences,
)  # fmt: skip


@pytest.mark.parametrize("breaks", BREAKS, ids=lambda breaks: breaks.__name__)
def test_a_broken_state_is_noticed(breaks):
    planner = Planner()
    planner.put()
    planner.do(RunSchedule("s", "a"))
    schedules = planner.machine.state.of(Schedules)

    breaks(schedules, schedules.by_key["s"])

    assert check(planner.machine)


def test_a_task_without_a_moment_is_noticed():
    planner = Planner()
    planner.put()
    planner.do(RunSchedule("s", "a"))

    planner.machine.state.task("a").run_at_ms = None

    assert any("has no run_at_ms" in sentence for sentence in check(planner.machine))
