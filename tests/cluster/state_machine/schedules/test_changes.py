"""Schedules are created, replaced, paused, run and deleted on request."""

import pytest

from quorate.base.values.new_task import TypeOptions
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.base.values.timing import Timing
from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.read_only.searches.queries import ListTasks
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.schedules import changes
from quorate.cluster.state_machine.schedules.commands import (
    DeleteSchedule,
    PauseSchedule,
    Plan,
    PlanSchedules,
    PutSchedule,
    ResumeSchedule,
    RunSchedule,
    ScheduleChanged,
)
from quorate.cluster.state_machine.schedules.queries import (
    CountSchedules,
    LastRun,
    ListSchedules,
    ListUnplanned,
    ListZoned,
    ScheduleCounts,
)
from quorate.cluster.state_machine.schedules.records import Overlap
from quorate.cluster.state_machine.scheduling.commands import BeginTerm, SetTypeOptions
from tests.cluster.state_machine.conftest import Driver
from tests.cluster.state_machine.schedules.schedules import (
    MINUTE_MS,
    START_MS,
    Planner,
    definition,
)


@pytest.fixture
def planner():
    return Planner()


def test_the_same_definition_again_changes_nothing(planner):
    first = planner.put()
    before = planner.schedule()
    again = planner.do(PutSchedule("s", definition()))

    assert first == ScheduleChanged("s", is_new=True)
    assert again == ScheduleChanged("s", is_duplicate=True)
    assert (planner.schedule(), planner.events) == (before, ())


def test_another_task_leaves_the_moments_as_they_are(planner):
    planner.put()
    before = planner.schedule().occurrences
    reply = planner.do(PutSchedule("s", definition(payload=b"other")))
    planner.pass_time(MINUTE_MS)

    assert reply == ScheduleChanged("s")
    assert planner.kinds()[:1] != ["schedule_missed"]
    assert before[0] == planner.tasks()[0].run_at_ms
    assert planner.tasks()[0].payload == b"other"


def test_with_another_timing_only_its_own_moments_count(planner):
    planner.put()
    planner.put(every_ms=7 * MINUTE_MS)
    planner.pass_time(7 * MINUTE_MS)

    assert planner.minutes() == [7]
    assert planner.counts() == (1, 0, 0)


def test_a_moment_of_the_former_timing_waits_no_longer(planner):
    planner.put(overlap=Overlap.QUEUE)
    planner.worker()
    planner.pass_time(MINUTE_MS)
    planner.pass_time(MINUTE_MS)
    planner.put(every_ms=7 * MINUTE_MS)
    planner.work_off()

    assert planner.schedule().queued_ms is None
    assert planner.minutes() == [1]


def test_earlier_rules_have_no_schedules():
    driver = Driver(2)

    assert driver.do(PutSchedule("s", definition())).refusal is Refusal.UPGRADE_PENDING


def test_there_is_a_limit(planner, monkeypatch):
    monkeypatch.setattr(changes, "SCHEDULES_MAX", 1)
    planner.put("a")

    assert planner.put("b").refusal is Refusal.SCHEDULES_FULL
    assert planner.put("a", payload=b"other") == ScheduleChanged("a")


def test_a_schedule_counts_towards_the_memory_quota(planner):
    planner.do(BeginTerm("n1", memory_bytes_max=24_000))

    refused = planner.put(payload=b"x" * 20_000)

    assert refused.refusal is Refusal.CLUSTER_FULL
    assert refused.detail.startswith("schedule s needs 2")


@pytest.mark.parametrize(
    "command",
    [DeleteSchedule("x"), PauseSchedule("x"), ResumeSchedule("x"), RunSchedule("x", "a")],
    ids=lambda command: command.op,
)
def test_a_schedule_that_does_not_exist_is_refused(planner, command):
    refused = planner.do(command)

    assert (refused.refusal, refused.detail) == (
        Refusal.SCHEDULE_UNKNOWN,
        "there is no schedule x",
    )


def test_a_deleted_schedule_leaves_its_tasks(planner):
    planner.put()
    planner.pass_time(MINUTE_MS)
    planner.do(DeleteSchedule("s"))
    planner.pass_time(MINUTE_MS)

    assert planner.schedule() is None
    assert planner.minutes() == [1]


def test_a_paused_schedule_can_be_deleted(planner):
    planner.put()
    planner.do(PauseSchedule("s"))

    assert planner.do(DeleteSchedule("s")) == ScheduleChanged("s")
    assert planner.machine.answer(ListSchedules()).schedules == ()


def test_a_schedule_of_the_same_name_heeds_the_tasks_of_the_former_one(planner):
    planner.put()
    planner.pass_time(MINUTE_MS)
    planner.do(DeleteSchedule("s"))
    planner.put()
    planner.pass_time(MINUTE_MS)

    assert planner.counts() == (0, 0, 1)


def test_a_pause_has_a_note(planner):
    planner.put()
    replies = [planner.do(PauseSchedule("s", note)) for note in ("a", "a", "b")]
    (event,) = planner.events
    paused = planner.schedule()
    resumed = [planner.do(ResumeSchedule("s")) for _ in range(2)]

    assert [reply.is_duplicate for reply in replies] == [False, True, False]
    assert (event.kind, event.schedule, event.error) == ("schedule_paused", "s", "b")
    assert (paused.is_paused, paused.note) == (True, "b")
    assert [reply.is_duplicate for reply in resumed] == [False, True]
    assert (planner.schedule().is_paused, planner.schedule().note) == (False, None)


def test_a_run_on_request_needs_no_moment(planner):
    planner.put()
    planner.do(PauseSchedule("s"))
    planner.after(5)
    first = planner.do(RunSchedule("s", "a"))
    again = planner.do(RunSchedule("s", "a"))
    second = planner.do(RunSchedule("s", "b"))

    assert [reply.is_duplicate for reply in (first, again, second)] == [False, True, False]
    assert planner.task("a").run_at_ms == START_MS + 5
    assert planner.schedule().last == LastRun(START_MS + 5, "b", "pending")


def test_a_run_on_request_needs_an_unused_id(planner):
    planner.put()
    planner.submit("a")

    assert planner.do(RunSchedule("s", "a")).refusal is Refusal.ID_CONFLICT


def test_the_last_task_may_be_gone(planner):
    planner.put()
    planner.worker()
    planner.do(PauseSchedule("s"))
    planner.do(RunSchedule("s", "a"))
    planner.work_off()
    planner.pass_time(24 * 60 * MINUTE_MS)

    assert planner.schedule().last.status is None


def test_a_worker_learns_the_moment(planner):
    planner.put()
    planner.worker()
    planner.pass_time(MINUTE_MS)

    (lease,) = planner.leases()
    assert lease.scheduled_for_ms == START_MS + MINUTE_MS


def test_tasks_are_found_by_their_schedule(planner):
    planner.put()
    planner.submit("a")
    planner.do(RunSchedule("s", "b"))

    page = planner.machine.answer(ListTasks(TaskFilter(schedule="s")))
    assert [task.id for task in page.tasks] == ["b"]


def test_the_events_of_a_task_name_its_schedule(planner):
    planner.put()
    planner.worker()
    planner.do(RunSchedule("s", "a"))

    assert [(each.kind, each.schedule) for each in planner.events] == [
        ("submitted", "s"),
        ("leased", "s"),
    ]


def test_schedules_are_listed_by_name(planner):
    for name in "cab":
        planner.put(name, overlap=Overlap.ALLOW)

    first = planner.machine.answer(ListSchedules(limit=2))
    second = planner.machine.answer(ListSchedules(limit=2, cursor=first.next))

    assert [[each.name for each in page.schedules] for page in (first, second)] == [
        ["a", "b"],
        ["c"],
    ]
    assert (first.next, second.next) == ("b", None)


def test_schedules_that_depend_on_time_zone_data_are_listed(planner):
    for name, cron, zone in (("a", "@daily", "Europe/Berlin"), ("b", "@daily", "UTC")):
        known = definition(name)
        timing = Timing((cron,), None, zone)
        planner.do(PutSchedule(name, known._replace(timing=timing)))
    unplanned = planner.machine.answer(ListZoned(10))
    plans = [
        Plan("default", *each[:3], (START_MS + 1,), True)
        for each in planner.machine.answer(ListUnplanned(9))
    ]
    planner.do(PlanSchedules(tuple(plans)))

    first = planner.machine.answer(ListZoned(1))
    second = planner.machine.answer(ListZoned(2, first.next))

    assert unplanned.schedules == second.schedules == ()
    assert [each.name for each in first.schedules] == ["a"]
    assert (first.next, second.next) == ("a", None)


def test_schedules_and_moments_are_counted(planner):
    planner.put("a")
    planner.put("b")
    planner.do(PauseSchedule("b"))
    planner.pass_time(MINUTE_MS)
    planner.pass_time(MINUTE_MS)
    planner.do(DeleteSchedule("a"))

    assert planner.machine.answer(CountSchedules()) == ScheduleCounts(0, 1, 0, 1, 0, 1)


@pytest.mark.parametrize(
    ("version", "left_out", "queue"),
    [(3, 1, "default"), (NEWEST_VERSION, 1, "payroll"), (NEWEST_VERSION, 0, "default")],
)
def test_from_version_4_events_have_the_queue_of_the_type(version, left_out, queue):
    driver = Planner(version)
    driver.do(SetTypeOptions(("t",), (TypeOptions("t", "payroll"),)))
    following = definition()._replace(spec=definition().spec._replace(left_out=left_out))

    applied = driver.entry(PutSchedule("s", following), DeleteSchedule("s"))

    assert [event.queue for event in applied.events] == [queue, queue]
