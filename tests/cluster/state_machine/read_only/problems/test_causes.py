"""The list of problems names the cause of each incident once, and is silent about healthy work."""

import pytest

from quorate.base.values.new_task import NewTask
from quorate.base.values.rule_versions import DIAGNOSES_FROM
from quorate.base.values.timing import Timing
from quorate.cluster.state_machine.flow_control.commands import SetLimit, SetQueue
from quorate.cluster.state_machine.read_only.symptoms import recent_dead_letters
from quorate.cluster.state_machine.records.settings import LimitSettings, QueueSettings, Rate
from quorate.cluster.state_machine.schedules.commands import Plan, PlanSchedules, PutSchedule
from quorate.cluster.state_machine.schedules.records import CatchUp, Definition, Schedules
from quorate.cluster.state_machine.scheduling.commands import Drain, Heartbeat, Leave
from quorate.cluster.state_machine.statistics import known_signals
from quorate.cluster.state_machine.tasks.commands import Complete
from quorate.cluster.state_machine.workflows.commands import (
    AddSteps,
    NewAttempt,
    NewStep,
    Signal,
    Suspend,
)
from quorate.cluster.state_machine.workflows.queries import GetSteps
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.read_only.problems.sites import HANGS, HOUR, MINUTE, Site

DAY = 24 * HOUR
PLACE = "orders.py:12 in fetch"


@pytest.fixture
def site():
    """It has five slots, and has completed a task of one second."""
    site = Site()
    site.worker()
    site.submit()
    site.run(1)
    return site


def snooze(seconds):
    return {"error": "not yet", "retry_after_ms": seconds * 1000, "counts": False}


# Backlogs.


@pytest.mark.parametrize(
    ("settings", "options", "words"),
    [
        ({}, {"limits": (("smtp", 1),)}, "held back by the limit smtp"),
        ({"rate": Rate(1, 10_000)}, {}, "held back by the queue's rate or max_concurrency"),
        ({"max_concurrency": 1}, {}, "held back by the queue's rate or max_concurrency"),
        ({"tenant_concurrency": 1}, {}, "held back by a tenant's share of the queue"),
        ({}, {"key": "k"}, "wait for their ordering keys"),
    ],
)
def test_a_backlog_that_grows_for_five_minutes_is_named_whatever_holds_it(settings, options, words):
    site = Site()
    site.worker()
    site.handler = lambda *_: 10
    site.do(SetLimit("smtp", LimitSettings(rate=Rate(1, 10_000))))
    site.do(SetQueue("default", QueueSettings(**settings)))
    flood = {"step": 10, "per_minute": 12, "tenant": "big", **options}

    early = site.watch(5 * MINUTE, every=60, **flood)
    site.run(MINUTE, **flood)
    (text,), (problem,) = site.texts(), site.problems()
    site.run(MINUTE, step=10)

    assert (early, site.problems()) == (set(), [])
    assert text.startswith("warning backlog: ")
    assert words in text
    assert problem["tenants"][0]["name"] == "big"
    assert "Start more workers" not in problem["advice"]


def test_a_backlog_behind_keys_counts_only_the_visible_tasks_that_wait(site):
    site.handler = lambda *_: HANGS
    site.submit(type_="sync", key="alone")
    site.run(8 * MINUTE, step=15, per_minute=2, key="k", type_="sync")

    assert [(each["kind"], each["count"]) for each in site.problems()] == [("backlog", 15)]
    assert site.problems(sees="other".__eq__) == []


def test_a_very_slow_rate_at_half_the_inflow_is_named_too(site):
    site.handler = lambda *_: 0
    site.do(SetQueue("default", QueueSettings(rate=Rate(1, 60_000))))

    assert site.watch(15 * MINUTE, every=300, step=30, per_minute=2) == {("backlog", "warning")}


def test_a_burst_under_a_rate_that_then_drains_is_no_problem(site):
    site.do(SetQueue("default", QueueSettings(rate=Rate(1, 10_000))))
    burst = site.watch(2 * MINUTE, every=60, step=10, per_minute=30)

    assert burst | site.watch(20 * MINUTE, every=60, step=10, per_minute=3) == set()
    assert site.tables.tally.by_status["pending"] <= 1


def run_limited_steps(site, minutes, *, per_minute, limits=(("wide", 1), ("smtp", 1))):
    """Run workflows whose step may start twice a minute. Return the kinds of problems listed."""
    site.do(SetLimit("smtp", LimitSettings(rate=Rate(1, 30_000))))
    site.do(SetLimit("wide", LimitSettings(rate=Rate(1, 10))))
    site.handler = lambda *_: HANGS
    begun, seen = NewStep("send#1", attempt=NewAttempt(limits=limits)), set()
    for _ in range(2 * minutes):
        site.run(30, step=30, per_minute=per_minute, tenant="big")
        for token, task_id in list(site.tables.workers["w"].leases.items()):
            site.do(AddSteps(task_id, token, (begun,), (), "json", replay=4))
            if site.tables.tasks[task_id].run.steps.by_name["send#1"].attempts.waits_for_limit:
                site.do(Suspend(task_id, token, (("send#1",),), replay=4))
            else:
                site.do(Complete(task_id, token, b"1"))
        seen |= {each["kind"] for each in site.problems()}
    return seen


def test_workflows_whose_steps_pile_up_at_a_limit_are_a_backlog(site):
    early = run_limited_steps(site, 5, per_minute=6)
    run_limited_steps(site, 1, per_minute=6)
    (text,), (problem,) = site.texts(), site.problems()
    hidden = site.problems(sees=lambda _queue: False)
    run_limited_steps(site, 2, per_minute=0)

    assert (early, hidden, site.problems()) == (set(), [], [])
    assert text.startswith("warning backlog: ")
    assert "held back by the limit smtp" in text
    assert problem["tenants"][0]["name"] == "big"
    assert problem["filters"] == [{"queue": "default", "status": "blocked"}]


def test_a_burst_of_steps_at_a_limit_that_then_drains_is_no_problem(site):
    burst = run_limited_steps(site, 2, per_minute=8)

    assert burst | run_limited_steps(site, 6, per_minute=1) == set()


def test_steps_that_pile_up_at_a_missing_limit_are_only_that_problem(site):
    assert run_limited_steps(site, 6, per_minute=4, limits=(("smpt", 1),)) == {"unknown_limit"}


def test_a_backlog_of_failing_attempts_asks_for_no_workers(site):
    def fails_slowly(task, _):
        return {"error": "down"} if site.now_ms - task.run.leased_at_ms >= 30_000 else HANGS

    site.handler = fails_slowly
    site.submit(50, type_="sync", max_attempts=1)
    site.run(2 * MINUTE, step=30)

    assert "would not help" in site.problems()[0]["advice"]


def test_a_backlog_is_part_of_the_slow_runs_that_cause_it(site):
    site.run(2 * MINUTE, step=1, per_minute=30)
    site.handler = lambda *_: 60
    site.run(7 * MINUTE, step=20, per_minute=30)

    assert [each["kind"] for each in site.problems()] == ["slow_runs"]


def test_a_backlog_names_the_old_runs_that_hold_all_slots(site):
    site.handler = lambda *_: HANGS
    holders = site.submit(5, type_="report")
    site.submit(5, type_="section")
    leases = tuple(site.tables.workers["w"].leases)
    site.do(Heartbeat("w", leases, "n1", places=(("report", PLACE),)))
    site.run(4 * MINUTE, step=60, per_minute=2, type_="report")
    (early,) = site.problems()
    site.run(3 * MINUTE, step=60, per_minute=2, type_="report")

    (problem,) = site.problems()
    assert early["subject"] == "report, section in the queue default"
    assert problem["subject"].endswith(
        f"; for 7 min, 5 running tasks of report hold all slots of its workers, at {PLACE}"
    )
    assert problem["advice"].startswith("Find out what the running tasks wait for.")
    assert problem["task_id"] in holders


def test_old_runs_of_a_hidden_queue_are_not_named():
    site = Site()
    site.worker(slots=1, queues=("default", "secret"))
    site.handler = lambda *_: HANGS
    site.submit(type_="audit", queue="secret")
    site.submit()
    site.run(6 * MINUTE, step=60)

    (problem,) = site.problems(sees="default".__eq__)
    assert problem["subject"].endswith("tasks of other queues hold all slots of its workers")
    assert problem["task_id"] == "t1"


def test_a_held_key_has_the_error_of_the_task_that_it_names(site):
    site.handler = lambda task, _: {"error": f"ValueError: {task.id}\nmore"}
    for key in "ab":
        site.submit(2, key=key, holds_key=True, max_attempts=1)
        site.run(1)

    (problem,) = site.problems()
    assert (problem["kind"], problem["task_id"]) == ("held_key", "t1")
    assert problem["error"] == "ValueError: t1"


# Blocked slots.


@pytest.mark.parametrize("overrun_ms", [0, 3_600_000])
def test_blocked_slots_are_the_only_problem_and_name_the_type_and_the_line(site, overrun_ms):
    site.worker("x")
    site.handler = lambda *_: HANGS
    site.submit(40, type_="sync", timeout_ms=5_000, max_attempts=1)
    site.run(10, step=10)
    for worker in site.tables.workers.values():
        beat = {"places": (("sync", PLACE),), "overrun_ms": overrun_ms}
        beat["blocked_slots"] = 0 if overrun_ms else 5
        site.do(Heartbeat(worker.id, tuple(worker.leases), "n1", **beat))
    site.machine = copy_of(site.machine)
    site.run(3 * MINUTE, step=60)

    assert site.texts() == [
        (
            "warning blocked_slots: 10 slots are blocked, so 30 tasks wait: sync on the worker w"
            f" and 1 more, at {PLACE}"
        )
    ]


def test_a_worker_that_drains_for_a_restart_names_the_runs_that_it_waits_for(site):
    site.handler = lambda *_: HANGS
    site.submit(type_="sync", timeout_ms=5_000)
    site.submit(type_="export")
    site.run(10, step=10)
    site.do(Heartbeat("w", tuple(site.tables.workers["w"].leases), "n1", overrun_ms=3_600_000))
    site.do(Drain("w"))
    site.run(MINUTE, step=60)

    assert site.texts() == [
        (
            "warning blocked_slots: 1 slot is blocked: sync on the worker w; the drain waits for t2"
            " of export"
        )
    ]


def test_a_run_that_has_just_timed_out_blocks_no_slot(site):
    site.handler = lambda *_: HANGS
    site.submit(timeout_ms=5_000)

    assert site.watch(12, every=2, step=2) == set()


def test_one_blocked_slot_hides_no_flood(site):
    site.do(Heartbeat("w", (), "n1", blocked_slots=1))
    site.submit(300)
    site.run(62, step=2)

    assert [each["kind"] for each in site.problems()] == ["blocked_slots", "backlog"]


@pytest.mark.parametrize("count", [1, 9])
def test_hung_runs_without_a_timeout_are_named_with_their_line(site, count):
    site.handler = lambda *_: HANGS
    site.submit(count)
    leases = tuple(site.tables.workers["w"].leases)
    site.do(Heartbeat("w", leases, "n1", places=(("mail", PLACE),)))
    site.run(2 * MINUTE, step=60)

    (text,) = site.texts()
    assert text.endswith(f", at {PLACE}")


# Work that goes round.


def test_a_task_that_snoozes_far_longer_than_its_type_needs_is_named(site):
    site.handler = lambda task, _: snooze(10) if task.run.deliveries < 3 else 0
    site.submit()
    site.run(30, step=10)
    site.handler = lambda *_: snooze(10)
    site.submit()

    assert site.watch(280, every=40, step=10) == set()
    site.run(12 * MINUTE, step=10)
    assert site.texts() == [
        (
            "warning repeating_tasks: 1 task has snoozed or was interrupted again and again, for"
            " 15 min, while the longest task lately took 20 s: mail in the queue default, such as"
            " the task t2"
        )
    ]


def test_a_task_that_is_interrupted_again_and_again_is_named(site):
    site.handler = lambda *_: HANGS
    site.submit()
    seen = []
    for number in range(5):
        site.run(20 * MINUTE, step=600)
        site.do(Leave(f"w{number or ''}"))
        site.worker(f"w{number + 1}")
        seen.append([each["kind"] for each in site.problems()])

    assert seen == [[], [], [], [], ["repeating_tasks"]]


def test_a_task_that_polls_for_as_long_as_its_type_always_does_is_no_problem(site):
    def polls(task, _):
        return snooze(300) if site.now_ms - task.created.cluster_ms < 3 * HOUR * 1000 else 0

    site.handler = polls
    site.submit(type_="poll")
    site.run(DAY, step=1_800)
    site.machine = copy_of(site.machine)
    site.submit(type_="poll")

    assert site.watch(4 * HOUR, every=1_800, step=300) == set()
    site.handler = lambda *_: snooze(300)
    site.submit(type_="poll")
    assert site.watch(10 * HOUR, every=HOUR, step=1_800) == {("repeating_tasks", "warning")}


def test_a_single_long_snooze_is_a_delay(site):
    site.handler = lambda *_: snooze(3 * DAY)
    site.submit()

    assert site.watch(2 * DAY, every=DAY, step=HOUR) == set()


def test_a_step_that_snoozes_is_compared_with_the_earlier_ones(site):
    def poll(minutes):
        (task_id,) = site.submit(type_="order")
        seen = set()
        for _ in range(minutes // 20):
            step = NewStep("poll#1", error="no", attempt=NewAttempt(retry_after_ms=9, counts=False))
            token = site.token(task_id)
            site.do(AddSteps(task_id, token, (step,), (), "json"))
            site.do(Suspend(task_id, token, (("poll#1",),)))
            seen |= {each["kind"] for each in site.problems()}
            site.run(20 * MINUTE, step=20 * MINUTE)
        token = site.token(task_id)
        site.do(AddSteps(task_id, token, (NewStep("poll#1", b"1"),), (), "json"))
        site.do(Complete(task_id, token, b"1"))
        return seen

    site.handler = lambda *_: HANGS

    assert [poll(100), poll(100), poll(400)] == [{"repeating_tasks"}, set(), {"repeating_tasks"}]


def daily(site):
    spec = NewTask.of("x", "nightly", b"1", "json").spec._replace(schedule="night")
    site.do(PutSchedule("night", Definition(Timing(every_ms=DAY * 1000), b"1", spec)))
    schedule = site.machine.state.of(Schedules).by_key["night"]
    times = tuple(schedule.after_ms + day * DAY * 1000 for day in range(1, 20))
    site.do(
        PlanSchedules((Plan("default", "night", schedule.number, schedule.after_ms, times, False),))
    )


def test_a_schedule_is_listed_until_it_runs_again(site):
    daily(site)
    site.handler = lambda task, _: snooze(60 * HOUR) if task.run.deliveries == 1 else 0
    seen = []
    for _ in range(8):
        site.run(12 * HOUR, step=6 * HOUR)
        site.machine = copy_of(site.machine)
        seen.append(site.texts())

    subject = "nightly in the queue default, of the schedule night"
    once = [f"notice skipped_occurrences: a schedule's latest run was skipped: {subject}"]
    twice = [f"warning skipped_occurrences: a schedule's latest 2 runs were skipped: {subject}"]
    assert seen == [[], [], [], once, once, twice, twice, []]


def test_the_first_run_that_cannot_wait_is_a_warning(site):
    spec = NewTask.of("x", "bill", b"1", "json").spec._replace(schedule="often")
    definition = Definition(Timing(every_ms=1_000), b"1", spec, catch_up=CatchUp.ALL)
    site.handler = lambda *_: HANGS
    site.do(PutSchedule("often", definition))
    schedule = site.machine.state.of(Schedules).by_key["often"]
    times = tuple(schedule.after_ms + second * 1_000 for second in range(1, 200))
    plan = Plan("default", "often", schedule.number, schedule.after_ms, times, False)
    site.do(PlanSchedules((plan,)))
    site.run(101)
    before = site.texts()

    site.run(1)

    assert before == []
    assert site.texts() == [
        (
            "warning skipped_occurrences: a schedule's latest run was skipped, because 100 runs are"
            " waiting already: bill in the queue default, of the schedule often"
        )
    ]


def test_a_stopped_schedule_of_a_hidden_queue_is_not_listed(site):
    daily(site)
    site.handler = lambda *_: snooze(60 * HOUR)
    site.run(2 * DAY, step=6 * HOUR)

    assert [each["kind"] for each in site.problems()] == ["skipped_occurrences"]
    assert site.problems(sees="other".__eq__) == []


def test_a_run_that_snoozes_for_days_and_its_schedule_are_one_problem(site):
    daily(site)
    site.handler = lambda *_: snooze(HOUR)
    site.run(3 * DAY, step=4 * HOUR)

    (text,) = site.texts()
    assert text.startswith("warning repeating_tasks: ")
    assert text.endswith("; the schedule night starts no other run")


# Signals.


def order(site, *signals):
    """A workflow that waits for `paid`, and gets these *signals* instead."""
    site.handler = lambda *_: HANGS
    (task_id,) = site.submit(type_="order")
    site.suspend(task_id, "paid")
    for name in signals:
        site.do(Signal(task_id, name, b"1", "json"))
        site.suspend(task_id, "paid")
    return task_id


def unread(site, task_id):
    page = site.machine.answer(GetSteps(task_id))
    return [step.name for step in page.steps if step.added in page.unread]


def test_a_misspelt_signal_is_named_after_ten_minutes(site):
    ids = [order(site, "payed") for _ in range(3)] + [order(site)]
    early = site.watch(9 * MINUTE, every=180, step=180)
    site.run(MINUTE, step=60)
    site.machine = copy_of(site.machine)

    (problem,) = site.problems()
    assert (early, problem["kind"], problem["level"]) == (set(), "unread_signals", "warning")
    assert (problem["count"], problem["task_id"]) == (3, ids[0])
    assert (problem["signal"], problem["awaited_signal"]) == ("payed", "paid")
    assert site.problems(sees="other".__eq__) == []


def test_signals_out_of_order_are_no_problem_while_the_type_reads_them(site):
    earlier = order(site, "shipped")
    site.do(Signal(earlier, "paid", b"1", "json"))
    site.do(Complete(earlier, site.token(earlier), b"1", read=(("paid", 1), ("shipped", 1))))
    order(site, "shipped")
    site.machine = copy_of(site.machine)

    assert site.watch(6 * DAY, every=DAY, step=DAY) == set()
    assert site.watch(2 * DAY, every=DAY, step=DAY) == {("unread_signals", "warning")}


def test_a_signal_is_unread_until_a_run_has_read_it(site):
    task_id = order(site, "note", "payed")
    before = unread(site, task_id)
    site.do(Signal(task_id, "paid", b"1", "json"))
    running = unread(site, task_id)
    site.suspend(task_id, "shipped", paid=1, note=1)

    assert (before, running) == (["signal:note#1", "signal:payed#1"], [])
    assert unread(site, task_id) == ["signal:payed#1"]


@pytest.mark.parametrize("version", [DIAGNOSES_FROM - 1, DIAGNOSES_FROM])
def test_no_signal_of_an_older_workflow_is_called_unread(version):
    site = Site(version)
    site.worker()
    (task_id,) = site.submit()
    site.do(Signal(task_id, "note", b"1", "json"))
    site.do(Suspend(task_id, site.token(task_id), (("signal:paid#1",),)))

    assert (site.watch(HOUR, every=HOUR, step=HOUR), unread(site, task_id)) == (set(), [])


def test_the_names_that_were_used_longest_ago_are_forgotten():
    known = known_signals.KnownSignals()
    for number in range(known_signals.NAMES_MAX + 1):
        known.add("order", f"approve-{number}", 1)
        known.add("order", "paid", 1)

    assert len(known.used_ms) == known_signals.NAMES_MAX
    assert [known.has("order", name, 1) for name in ("paid", "approve-0")] == [True, False]


def test_dead_letters_are_recent_until_their_minute_is_over(site):
    site.handler = lambda *_: {"error": "down"}
    site.submit(2, max_attempts=1)
    site.run(2 * MINUTE, step=20)
    state = site.machine.state

    assert recent_dead_letters(state, state.now.wall_ms - 90_000) == {"mail": 2}
    assert recent_dead_letters(state, state.now.wall_ms - 30_000) == {}
