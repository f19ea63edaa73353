"""Schedules run in real clusters, also after a change of leader."""

from __future__ import annotations

import asyncio

import pytest

from quorate.base.values.new_task import TaskSpec
from quorate.base.values.timing import Timing
from quorate.cluster.replica import Replica
from quorate.cluster.replication.schedule_planner import MOMENTS_MAX, _plan
from quorate.cluster.state_machine.commands import Refused, Tick
from quorate.cluster.state_machine.read_only.searches.queries import ListTasks
from quorate.cluster.state_machine.schedules.commands import Plan, PlanSchedules, PutSchedule
from quorate.cluster.state_machine.schedules.queries import (
    GetSchedule,
    ScheduleView,
    Unplanned,
)
from quorate.cluster.state_machine.schedules.records import (
    OCCURRENCES_MIN,
    CatchUp,
    Definition,
    Overlap,
    Schedules,
)
from tests.cluster.conftest import MakeCluster

PATIENCE_SECONDS = 20.0
SECOND_MS = 1_000
HOUR_MS = 3_600 * SECOND_MS


def put(name: str, timing: Timing) -> PutSchedule:
    spec = TaskSpec("t", "json", schedule=name)
    return PutSchedule(name, Definition(timing, b"", spec, overlap=Overlap.ALLOW))


async def create(replica: Replica, name: str, timing: Timing) -> None:
    """Create a schedule. Retry until the state machine's version supports schedules."""
    async with asyncio.timeout(PATIENCE_SECONDS):
        while isinstance((await replica.propose(put(name, timing))).reply, Refused):
            await replica.propose(Tick())


async def moments_run(replica: Replica, count: int) -> list[int]:
    """Wait until there are *count* tasks, and return the times that they were scheduled for."""
    watch = replica.watch()
    async with asyncio.timeout(PATIENCE_SECONDS):
        while True:
            tasks = replica.machine.answer(ListTasks(limit=100)).tasks
            if len(tasks) >= count:
                watch.close()
                return sorted(task.run_at_ms or 0 for task in tasks)
            await anext(watch)


async def test_a_schedule_runs_through_a_change_of_the_leader(cluster: MakeCluster) -> None:
    nodes = await cluster(3)
    await create(nodes.leader(), "often", Timing(every_ms=200))
    await moments_run(nodes.leader(), 3)

    await nodes.stop(nodes.leader().node_id)
    moments = await moments_run(next(iter(nodes.replicas.values())), 12)

    assert moments == list(range(moments[0], moments[-1] + 1, 200))


async def test_a_new_leader_corrects_moments_by_its_time_zone_data(cluster: MakeCluster) -> None:
    nodes = await cluster(1)
    leader = nodes.leader()
    for name in ("daily", "utc"):
        zone = "UTC" if name == "utc" else "Europe/Berlin"
        await create(leader, name, Timing(("0 9 * * *",), None, zone))
    right = (await planned(leader, "daily")).occurrences
    schedule = leader.machine.state.of(Schedules).by_key["daily"]
    wrong = tuple(moment + HOUR_MS for moment in right)
    plan = Plan(
        "default", schedule.name, schedule.number, schedule.after_ms, wrong, is_last_known=False
    )
    await leader.propose(PlanSchedules((plan,)))
    before = leader.machine.answer(GetSchedule("daily"))

    await nodes.stop("node1")
    restarted = await nodes.start("node1")
    async with asyncio.timeout(PATIENCE_SECONDS):
        while (await planned(restarted, "daily")).occurrences != right:
            await restarted.propose(Tick())

    assert before is not None
    assert before.occurrences == wrong


async def planned(replica: Replica, name: str) -> ScheduleView:
    """Wait until the leader has planned the schedule's due times, and return the schedule."""
    async with asyncio.timeout(PATIENCE_SECONDS):
        while True:
            view = (await replica.read(GetSchedule(name))).value
            if view is not None and view.occurrences:
                return view
            await replica.propose(Tick())


async def test_an_unknown_time_zone_is_reported(
    cluster: MakeCluster, caplog: pytest.LogCaptureFixture
) -> None:
    nodes = await cluster(1)
    await create(nodes.leader(), "lost", Timing(("@hourly",), None, "Europe/Atlantis"))
    await create(nodes.leader(), "often", Timing(every_ms=100))
    await moments_run(nodes.leader(), 3)

    assert caplog.text.count("schedule lost: unknown time zone 'Europe/Atlantis'") == 1


def plan_of(
    every_ms: int, *, now_ms: int, catch_up: CatchUp = CatchUp.LATEST, **fields: int
) -> Plan:
    timing = Timing(every_ms=every_ms, ends_at_ms=fields.get("ends_at_ms"))
    schedule = Unplanned("s", 1, 0, (), timing, catch_up, fields.get("jitter_ms", 0))
    plans = [plan for plan in _plan(schedule, now_ms) if plan is not None]
    assert len(plans) == 1
    return plans[0]


def test_frequent_moments_are_planned_for_a_minute() -> None:
    plan = plan_of(5 * SECOND_MS, now_ms=0)

    assert plan.occurrences == tuple(range(5 * SECOND_MS, 66 * SECOND_MS, 5 * SECOND_MS))
    assert len(plan_of(100, now_ms=0).occurrences) == MOMENTS_MAX


def test_of_rare_moments_the_next_five_are_planned() -> None:
    moments = tuple(HOUR_MS * number for number in range(1, OCCURRENCES_MIN + 1))

    assert plan_of(HOUR_MS, now_ms=0) == Plan("default", "s", 1, 0, moments, is_last_known=False)


@pytest.mark.parametrize(
    ("catch_up", "late"), [(CatchUp.NONE, 0), (CatchUp.LATEST, 1), (CatchUp.ALL, 100)]
)
def test_only_late_moments_that_may_run_are_planned(catch_up: CatchUp, late: int) -> None:
    now_ms = 1_000 * HOUR_MS + HOUR_MS // 2
    plan = plan_of(HOUR_MS, now_ms=now_ms, catch_up=catch_up)

    assert len(plan.occurrences) == late + OCCURRENCES_MIN
    assert plan.missed == 1_000 - late
    assert plan.missed_until_ms == plan.missed * HOUR_MS


def test_moments_within_the_jitter_are_not_late() -> None:
    plan = plan_of(HOUR_MS, now_ms=10 * HOUR_MS, jitter_ms=3 * HOUR_MS, catch_up=CatchUp.NONE)

    assert plan.occurrences == tuple(range(7 * HOUR_MS, 16 * HOUR_MS, HOUR_MS))


def test_the_last_moment_is_known_to_be_the_last() -> None:
    plan = plan_of(HOUR_MS, now_ms=0, ends_at_ms=HOUR_MS)

    assert (plan.occurrences, plan.is_last_known) == ((HOUR_MS,), True)
