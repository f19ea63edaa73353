"""The list of problems names what keeps work from getting done, and is silent while it flows."""

import pytest

from quorate.base.values.new_task import Backoff, Extras, NewTask
from quorate.base.values.timing import Timing
from quorate.cluster.state_machine.flow_control.commands import ResumeLimit, SetLimit, SetQueue
from quorate.cluster.state_machine.output.commands import Emit
from quorate.cluster.state_machine.read_only.problems.observations import Observations
from quorate.cluster.state_machine.read_only.problems.queries import CountTroubles
from quorate.cluster.state_machine.records.settings import LimitSettings, QueueSettings
from quorate.cluster.state_machine.schedules.commands import PutSchedule, RunSchedule
from quorate.cluster.state_machine.schedules.records import Definition
from quorate.cluster.state_machine.scheduling.commands import (
    Drain,
    Heartbeat,
    Leave,
    Offer,
    PauseQueue,
    Register,
    ResumeQueue,
)
from quorate.cluster.state_machine.tasks.commands import Fail, Report, Submit
from quorate.cluster.state_machine.workflows.commands import AddSteps, NewAttempt, NewStep, Suspend
from tests.cluster.state_machine.read_only.problems.sites import HANGS, HOUR, MINUTE, Site

DOWN = {"error": "ConnectionError: down"}
NOT_READY = {"error": "Retry: not ready", "retry_after_ms": 10_000}
SOON = Backoff(initial_ms=10_000, max_ms=10_000, jitter_thousandths=0)


@pytest.fixture
def site():
    """It has five slots, and has run tasks of one second for two minutes."""
    site = Site()
    site.worker()
    site.run(2 * MINUTE, per_minute=60)
    site.run(1)
    return site


def takes(site, seconds):
    site.handler = lambda *_: seconds


def alarms(seen):
    return {kind for kind, level in seen if level != "notice"}


@pytest.mark.parametrize(
    ("settings", "options", "held"),
    [
        ({}, {}, "5 running tasks of mail hold all slots of its workers"),
        ({"max_concurrency": 8}, {}, "5 running tasks of mail hold all slots of its workers"),
        ({"max_concurrency": 3}, {}, "3 running tasks of mail hold the queue's max_concurrency"),
        ({}, {"limits": (("smtp", 1),)}, "2 running tasks of mail hold the limit smtp"),
        ({"tenant_concurrency": 1}, {"tenant": "a"}, "of mail holds a tenant's share of the queue"),
        ({}, {"key": "k"}, "the task t120 of mail holds the ordering key"),
    ],
)
def test_hung_tasks_are_named_with_what_they_hold(site, settings, options, held):
    site.do(SetQueue("default", QueueSettings(**settings)), SetLimit("smtp", LimitSettings(2)))
    takes(site, HANGS)
    site.submit(30, **options)

    early = site.watch(100, step=20)
    site.run(20, step=20)
    (warning,) = site.texts()
    site.run(5 * MINUTE, step=20)
    (error,) = site.problems()
    takes(site, 1)

    assert not alarms(early)
    assert warning.startswith("warning stalled: ")
    assert "ended or reported progress for 2 min, while a run usually takes 992 ms" in warning
    assert warning.endswith(held)
    assert (error["level"], error["task_id"], error["key"]) == ("error", "t120", options.get("key"))
    assert "run that task as a child" in error["advice"]
    assert not alarms(site.watch(MINUTE))


def test_one_slot_that_works_makes_the_hung_tasks_only_long_runs(site):
    hung = site.submit(4)
    site.handler = lambda task, _: HANGS if task.id in hung else 1
    site.submit(500)
    site.run(3 * MINUTE)

    assert site.texts() == [
        (
            "warning long_runs: 4 tasks have run for up to 3 min, while the longest run lately took"
            " 992 ms: mail in the queue default, such as the task t120"
        ),
        (
            "notice backlog: 319 tasks wait for a free slot, and at this pace all will start within"
            " 5 min: mail in the queue default"
        ),
    ]


@pytest.mark.slow
@pytest.mark.parametrize("run_seconds", [0, 60])
def test_a_retrying_task_that_holds_a_key_is_named(site, run_seconds):
    def handler(task, _):
        is_over = site.now_ms - task.run.leased_at_ms >= run_seconds * 1000
        return DOWN if is_over else HANGS

    site.handler = handler
    (holder, *_) = site.submit(232, key="account-7", max_attempts=99, backoff=SOON)
    site.run(4 * MINUTE, step=5)
    stalled = site.problems()
    takes(site, 1)

    (problem,) = [each for each in stalled if each["kind"] == "stalled"]
    assert problem["summary"].startswith("231 tasks wait behind a task that has been retrying for")
    assert (problem["task_id"], problem["key"]) == (holder, "account-7")
    site.run(20)
    assert not alarms(site.watch(MINUTE))


@pytest.mark.parametrize(("counts", "keys"), [(True, ["k"]), (False, [])])
def test_a_step_that_fails_holds_its_key_too(site, counts, keys):
    (holder, _) = site.submit(2, key="k")
    attempt = NewAttempt(retry_after_ms=HOUR * 1000, counts=counts)
    step, token = NewStep("pay#1", error="down", attempt=attempt), site.token(holder)
    site.do(AddSteps(holder, token, (step,), (), "json"), Suspend(holder, token, (("pay#1",),)))
    site.run(2 * MINUTE, step=60)

    assert [each["key"] for each in site.problems()] == keys


def test_a_key_that_nobody_waits_for_is_no_stall(site):
    takes(site, HANGS)
    site.submit(key="k")
    site.run(2 * MINUTE, step=60)

    assert [each["kind"] for each in site.problems()] == ["long_runs"]


def test_free_slots_are_not_blamed_while_units_are_saved_for_a_larger_task(site):
    site.do(SetLimit("gpu", LimitSettings(4)))
    takes(site, HANGS)
    for units in (2, 3, 1):
        site.submit(limits=(("gpu", units),))
    site.run(2 * MINUTE, step=60)

    (stall,) = [each for each in site.problems() if each["kind"] == "stalled"]
    assert stall["subject"].endswith("the task t120 of mail holds the limit gpu")


def test_a_limit_that_only_a_timed_out_run_holds_is_left_to_the_blocked_slots(site):
    site.do(SetLimit("gpu", LimitSettings(1)))
    takes(site, HANGS)
    site.submit(2, limits=(("gpu", 1),), timeout_ms=1_000, max_attempts=1)
    site.run(2)

    assert (site.tables.tasks["t121"].status, site.problems()) == ("pending", [])


def test_a_limit_that_only_a_run_without_a_lease_holds_is_no_stall(site):
    site.do(SetLimit("gpu", LimitSettings(1)))
    takes(site, HANGS)
    ids = site.submit(2, limits=(("gpu", 1),), timeout_ms=1_000, max_attempts=1)
    site.run(2)
    site.do(Heartbeat("w", (site.token(ids[0]),), "n1"))
    site.run(3 * MINUTE, step=60)

    assert [site.tables.tasks[each].status for each in ids] == ["failed", "pending"]
    assert site.problems() == []


def test_a_hung_task_stalls_a_paused_limit_only_after_the_pause(site):
    site.do(SetLimit("gpu", LimitSettings(2)))
    takes(site, HANGS)
    _hung, refused = site.submit(2, limits=(("gpu", 1),))
    site.submit(limits=(("gpu", 2),))
    site.do(Fail(refused, site.token(refused), "429", retry_after_ms=HOUR * 1000, pause="gpu"))
    paused = site.watch(3 * MINUTE, every=60, step=60)

    site.do(ResumeLimit("gpu"))

    assert "stalled" not in alarms(paused)
    assert "stalled" in [each["kind"] for each in site.problems()]


def test_a_limit_of_zero_is_intended(site):
    site.do(SetLimit("smtp", LimitSettings(0)))
    site.submit(3, limits=(("smtp", 1),))

    assert site.watch(10 * MINUTE, every=300, step=300) == set()


@pytest.mark.parametrize("limits", [(), (("smtp", 1),)])
def test_the_tasks_of_all_tenants_behind_one_obstacle_are_one_problem(site, limits):
    site.do(SetLimit("smtp", LimitSettings(5)))
    takes(site, HANGS)
    for tenant in ("a", "b", "c"):
        site.submit(4, tenant=tenant, limits=limits)
    site.run(2 * MINUTE, step=60)

    assert [(each["count"], each["tenant_count"]) for each in site.problems()] == [(7, 2)]


def test_refused_starts_began_with_the_first_of_them(site):
    site.handler = lambda *_: {"error": "steps_changed: a#1", "started": False}
    site.submit(3)
    site.run(5 * MINUTE, step=5)

    (problem,) = [each for each in site.problems() if each["kind"] == "failing_tasks"]
    assert problem["since"] == "2027-01-15T08:02:06.000Z"


def test_failures_began_after_the_last_wait_of_a_workflow(site):
    (task_id,) = site.submit(max_attempts=9, backoff=SOON)
    token, sleep = site.token(task_id), NewStep("a#1", sleep_ms=HOUR * 1000)
    site.do(AddSteps(task_id, token, (sleep,), (), "json"), Suspend(task_id, token, (("a#1",),)))
    site.handler = lambda *_: DOWN
    site.run(HOUR, step=HOUR)
    site.run(30, step=10)

    assert site.problems()[0]["since"] == "2027-01-15T09:02:01.000Z"


@pytest.mark.slow
def test_polling_holds_a_key_for_an_hour_before_that_is_a_problem(site):
    site.handler = lambda *_: NOT_READY | {"counts": False}
    site.submit(2, key="k")

    assert site.watch(50 * MINUTE, every=600, step=60) == set()
    assert site.watch(20 * MINUTE, every=600, step=60) == {("stalled", "warning")}


@pytest.mark.slow
@pytest.mark.parametrize("per_minute", [3, 60])
def test_a_type_that_has_become_far_slower_is_named_until_it_is_quick_again(site, per_minute):
    takes(site, 60)
    site.run(4 * MINUTE, per_minute=per_minute)
    texts = site.texts()
    takes(site, 1)
    site.run(2 * MINUTE, per_minute=per_minute)

    assert (
        "runs took about 59 s each, instead of 992 ms; in the last 5 min, the queue got" in texts[0]
    )
    assert site.texts() == []


@pytest.mark.slow
def test_slow_runs_become_the_usual_ones_after_an_hour(site):
    takes(site, 30)

    site.run(50 * MINUTE, step=30, per_minute=2)
    assert [each["kind"] for each in site.problems()] == ["slow_runs"]
    site.run(45 * MINUTE, step=30, per_minute=2)
    assert site.problems() == []


@pytest.mark.slow
def test_a_type_with_quick_and_slow_runs_has_not_become_slower(site):
    site.handler = lambda task, _: 20 if task.number % 3 == 0 else 1

    assert site.watch(10 * MINUTE, every=30, step=2, per_minute=12) == set()


@pytest.mark.slow
def test_a_queue_that_grows_is_a_warning_with_its_rates(site):
    takes(site, 10)
    site.run(15 * MINUTE, step=5, per_minute=20)
    site.run(6 * MINUTE, step=5, per_minute=60)
    growing = site.texts()[-1]
    site.worker("second", slots=20)
    site.run(2 * MINUTE, step=5, per_minute=60)

    assert growing.startswith("warning backlog: ")
    assert "minutes; in the last 5 min, the queue got 61 tasks a minute, and ended 30:" in growing
    assert not [each for each in site.problems() if each["kind"] == "backlog"]


@pytest.mark.slow
@pytest.mark.parametrize("count", [2_000, pytest.param(20_000, marks=pytest.mark.long)])
def test_a_batch_that_drains_is_a_notice_with_its_end(count):
    site = Site()
    site.worker(slots=count // 400)
    site.submit(count)
    seen = site.watch(4 * MINUTE)

    assert seen == {("backlog", "notice")}
    assert "at this pace all will start within 2 min" in site.texts()[0]


@pytest.mark.slow
def test_what_has_grown_during_a_pause_is_no_warning_afterwards(site):
    site.do(PauseQueue("default"))
    paused = site.watch(5 * MINUTE, step=10, per_minute=200)
    site.do(ResumeQueue("default"))

    assert (paused, site.watch(MINUTE, every=10, per_minute=200)) == (
        set(),
        {("backlog", "notice")},
    )


def test_the_expected_end_leaves_out_the_time_before_the_workers_came():
    site = Site()
    site.submit(1_000)
    site.run(100, step=10)
    site.worker()
    site.run(20)

    assert (
        "895 tasks wait for a free slot, and at this pace all will start within 2 min"
        in site.texts()[0]
    )


def test_a_queue_that_has_stopped_says_since_when_and_has_no_expected_end(site):
    site.submit(300)
    site.run(20)
    takes(site, HANGS)
    site.run(90, step=10)

    assert site.problems()[0]["summary"].endswith(", but none in the last 81 s")


def test_a_wait_that_is_longer_than_usual_has_no_estimate(site):
    takes(site, HANGS)
    running = site.submit(7)[:5]
    for number in range(6):
        site.do(*(Report(each, site.token(each), b"%d" % number, "json") for each in running))
        site.watch(MINUTE, step=20)
    site.submit(3)

    assert site.problems()[0]["summary"] == (
        "5 tasks wait for a free slot; in the last 5 min, the queue got 0.6 tasks a minute, and"
        " ended 0"
    )


@pytest.mark.slow
def test_a_deployment_under_an_old_backlog_has_two_minutes(site):
    site.submit(1_500)
    site.watch(3 * MINUTE)
    site.do(Leave("w"))

    assert site.watch(100, step=10) == {("no_worker", "notice")}
    assert site.watch(20, step=10) == {("no_worker", "error")}
    site.worker("new")
    assert not alarms(site.watch(MINUTE))


def test_a_start_from_zero_is_no_error():
    site = Site()
    starting = site.watch(80, per_minute=60)
    site.worker()

    assert (starting, site.watch(MINUTE, per_minute=60)) == ({("no_worker", "notice")}, set())


def test_workers_that_take_no_task_are_a_stall(site):
    site.do(Offer("w", 2, 0, is_standing=False))
    site.submit(3)
    site.run(140, step=20)

    assert site.texts() == [
        (
            "warning stalled: 3 tasks wait, and none has started for 2 min: mail in the queue"
            " default; its workers are connected, but blocked or not asking for tasks"
        )
    ]


def test_a_new_worker_has_two_minutes_to_ask_for_tasks():
    site = Site()
    site.submit(3)
    site.run(10 * MINUTE, step=300)
    site.do(Register("w", "w", ("default",), (), (), 5, "n1"))

    assert not alarms(site.watch(100, step=20))
    assert alarms(site.watch(20, step=20)) == {"stalled"}


@pytest.mark.parametrize(
    "failure", [NOT_READY, {"error": "Retry"}, {"error": "pending", "retry_after_ms": 10_000}]
)
def test_polling_is_an_error_only_when_most_attempts_are_used(site, failure):
    site.handler = lambda *_: failure
    site.submit(3, type_="poll", max_attempts=60, backoff=SOON)

    assert site.watch(280, step=10) == {("failing_tasks", "notice")}
    assert site.watch(20, step=10) == {("failing_tasks", "error")}


def test_a_type_without_a_history_has_an_hour_and_then_only_the_fact(site):
    takes(site, HANGS)
    site.submit(type_="export")

    assert site.watch(50 * MINUTE, every=600, step=600) == set()
    site.run(130 * MINUTE, step=600)
    assert site.texts() == [
        (
            "warning long_runs: 1 task has run for 3 h: export in the queue default, such as"
            " the task t120"
        )
    ]


@pytest.mark.slow
def test_an_export_that_always_takes_two_hours_is_no_problem(site):
    takes(site, 2 * HOUR)
    site.submit(type_="export")
    site.run(24 * HOUR, step=600)
    site.submit(12, type_="export")
    site.run(HOUR, step=600)

    assert "7 tasks wait for a free slot, and that usually takes 3 h" in site.texts()[0]
    assert not alarms(site.watch(6 * HOUR, every=600, step=600))


@pytest.mark.parametrize("sign", ["progress", "output", "step"])
def test_a_run_is_late_only_after_its_last_sign_of_progress(site, sign):
    takes(site, HANGS)
    (task_id,) = site.submit()
    token, seen = site.token(task_id), set()
    for number in range(10):
        commands = {
            "progress": Report(task_id, token, b"%d" % number, "json"),
            "output": Emit(task_id, token, number, (b"\x01",)),
            "step": AddSteps(task_id, token, (NewStep(f"s#{number}", b"1"),), (), "json"),
        }
        site.do(commands[sign])
        seen |= site.watch(20, every=10, step=10)
    site.run(2 * MINUTE, step=60)

    assert seen == set()
    assert "1 task has run for 5 min, the last 2 min without progress" in site.texts()[0]


def test_a_node_remembers_what_it_has_observed_without_judging(site):
    takes(site, HANGS)
    (task_id,) = site.submit()
    site.do(Report(task_id, site.token(task_id), b"1", "json"))
    census = site.machine.answer(CountTroubles(observations=site.observations, only_observes=True))
    site.run(2 * MINUTE, step=60)

    assert (census.result.found, [each["kind"] for each in site.problems()]) == ({}, ["long_runs"])


def test_a_node_that_has_restarted_assumes_progress_and_says_so(site):
    takes(site, HANGS)
    (task_id,) = site.submit()
    site.do(Report(task_id, site.token(task_id), b"1", "json"))
    site.run(HOUR, step=600)
    site.observations = Observations()

    first = site.listed()
    site.run(2 * MINUTE, step=60)
    second = site.listed()

    assert (first["problems"], first["unchecked"]) == ([], ["stalled", "long_runs"])
    assert "long_runs" not in first["checked"]
    assert ([each["kind"] for each in second["problems"]], second["unchecked"]) == (
        ["long_runs"],
        [],
    )


def test_a_long_step_before_a_sleep_is_usual_although_the_last_run_is_short(site):
    site.handler = lambda task, _: 1 if task.run.steps else HANGS
    seen = set()
    for minutes in (30, 20, 30):
        (task_id,) = site.submit(type_="import")
        seen |= site.watch(minutes * MINUTE, every=300, step=300)
        token, steps = site.token(task_id), (NewStep("a#1", b"1"), NewStep("b#1", sleep_ms=9))
        site.do(AddSteps(task_id, token, steps, (), "json"), Suspend(task_id, token, (("b#1",),)))
        seen |= site.watch(20, every=10, step=10)

    assert (seen, site.tables.tasks[task_id].status) == (set(), "completed")


def test_a_long_run_names_the_tasks_and_the_schedule_that_wait_for_it(site):
    takes(site, HANGS)
    spec = NewTask.of("x", "nightly", b"1", "json").spec._replace(schedule="night")
    site.do(PutSchedule("night", Definition(Timing(every_ms=HOUR * 1000), b"1", spec)))
    site.do(RunSchedule("night", "parent"))
    token, child = site.token("parent"), NewTask.of("child", "mail", b"1", "json")
    site.do(AddSteps("parent", token, (NewStep("c#1", task=0),), (child,), "json"))
    site.do(Suspend("parent", token, (("c#1",),)))
    site.submit(depends_on=("child",))
    site.run(3 * HOUR, step=600)

    assert site.problems()[0]["subject"].endswith(
        "the task child; these tasks wait for that: parent, t120;"
        " the schedule night starts no other run"
    )


def test_a_reader_of_one_queue_learns_nothing_of_the_tasks_in_its_way():
    site = Site()
    site.worker(slots=1, queues=("default", "secret"))
    site.run(MINUTE, per_minute=10, queue="secret", type_="payroll")
    site.run(1)
    takes(site, HANGS)
    site.submit(queue="secret", type_="payroll")
    (waiting,) = site.submit()
    site.run(2 * MINUTE, step=60)

    (problem,) = site.problems(sees="default".__eq__)
    assert problem["subject"].endswith("tasks of other queues hold all slots of its workers")
    assert (problem["task_id"], "payroll" in str(problem)) == (waiting, False)


def test_tasks_that_derive_from_several_tenants_count_for_each():
    site = Site()
    for number, tenant in enumerate(["acme"] + ["globex"] * 400):
        task = NewTask.of(f"t{number}", "mail", b"1", "json")
        site.do(Submit((task._replace(extras=Extras(origin_tenant=tenant)),)))

    (problem,) = site.problems()
    assert problem["tenants"] == [{"name": "globex", "count": 400}, {"name": "acme", "count": 1}]


def named_workers(site):
    return [e["filters"][0]["worker"] for e in site.problems() if e["kind"] == "failing_worker"]


@pytest.mark.parametrize("broken", [["x"], ["x", "y"]])
@pytest.mark.parametrize("backlog", [0, 100])
def test_workers_that_fail_while_others_succeed_are_named_until_drained(site, broken, backlog):
    for name in broken:
        site.worker(name)
    site.handler = lambda _, worker_id: DOWN if worker_id in broken else 1
    site.submit(backlog)
    site.run(20, per_minute=150)
    named = named_workers(site)
    site.do(*map(Drain, broken))

    assert (sorted(named), named_workers(site)) == (broken, [])


def test_a_worker_that_fails_several_types_is_one_problem(site):
    site.worker("x")
    site.handler = lambda _, worker_id: DOWN if worker_id == "x" else 1
    for name in ("resize", "upload"):
        site.run(20, per_minute=150, type_=name)

    (problem,) = [each for each in site.problems() if each["kind"] == "failing_worker"]
    assert problem["type_count"] == 2


def test_a_worker_that_was_mended_is_no_longer_named(site):
    site.worker("x")
    site.handler = lambda _, worker_id: DOWN if worker_id == "x" else 1
    site.run(20, per_minute=150, retention_ms=0)
    before = named_workers(site)
    takes(site, 1)
    site.run(20, per_minute=150, retention_ms=0)

    assert (before, named_workers(site)) == (["x"], [])


@pytest.mark.slow
@pytest.mark.parametrize("share", [1, 3, 7])
def test_no_worker_is_blamed_for_failures_that_all_have(site, share):
    for name in "xyz":
        site.worker(name)
    site.handler = lambda task, _: (
        1 if (task.number * 7_919 + task.run.attempts) % 101 % share else DOWN
    )

    assert "failing_worker" not in alarms(site.watch(MINUTE, every=5, per_minute=300))
