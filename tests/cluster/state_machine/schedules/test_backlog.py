"""With `catch_up="all"`, missed occurrences run one after the other."""

import pytest

from quorate.base.values.rule_versions import NEWEST_VERSION, WAITING_RUNS_FROM
from quorate.cluster.state_machine.commands import RaiseVersion
from quorate.cluster.state_machine.schedules.commands import PauseSchedule, ResumeSchedule
from quorate.cluster.state_machine.schedules.records import CatchUp, Overlap
from quorate.cluster.state_machine.scheduling.commands import BeginTerm
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.schedules.schedules import MINUTE_MS, Planner


def after_outage(minutes, *, version=NEWEST_VERSION, **fields):
    planner = Planner(version)
    planner.put(catch_up=CatchUp.ALL, **fields)
    planner.worker(slots=9)
    planner.leave_alone(int(minutes * MINUTE_MS))
    planner.pass_time(0)
    return planner


def work_off_singly(planner):
    while held := planner.held():
        (running,) = held
        planner.complete(running)


@pytest.mark.parametrize("overlap", [Overlap.SKIP, Overlap.QUEUE, Overlap.REPLACE])
def test_missed_occurrences_run_one_after_the_other(overlap):
    planner = after_outage(5.5, overlap=overlap)
    planner.machine = copy_of(planner.machine)

    work_off_singly(planner)

    assert planner.minutes() == [1, 2, 3, 4, 5]
    assert {task.status for task in planner.tasks()} == {"completed"}
    assert planner.counts() == (5, 0, 0)


def test_version_3_skips_missed_occurrences():
    assert after_outage(5.5, version=3).counts() == (1, 0, 4)


@pytest.mark.parametrize("seconds", [3, 25, 70])
def test_occurrences_of_the_last_ten_seconds_do_not_skip_each_other(seconds):
    planner = after_outage(seconds / 60, every_ms=1_000)

    work_off_singly(planner)

    assert planner.counts() == (seconds, 0, 0)


def test_missed_occurrences_wait_for_a_task_from_before_the_pause():
    planner = after_outage(1)
    planner.do(PauseSchedule("s"))
    planner.pass_time(MINUTE_MS + 30_000)
    planner.do(ResumeSchedule("s"))
    waiting = planner.schedule().backlog

    work_off_singly(planner)

    assert (waiting, planner.minutes()) == (1, [1, 2])


@pytest.mark.parametrize(
    ("overlap", "minutes"), [(Overlap.SKIP, [1, 2, 3]), (Overlap.QUEUE, [1, 2, 3, 4])]
)
def test_under_older_rules_overlap_applies_to_what_becomes_due_meanwhile(overlap, minutes):
    planner = after_outage(3.5, overlap=overlap, version=WAITING_RUNS_FROM - 1)
    planner.pass_time(30_000)

    work_off_singly(planner)

    assert planner.minutes() == minutes


def test_an_occurrence_that_was_queued_before_the_outage_runs_first():
    planner = after_outage(1, overlap=Overlap.QUEUE, version=WAITING_RUNS_FROM - 1)
    planner.pass_time(MINUTE_MS)
    planner.do(RaiseVersion(WAITING_RUNS_FROM))
    planner.pass_time(2 * MINUTE_MS)

    work_off_singly(planner)

    assert planner.minutes() == [1, 2, 3, 4]


def test_repeated_outages_keep_the_hundred_most_recent_occurrences():
    planner = after_outage(60.5)
    planner.pass_time(60 * MINUTE_MS)

    planner.complete(planner.held()[0])

    assert planner.minutes() == [1, 21]
    assert (planner.counts(), planner.schedule().backlog) == ((2, 19, 0), 99)


def test_the_backlog_waits_while_the_memory_is_full():
    planner = after_outage(3.5, payload=b"x" * 10_000)
    planner.do(BeginTerm("n1", memory_bytes_max=10_000))
    work_off_singly(planner)
    waiting = planner.schedule().backlog

    planner.do(BeginTerm("n1", memory_bytes_max=1 << 30))
    planner.pass_time(5_000)
    work_off_singly(planner)

    assert (waiting, planner.counts()) == (2, (3, 0, 0))


@pytest.mark.parametrize(
    ("change", "backlog", "missed"),
    [
        ({"catch_up": CatchUp.ALL, "payload": b"[]"}, 4, 0),
        ({"catch_up": CatchUp.LATEST}, 0, 4),
        ({"catch_up": CatchUp.ALL, "every_ms": 2 * MINUTE_MS}, 0, 0),
    ],
)
def test_another_timing_or_catch_up_drops_the_backlog(change, backlog, missed):
    planner = after_outage(5.5)

    planner.put(**change)

    assert (planner.schedule().backlog, planner.schedule().missed) == (backlog, missed)


def without_a_worker(minutes, **fields):
    planner = Planner()
    planner.put(catch_up=CatchUp.ALL, **fields)
    for _ in range(minutes):
        planner.pass_time(MINUTE_MS)
    planner.machine = copy_of(planner.machine)
    planner.worker(slots=9)
    return planner


@pytest.mark.parametrize("overlap", [Overlap.SKIP, Overlap.QUEUE])
def test_each_period_runs_when_a_worker_returns(overlap):
    planner = without_a_worker(8, overlap=overlap)

    work_off_singly(planner)

    assert (planner.minutes(), planner.counts()) == ([1, 2, 3, 4, 5, 6, 7, 8], (8, 0, 0))


def test_each_period_still_replaces_the_one_before_if_the_schedule_says_so():
    planner = without_a_worker(3, overlap=Overlap.REPLACE)

    assert [task.status for task in planner.tasks()] == ["cancelled", "cancelled", "processing"]


@pytest.mark.slow
def test_a_hundred_runs_wait_and_later_ones_are_skipped():
    planner = without_a_worker(103)

    assert (planner.schedule().backlog, planner.counts()) == (100, (1, 0, 2))
