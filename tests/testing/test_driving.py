"""A test lists the submitted tasks, runs them to their end, and lets time pass."""

import threading
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta

import pytest

from quorate import BlockingClient, GiveUp, TaskFailed, TaskUnknown, WriteConflict, schedule, task
from quorate.testing import idleness
from quorate.worker.session.session import STALL_SECONDS

pytestmark = pytest.mark.slow


HOUR = 3600


@dataclass
class Order:
    number: int
    day: date


class Declined(Exception):
    pass


@task
def confirm(order: Order) -> date:
    return order.day


@task
async def place(number: int, day: date) -> None:
    await confirm.using(tenant="acme").asubmit(Order(number, day))


@task
def note(text: str = "") -> str:
    return text


@task(max_attempts=3, backoff={"initial": HOUR, "max": HOUR, "jitter": 0})
def charge(context, succeeds_in: int) -> int:
    if context.attempt < succeeds_in:
        raise Declined(f"attempt {context.attempt}")
    return context.attempt


@task
def refuse(reason: str) -> None:
    raise GiveUp(reason)


@schedule(every=HOUR)
@task(retention=60)
def hourly(context) -> str:
    return context.scheduled_for.isoformat()


@schedule(every=HOUR)
@task(process=True)
def hourly_in_process() -> None: ...


def statuses(cluster, handler):
    return [each.status for each in cluster.submitted(handler)]


def test_submitted_tasks_have_typed_arguments_without_a_worker(quorate_cluster):
    place.submit(7, day=date(2030, 1, 31))
    note.submit()
    place.submit(8, date(2030, 2, 1))

    first, second = quorate_cluster.submitted(place)

    assert first.arguments == {"number": 7, "day": date(2030, 1, 31)}
    assert (second.arguments["number"], second.status, second.result) == (8, "pending", None)


def test_run_until_idle_runs_the_tasks_that_handlers_submit(quorate_cluster):
    handle = place.submit(7, date(2030, 1, 31))
    quorate_cluster.serve(place, confirm)

    quorate_cluster.run_until_idle()

    (confirmed,) = quorate_cluster.submitted(confirm)
    assert confirmed.arguments == {"order": Order(7, date(2030, 1, 31))}
    assert confirmed.result == date(2030, 1, 31)
    assert (confirmed["tenant"], confirmed["origin"]) == ("acme", handle.id)


def test_run_until_idle_leaves_later_and_unserved_tasks(quorate_cluster):
    quorate_cluster.serve(note, slots=1)
    refuse.submit("nobody serves this")
    for delay in (HOUR, 0, 0, 0):
        note.using(delay=delay).submit()

    quorate_cluster.run_until_idle()

    assert statuses(quorate_cluster, note) == ["scheduled", *["completed"] * 3]
    assert statuses(quorate_cluster, refuse) == ["pending"]


def test_run_until_idle_skips_the_waits_between_retries(quorate_cluster):
    quorate_cluster.serve(charge)
    handle = charge.submit(succeeds_in=3)

    quorate_cluster.run_until_idle()

    assert handle.result(timeout=0) == 3


def test_run_until_idle_skips_the_wait_of_a_retry_for_its_rate_limit(quorate_cluster):
    BlockingClient().set_limit("bank", rate="1/day")
    quorate_cluster.serve(charge)
    handle = charge.using(limits={"bank": 1}).submit(succeeds_in=2)

    quorate_cluster.run_until_idle()

    assert handle.result(timeout=0) == 2


def test_the_exception_of_the_first_dead_letter_is_raised_once(quorate_cluster):
    quorate_cluster.serve(charge, refuse, slots=1)
    charge.submit(succeeds_in=4)

    with pytest.raises(Declined, match=r"^attempt 3$") as caught:
        quorate_cluster.run_until_idle()
    quorate_cluster.run_until_idle()
    refuse.submit("first")
    refuse.submit("second")

    assert caught.traceback[-1].name == "charge"
    with pytest.raises(GiveUp, match="first"):
        quorate_cluster.run_until_idle()


def test_dead_letters_can_be_accepted(quorate_cluster):
    quorate_cluster.serve(refuse)
    refuse.submit("expected")

    quorate_cluster.run_until_idle(raise_failures=False)

    assert statuses(quorate_cluster, refuse) == ["failed"]


def test_a_dead_letter_without_an_exception_raises_task_failed(quorate_cluster):
    @task("slow", timeout=0.01, max_attempts=1)
    def slow(context):
        context.cancelled.wait()

    quorate_cluster.serve(slow)
    slow.submit()

    with pytest.raises(TaskFailed, match="timeout"):
        quorate_cluster.run_until_idle()


def test_a_task_that_never_ends_is_an_error(quorate_cluster, monkeypatch):
    monkeypatch.setattr(idleness, "RUNS_MAX", 5)
    quorate_cluster.serve(charge)
    charge.using(max_attempts=20).submit(succeeds_in=21)

    with pytest.raises(RuntimeError, match=r"of type '.*charge' has run 5 times and has not ended"):
        quorate_cluster.run_until_idle()


def test_advance_makes_delays_and_dates_due(quorate_cluster):
    quorate_cluster.serve(note)
    note.using(delay=HOUR, ttl=2 * HOUR).submit()
    note.using(run_at=datetime.now(UTC) + timedelta(hours=5)).submit()
    note.using(delay=7 * HOUR).submit()

    quorate_cluster.advance(timedelta(hours=6))

    assert statuses(quorate_cluster, note) == ["completed", "completed", "scheduled"]


def test_advance_runs_only_the_retries_of_that_time(quorate_cluster):
    quorate_cluster.serve(charge)
    handle = charge.submit(succeeds_in=4)

    quorate_cluster.advance(1.5 * HOUR)

    assert (handle.status(), handle.task()["attempts"]) == ("retrying", 2)


def test_advance_runs_each_occurrence_of_a_schedule(quorate_cluster):
    quorate_cluster.serve(hourly)

    quorate_cluster.advance(12 * HOUR)

    times = [datetime.fromisoformat(each.result) for each in quorate_cluster.submitted(hourly)]
    assert times == [times[0] + timedelta(hours=number) for number in range(12)]


def test_advance_does_not_skip_a_retry_that_real_time_has_made_due(quorate_cluster):
    @schedule(every=HOUR)
    @task("broken", max_attempts=4, backoff={"initial": 0.001})
    def broken() -> None:
        raise OSError

    quorate_cluster.serve(broken)

    quorate_cluster.advance(12 * HOUR + 1)

    # If the clock jumped during a run, the next occurrence would overlap it and be left out.
    assert statuses(quorate_cluster, broken)[:12] == ["failed"] * 12


def test_a_handler_keeps_its_schedules_if_it_is_moved_to_a_thread(quorate_cluster):
    quorate_cluster.serve(hourly_in_process, processes=False)

    quorate_cluster.advance(2 * HOUR)

    assert statuses(quorate_cluster, hourly_in_process) == ["completed"] * 2


@pytest.mark.parametrize("per", [None, "tenant"])
def test_advance_lets_a_rate_limit_start_more_tasks(quorate_cluster, per):
    BlockingClient().set_limit("mail", rate="1/hour", per=per)
    quorate_cluster.serve(note)
    for _ in range(5):
        note.using(limits={"mail": 1}, tenant="acme").submit()

    quorate_cluster.run_until_idle()
    at_first = statuses(quorate_cluster, note).count("completed")
    quorate_cluster.advance(2 * HOUR)

    assert (at_first, statuses(quorate_cluster, note).count("completed")) == (1, 3)


@pytest.mark.usefixtures("noticed_stalls")
def test_the_clock_waits_for_a_worker_that_has_stalled(quorate_cluster):
    @task("blocking")
    async def blocking():
        threading.Event().wait(STALL_SECONDS)

    quorate_cluster.serve(blocking, confirm, slots=1)
    blocking.submit()
    handle = confirm.submit(Order(1, date(2030, 1, 1)))

    quorate_cluster.advance(0)

    assert (handle.status(), handle.task()["deliveries"]) == ("completed", 1)


def test_a_running_task_keeps_its_lease(quorate_cluster, monkeypatch, caplog):
    monkeypatch.setattr(idleness, "LONG_RUN_SECONDS", 0)
    started, may_end = threading.Event(), threading.Event()

    @task("waiting", timeout=600)
    def waiting():
        started.set()
        may_end.wait()

    quorate_cluster.serve(waiting)
    handle = waiting.submit()
    assert started.wait(60)

    quorate_cluster.advance(48 * HOUR)
    assert f"the clock goes on without task {handle.id}" in caplog.text
    with pytest.raises(TimeoutError, match="of type 'waiting' is running"):
        quorate_cluster.run_until_idle(timeout=0)
    may_end.set()
    quorate_cluster.run_until_idle()

    assert (handle.status(), handle.task()["deliveries"]) == ("completed", 1)


def test_advance_waits_for_a_child_that_takes_long(quorate_cluster, monkeypatch):
    monkeypatch.setattr(idleness, "LONG_RUN_SECONDS", 0)

    @task("slow")
    def slow():
        return sum(range(5_000_000))

    @task("flow")
    async def flow(context):
        for _ in range(2):
            await context.step("work", slow)
            await context.sleep("rest", 24 * HOUR)
        context.progress(50)
        if not context.last_checkpoint:
            context.restart("again")

    quorate_cluster.serve(flow, slow)
    handle = flow.submit()
    quorate_cluster.run_until_idle()  # Before its first step, nobody knows that it is a workflow.

    quorate_cluster.advance(49 * HOUR)

    assert (handle.task()["checkpoint"], handle.task()["last_progress"]) == ("again", 50)


@pytest.mark.parametrize("seconds", [-1, float("nan"), float("inf"), "60"])
def test_advance_refuses_what_is_no_duration(quorate_cluster, seconds):
    with pytest.raises(ValueError, match="seconds must be a number or timedelta from 0 up"):
        quorate_cluster.advance(seconds)


def test_an_async_handler_that_blocks_its_loop_does_not_block_the_node(quorate_cluster):
    @task("careless")
    async def careless():
        note.submit()

    quorate_cluster.serve(careless, note)
    careless.submit()

    quorate_cluster.run_until_idle()

    assert statuses(quorate_cluster, note) == ["completed"]


@task
def greet_once() -> bool:
    with BlockingClient() as client, suppress(WriteConflict):
        return client.bucket("greeted").put("ann", True, if_version=0, ttl=HOUR).stored
    return False


def test_a_handlers_key_expires_when_time_is_advanced(quorate_cluster):
    quorate_cluster.serve(greet_once)
    assert [greet_once.submit().result() for _ in range(2)] == [True, False]

    quorate_cluster.advance(HOUR + 1)

    assert greet_once.submit().result()


def test_the_error_for_a_task_that_was_removed_meanwhile_names_the_retention(quorate_cluster):
    quorate_cluster.serve(note)
    handle = note.submit()
    quorate_cluster.advance(4 * 24 * HOUR)

    with pytest.raises(TaskUnknown, match="the task's retention is over"):
        handle.ended()
