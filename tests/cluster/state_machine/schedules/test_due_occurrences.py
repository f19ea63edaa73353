"""A schedule creates exactly one task for each due time, unless its settings say otherwise."""

import pytest

from quorate.base.values.new_task import Extras
from quorate.base.values.rule_versions import EXACT_SCHEDULES_FROM, NEWEST_VERSION
from quorate.cluster.state_machine import timers
from quorate.cluster.state_machine.commands import SetCalendar
from quorate.cluster.state_machine.flow_control.commands import SetQueue
from quorate.cluster.state_machine.operations.commands import PurgeQueue
from quorate.cluster.state_machine.read_only.searches.queries import ListTasks
from quorate.cluster.state_machine.records.settings import QueueSettings
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.schedules.commands import (
    DeleteSchedule,
    PauseSchedule,
    PlanSchedules,
    PutSchedule,
    ResumeSchedule,
    RunSchedule,
)
from quorate.cluster.state_machine.schedules.records import (
    CatchUp,
    Overlap,
    Schedules,
    task_id_of,
)
from quorate.cluster.state_machine.scheduling.commands import BeginTerm
from quorate.cluster.state_machine.tasks.commands import Cancel, Retry
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.schedules.schedules import (
    MINUTE_MS,
    START_MS,
    Planner,
    definition,
)

HOUR_MS = 60 * MINUTE_MS


@pytest.fixture
def planner():
    return Planner()


def test_each_moment_gives_one_task(planner):
    planner.put(overlap=Overlap.ALLOW, extras=Extras((("k", "v"),)))

    for _ in range(5):
        planner.pass_time(MINUTE_MS // 2)

    first, second = planner.tasks()
    assert planner.minutes() == [1, 2]
    assert (first.schedule, first.status, first.meta) == ("s", "pending", (("k", "v"),))
    assert (first.id, second.id) == tuple(task_id_of("s", START_MS + n * MINUTE_MS) for n in (1, 2))


def test_an_occurrence_uses_no_more_actions_than_the_entry_has_left(planner, monkeypatch):
    planner.put()
    monkeypatch.setattr(timers, "UNITS_MAX", 3)

    planner.after(MINUTE_MS)

    assert (planner.minutes(), planner.machine.state.units_left) == ([1], 0)


def test_the_tasks_of_a_schedule_can_be_listed(planner):
    planner.put()
    planner.put("other")
    planner.pass_time(MINUTE_MS)

    found = planner.machine.answer(ListTasks(TaskFilter(schedule="other")))

    assert [task.schedule for task in found.tasks] == ["other"]


def test_the_state_machine_knows_when_the_next_moment_is(planner):
    planner.put()

    assert planner.machine.next_deadline().wall_ms == START_MS + MINUTE_MS


def test_a_moment_that_comes_up_twice_gives_no_second_task(planner):
    planner.put(overlap=Overlap.ALLOW)
    planner.pass_time(MINUTE_MS)
    planner.do(DeleteSchedule("s"))
    planner.do(SetCalendar(-MINUTE_MS // 2))
    planner.put(overlap=Overlap.ALLOW)

    planner.pass_time(MINUTE_MS // 2)

    assert planner.minutes() == [1]
    assert planner.counts() == (0, 0, 0)


def test_a_plan_is_ignored_if_the_schedule_has_changed_meanwhile(planner):
    planner.put()
    planner.do(PauseSchedule("s"))
    planner.do(ResumeSchedule("s"))
    planner.after(2 * MINUTE_MS)
    stale = planner.plans()
    planner.plan(missed=1, missed_until_ms=START_MS + 2 * MINUTE_MS + 1)
    before = planner.schedule()

    assert not planner.do(PlanSchedules(tuple(stale))).is_news
    assert planner.schedule() == before
    assert not planner.do(PlanSchedules((stale[0]._replace(name="unknown"),))).is_news


def test_without_moments_a_schedule_waits_for_the_leader(planner):
    planner.put()
    planner.after(2 * MINUTE_MS)
    planner.after(0)

    assert planner.machine.state.of(Schedules).unplanned
    planner.plan()
    assert not planner.machine.state.of(Schedules).unplanned


def test_a_schedule_ends_with_its_last_moment(planner):
    planner.do(DeleteSchedule("s"))
    planner.put()
    planner.after(2 * MINUTE_MS)
    planner.plan(count=1, is_last_known=True)
    planner.after(HOUR_MS)

    assert planner.schedule().occurrences == ()
    assert not planner.machine.state.of(Schedules).unplanned
    assert planner.machine.next_deadline().wall_ms != START_MS + HOUR_MS


def test_a_failover_loses_no_moment(planner):
    planner.put(every_ms=1_000, overlap=Overlap.ALLOW, catch_up=CatchUp.NONE)
    planner.leave_alone(9_500)
    planner.pass_time(0)

    assert len(planner.tasks()) == 9
    assert planner.counts() == (9, 0, 0)


@pytest.mark.parametrize(
    ("catch_up", "minutes", "missed"),
    [(CatchUp.LATEST, [10], 9), (CatchUp.ALL, list(range(1, 11)), 0), (CatchUp.NONE, [], 10)],
)
def test_after_an_outage_the_moments_run_that_catch_up_names(planner, catch_up, minutes, missed):
    planner.put(catch_up=catch_up, overlap=Overlap.ALLOW)
    planner.leave_alone(10 * MINUTE_MS + 30_000)
    planner.pass_time(0)

    assert planner.minutes() == minutes
    assert planner.counts() == (len(minutes), missed, 0)


def test_at_most_a_hundred_late_moments_run(planner):
    planner.put(catch_up=CatchUp.ALL, overlap=Overlap.ALLOW)
    planner.leave_alone(150 * MINUTE_MS + 30_000)
    planner.pass_time(0)

    assert planner.minutes() == list(range(51, 151))
    assert planner.counts() == (100, 50, 0)


def test_a_moment_that_is_on_time_is_the_latest_one(planner):
    planner.put()
    planner.leave_alone(3 * MINUTE_MS)
    planner.pass_time(0)

    assert planner.minutes() == [3]
    assert planner.counts() == (1, 2, 0)


def test_moments_that_the_leader_leaves_out_are_counted(planner):
    planner.put()
    planner.after(2 * MINUTE_MS)
    planner.plan(missed=7, missed_until_ms=START_MS + 2 * MINUTE_MS + 1)

    event = next(each for each in planner.events if each.kind == "schedule_missed")
    assert planner.schedule().missed == 1 + 7
    assert (event.schedule, event.queue) == ("s", "default")
    assert event.error == "7 moments passed during an outage or a pause"


@pytest.mark.parametrize(
    ("version", "fields", "minutes"),
    [
        (NEWEST_VERSION, {}, []),
        (NEWEST_VERSION, {"catch_up": CatchUp.NONE}, []),
        (NEWEST_VERSION, {"is_latest_stated": True}, [9]),
        (NEWEST_VERSION, {"catch_up": CatchUp.ALL, "overlap": Overlap.ALLOW}, [*range(1, 10)]),
        (EXACT_SCHEDULES_FROM - 1, {}, [9]),
    ],
)
@pytest.mark.parametrize("late_ms", [1, 30_000])
def test_a_pause_is_caught_up_only_on_request(version, fields, minutes, late_ms):
    planner = Planner(version)
    planner.put(**fields)
    planner.do(PauseSchedule("s", "holidays"))
    planner.pass_time(9 * MINUTE_MS + late_ms)
    paused = planner.minutes()
    planner.do(ResumeSchedule("s"))
    planner.pass_time(0)

    assert (paused, planner.minutes()) == ([], minutes)
    assert planner.counts() == (len(minutes), 9 - len(minutes), 0)


def test_the_first_run_after_a_pause_is_on_time(planner):
    planner.put()
    planner.do(PauseSchedule("s"))
    planner.pass_time(2 * MINUTE_MS - 1)
    planner.do(ResumeSchedule("s"))
    planner.pass_time(1)

    assert planner.minutes() == [2]


def test_while_a_task_runs_moments_are_skipped(planner):
    planner.put()
    planner.worker()
    planner.pass_time(MINUTE_MS)
    planner.after(MINUTE_MS)
    skipped = planner.events
    planner.work_off()
    planner.pass_time(MINUTE_MS)

    assert planner.minutes() == [1, 3]
    assert planner.counts() == (2, 0, 1)
    assert ("schedule_skipped", "s") in [(each.kind, each.schedule) for each in skipped]


def test_one_moment_waits_until_the_task_has_ended(planner):
    planner.put(overlap=Overlap.QUEUE)
    planner.worker()
    for _ in range(3):
        planner.pass_time(MINUTE_MS)
    during = planner.minutes()
    queued_ms = planner.schedule().queued_ms
    copy_of(planner.machine)
    planner.complete(planner.held()[0])
    planner.tick()

    assert (during, queued_ms) == ([1], START_MS + 2 * MINUTE_MS)
    assert planner.minutes() == [1, 2]
    assert planner.counts() == (2, 0, 1)
    assert planner.schedule().queued_ms is None


def test_a_moment_waits_for_all_tasks_of_the_schedule(planner):
    planner.put(overlap=Overlap.QUEUE)
    planner.worker(slots=2)
    planner.do(RunSchedule("s", "a"))
    planner.do(RunSchedule("s", "b"))
    planner.pass_time(MINUTE_MS)
    planner.complete("a")
    waits = planner.minutes()
    planner.complete("b")
    planner.tick()

    assert (waits, planner.minutes()) == ([0, 0], [0, 0, 1])


def test_what_waits_stays_while_the_schedule_is_paused(planner):
    planner.put(overlap=Overlap.QUEUE)
    planner.worker()
    planner.pass_time(2 * MINUTE_MS - 1)
    planner.pass_time(1)
    planner.do(PauseSchedule("s"))
    planner.work_off()
    planner.tick()
    paused = planner.minutes()
    planner.do(ResumeSchedule("s"))
    planner.tick()

    assert (paused, planner.minutes()) == ([1], [1, 2])


def test_a_waiting_task_is_replaced_at_once(planner):
    planner.put(overlap=Overlap.REPLACE)
    planner.pass_time(MINUTE_MS)
    planner.pass_time(MINUTE_MS)

    assert [task.status for task in planner.tasks()] == ["cancelled", "pending"]
    assert planner.counts() == (2, 0, 0)


def test_a_running_task_is_replaced_when_its_worker_has_stopped_it(planner):
    planner.put(overlap=Overlap.REPLACE)
    planner.worker()
    for _ in range(3):
        planner.pass_time(MINUTE_MS)
    (running,) = planner.tasks()
    planner.fail(running.id)
    planner.tick()

    assert running.cancel_requested
    assert planner.minutes() == [1, 3]
    assert [task.status for task in planner.tasks()] == ["cancelled", "processing"]
    assert planner.counts() == (2, 0, 1)


def test_a_task_that_is_retried_has_not_ended(planner):
    planner.put()
    planner.pass_time(MINUTE_MS)
    (task,) = planner.tasks()
    planner.do(Cancel(task.id))
    planner.do(Retry(task.id))
    planner.pass_time(MINUTE_MS)

    assert planner.minutes() == [1]
    assert planner.counts() == (1, 0, 1)


def test_a_task_that_is_removed_has_ended(planner):
    planner.put()
    planner.pass_time(MINUTE_MS)
    planner.do(PurgeQueue("o", "default"))
    planner.pass_time(MINUTE_MS)

    assert planner.minutes() == [2]


def test_jitter_delays_the_start_and_not_the_moment(planner):
    planner.put(jitter_ms=30_000)
    due_ms = planner.machine.next_deadline().wall_ms
    planner.pass_time(due_ms - planner.wall_ms - 1)
    early = planner.minutes()
    planner.pass_time(1)

    assert START_MS + MINUTE_MS < due_ms <= START_MS + MINUTE_MS + 30_000
    assert (early, planner.minutes()) == ([], [1])


def test_a_start_that_only_its_jitter_delays_is_not_late(planner):
    planner.put(jitter_ms=50_000, catch_up=CatchUp.NONE, overlap=Overlap.ALLOW)

    for _ in range(5):
        planner.pass_time(planner.machine.next_deadline().wall_ms - planner.wall_ms)

    assert planner.minutes() == [1, 2, 3, 4, 5]


def test_jitter_never_reaches_beyond_the_next_moment(planner):
    planner.put(jitter_ms=100 * HOUR_MS)

    assert planner.machine.next_deadline().wall_ms <= START_MS + 2 * MINUTE_MS


def test_the_last_moment_has_jitter_too(planner):
    planner.put(jitter_ms=30_000)
    planner.after(5 * MINUTE_MS + 30_000)
    planner.plan(count=1, is_last_known=True)

    due_ms = planner.machine.next_deadline().wall_ms
    assert START_MS + 6 * MINUTE_MS <= due_ms <= START_MS + 6 * MINUTE_MS + 30_000


def test_when_the_memory_is_full_the_moment_waits(planner):
    planner.put()
    planner.do(BeginTerm("n1", memory_bytes_max=1_000))
    planner.pass_time(MINUTE_MS)
    full = planner.minutes()
    waits_until_ms = planner.machine.next_deadline().wall_ms
    planner.do(BeginTerm("n1", memory_bytes_max=1 << 30))
    planner.pass_time(5_000)

    assert (full, planner.minutes()) == ([], [1])
    assert waits_until_ms == START_MS + MINUTE_MS + 5_000


def test_when_the_queue_is_full_the_moment_waits(planner):
    planner.put()
    planner.do(SetQueue("default", QueueSettings(max_length=0)))
    planner.pass_time(MINUTE_MS)
    full = planner.minutes()
    planner.do(SetQueue("default", QueueSettings()))
    planner.pass_time(5_000)

    assert (full, planner.minutes()) == ([], [1])


def test_when_the_memory_is_full_a_queued_moment_waits_too(planner):
    planner.put(overlap=Overlap.QUEUE)
    planner.worker()
    planner.pass_time(MINUTE_MS)
    planner.pass_time(MINUTE_MS)
    planner.do(BeginTerm("n1", memory_bytes_max=1_000))
    planner.work_off()
    planner.tick()
    queued_ms = planner.schedule().queued_ms
    planner.do(BeginTerm("n1", memory_bytes_max=1 << 30))
    planner.pass_time(5_000)

    assert queued_ms == START_MS + 2 * MINUTE_MS
    assert planner.schedule().queued_ms is None


def test_a_schedule_continues_when_a_calendar_that_was_far_ahead_is_corrected(planner):
    planner.leave_alone(24 * HOUR_MS)
    planner.put(overlap=Overlap.ALLOW)
    planner.pass_time(MINUTE_MS)
    planner.do(SetCalendar(-24 * HOUR_MS))
    planner.plan()
    planner.pass_time(MINUTE_MS)

    assert planner.minutes() == [24 * 60 + 1, 2]


def test_a_small_correction_of_the_calendar_repeats_nothing(planner):
    planner.put(every_ms=1_000, overlap=Overlap.ALLOW)
    planner.pass_time(5_000)
    planner.do(SetCalendar(-3_000))
    planner.pass_time(3_000)
    before = len(planner.tasks())
    planner.pass_time(1_000)

    assert (before, len(planner.tasks())) == (5, 6)


@pytest.mark.slow
def test_a_thousand_moments_of_the_same_second_take_a_few_entries(planner):
    planner.do(*(PutSchedule(f"s{n}", definition(f"s{n}")) for n in range(1_000)))
    while planner.machine.state.of(Schedules).unplanned:
        planner.plan()
    planner.leave_alone(MINUTE_MS)
    for _ in range(8):
        planner.tick()

    assert planner.minutes() == [1] * 1_000
    assert planner.machine.next_deadline().wall_ms == START_MS + 2 * MINUTE_MS


@pytest.mark.slow
@pytest.mark.parametrize(("version", "runs"), [(12, 1), (11, 0)])
def test_one_run_is_submitted_although_dead_letters_fill_the_cluster(version, runs):
    planner = Planner(version)
    planner.put(overlap=Overlap.ALLOW, queue="cleanup")
    planner.worker(slots=40)
    for task_id in map(str, range(40)):
        planner.submit(task_id)
        planner.fail(task_id, retry=False)
    planner.do(BeginTerm("n1", memory_bytes_max=planner.machine.bytes_used * 4 // 3))

    planner.pass_time(MINUTE_MS)
    planner.pass_time(MINUTE_MS)

    assert planner.schedule().submitted == runs
