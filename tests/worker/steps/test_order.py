"""The branches of a replay see the events in the order of the first run."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import uvloop

from quorate import GiveUp, StepFailed, Worker, WorkerSettings, task
from tests.shared_list import SharedList
from tests.worker.steps.flows import double
from tests.worker.steps.trail import begun_earlier, settle, started, statuses


def refuse():
    raise GiveUp("no")


async def forever():
    await asyncio.Event().wait()


@pytest.mark.slow
@pytest.mark.parametrize("joined_by", ["gather", "as_completed"])
def test_a_list_that_branches_fill_has_one_order(quorate_cluster, joined_by):
    published = SharedList()

    @task("flow")
    async def flow(context):
        done, clip_is_done = [], asyncio.Event()

        async def render(name):
            await context.step(name, clip_is_done.wait if name == "film" else int)
            clip_is_done.set()
            done.append(name)
            return name

        branches = [asyncio.create_task(render(name)) for name in ("film", "clip")]
        if joined_by == "gather":
            await asyncio.gather(*branches)
        else:
            done = [await each for each in asyncio.as_completed(branches)]
        for name in done:
            await context.step("publish", published.append, name)
            await context.step("pause", double, 1)

    handle = started(quorate_cluster, flow, double)

    assert (handle.status(), published) == ("completed", ["clip", "film"])


def test_a_replay_does_not_revive_a_branch_that_its_group_has_cancelled(quorate_cluster):
    calls = SharedList()

    async def pay(context):
        await context.sleep("delay", 10)
        await context.step("pay", calls.append, "pay")

    @task("flow")
    async def flow(context):
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(pay(context))
                group.create_task(context.step("check", refuse))
        except* StepFailed:
            await context.step("release", calls.append, "release")
        await context.sleep("rest", 60)

    handle = started(quorate_cluster, flow)
    quorate_cluster.advance(61)

    assert (handle.status(), calls) == ("completed", ["release"])


def test_a_group_cancels_its_branches_in_one_order(quorate_cluster):
    orders = []

    @task("flow")
    async def flow(context):
        order = []

        async def branch(number):
            try:
                await context.signal(f"go {number}")
            finally:
                order.append(number)

        with contextlib.suppress(ExceptionGroup):
            async with asyncio.TaskGroup() as group:
                for number in range(10):
                    group.create_task(branch(number))
                await context.step("check", refuse)
        orders.append(order)
        await context.step("pause", double, 1)

    started(quorate_cluster, flow, double)

    assert orders == 2 * [list(range(10))]


@pytest.mark.parametrize("waits", [True, False])
def test_a_step_whose_task_is_cancelled_is_not_forgotten(quorate_cluster, waits):
    @task("flow")
    async def flow(context):
        reminder = asyncio.create_task(context.sleep("remind", 60))
        await context.signal("go")
        if not waits:
            reminder = asyncio.create_task(context.step("mail", int))
        reminder.cancel()

    handle = started(quorate_cluster, flow)
    handle.signal("go")

    assert handle.ended(timeout=30)["status"] == "completed"


def test_a_task_that_never_ran_does_not_hide_a_forgotten_step(quorate_cluster):
    @task("flow")
    async def flow(context):
        return bool(asyncio.create_task(context.step("mail", int)))

    assert "without waiting for step 'mail#1'" in started(quorate_cluster, flow).task()["error"]


def test_a_function_in_the_background_gets_its_attempts_after_the_return(quorate_cluster):
    @task("flow")
    async def flow(context):
        mailing = asyncio.create_task(context.step("mail", lambda: 1 / (context.attempt - 1)))
        await context.step("other", int)
        return mailing.done()

    handle = started(quorate_cluster, flow)

    assert (handle.result(timeout=30), statuses(handle)["mail#1"]) == (False, "completed")


def test_a_child_can_be_awaited_again_after_its_wait_was_cancelled(quorate_cluster):
    @task("flow")
    async def flow(context):
        child = context.step("child", double.using(delay=10), 2)
        waiting = asyncio.create_task(child)
        await context.sleep("short", 1)
        waiting.cancel()
        return await child

    handle = started(quorate_cluster, flow, double)
    quorate_cluster.advance(11)

    assert handle.result(timeout=30) == 4


async def with_wait_for(step, seconds):
    return await asyncio.wait_for(step, seconds)


async def with_timeout(step, seconds):
    async with asyncio.timeout(seconds):
        return await step


async def with_wait(step, seconds):
    waiting = asyncio.create_task(step)
    await asyncio.wait([waiting], timeout=seconds)
    if waiting.cancel():
        raise TimeoutError
    return waiting.result()


LIMITS = pytest.mark.parametrize("limited", [with_wait_for, with_timeout, with_wait])


@pytest.mark.slow
@LIMITS
@pytest.mark.parametrize(("seconds", "expected"), [(100, "sent"), (400, "late")])
def test_a_timeout_of_asyncio_outlasts_a_suspension(quorate_cluster, limited, seconds, expected):
    @task("flow")
    async def flow(context):
        try:
            answer = await limited(context.signal("answer"), 300)
        except TimeoutError:
            answer = "late"
        await context.sleep("rest", 1_000)
        return answer

    handle = started(quorate_cluster, flow)
    quorate_cluster.advance(seconds)
    handle.signal("answer", "sent")
    quorate_cluster.advance(1_001)

    assert handle.result(timeout=30) == expected


def test_a_timeout_that_is_over_when_its_block_begins_is_saved_too(quorate_cluster):
    @task("flow")
    async def flow(context):
        try:
            async with asyncio.timeout(0 if context.deliveries == 1 else 300):  # As after a pause.
                answer = await context.signal("answer")
        except TimeoutError:
            answer = "late"
        await context.sleep("rest", 10)
        return answer

    handle = started(quorate_cluster, flow)
    handle.signal("answer", "sent")
    quorate_cluster.advance(11)

    assert handle.result(timeout=30) == "late"


@pytest.mark.slow
@LIMITS
def test_a_function_that_asyncio_has_timed_out_does_not_run_again(quorate_cluster, limited):
    @task("flow")
    async def flow(context):
        try:
            is_first = context.deliveries == 1
            answer = await limited(context.step("ask", forever if is_first else str), 0.01)
        except TimeoutError:
            answer = "late"
        await context.step("pause", double, 1)
        return answer

    assert started(quorate_cluster, flow, double).result(timeout=30) == "late"


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_the_clock_does_not_overtake_a_replay(quorate_cluster, is_cancelled):
    answers = set()

    async def nested(context, depth):
        inner = nested(context, depth - 1) if depth else context.step("ask", str, "in time")
        return await asyncio.create_task(inner)

    @task("flow")
    async def flow(context):
        try:
            async with asyncio.timeout(60 if context.deliveries == 1 else 1e-4):
                answers.add(await nested(context, 50))
        except TimeoutError:
            answers.add("late")
        await context.signal("go")

    handle = started(quorate_cluster, flow)
    handle.cancel() if is_cancelled else handle.signal("go")
    handle.ended(timeout=30)

    assert answers == {"in time"}


def test_a_timeout_ends_a_compensation_for_which_a_cancel_waits(quorate_cluster):
    @task("flow")
    async def flow(context):
        with context.compensating(), contextlib.suppress(TimeoutError):
            await asyncio.wait_for(context.step("refund", double.using(delay=9_000), 1), 300)
        await context.signal("never")

    handle = started(quorate_cluster, flow)
    handle.cancel()
    quorate_cluster.advance(200)
    assert handle.status() == "blocked"
    quorate_cluster.advance(200)

    assert handle.status() == "cancelled"


@pytest.mark.parametrize("is_nested", [False, True])
def test_a_cancel_reaches_a_branch_that_waits_for_a_semaphore(quorate_cluster, is_nested):
    paid = SharedList()

    @task("flow")
    async def flow(context):
        gate = asyncio.Semaphore()

        async def branch(name):
            async with gate:
                paying = context.step(f"pay {name}", paid.append, name)
                await (asyncio.create_task(paying) if is_nested else paying)
                await context.signal(name)

        await asyncio.wait([asyncio.create_task(branch(name)) for name in "ab"])

    handle = started(quorate_cluster, flow)
    handle.cancel()

    assert (handle.ended(timeout=30)["status"], paid) == ("cancelled", ["a"])


def test_an_uncaught_timeout_of_asyncio_starts_anew_with_the_next_attempt(quorate_cluster):
    @task("flow")
    async def flow(context):
        work, seconds = (forever, 0.01) if context.deliveries == 1 else (int, 60)
        return await asyncio.wait_for(context.step("ask", work), seconds)

    assert started(quorate_cluster, flow).result(timeout=30) == 0


def test_uncaught_timeouts_of_asyncio_use_up_the_attempts(quorate_cluster):
    @task("flow", max_attempts=3)
    async def flow(context):
        await asyncio.wait_for(context.step("ask", forever), 0.01)

    ended = started(quorate_cluster, flow).task()

    assert (ended["status"], ended["attempts"]) == ("failed", 3)


@pytest.mark.slow
def test_a_loop_of_steps_ends_although_its_deadline_is_not_caught(quorate_cluster):
    @task("flow", max_attempts=2)
    async def flow(context):
        async with asyncio.timeout(100):
            while True:
                await context.sleep("rest", 40)

    handle = started(quorate_cluster, flow)
    quorate_cluster.advance(300)
    assert handle.status() == "failed"
    handle.retry()
    quorate_cluster.advance(50)

    assert handle.status() == "blocked"


@pytest.mark.slow
def test_a_timeout_is_kept_although_the_type_has_run_without_steps(quorate_cluster):
    @task("flow")
    async def flow(context, waits: bool = False):
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(300):
                return waits and await context.signal("never")

    started(quorate_cluster, flow)
    handle = flow.submit(True)
    quorate_cluster.advance(301)

    assert handle.status() == "completed"


@pytest.mark.slow
def test_a_timeout_that_was_saved_interrupts_a_function_of_a_later_run(quorate_cluster):
    @task("flow")
    async def flow(context):
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(3_600.5):
                await context.sleep("rest", 3_600)
                await context.step("ask", forever)

    handle = started(quorate_cluster, flow)
    quorate_cluster.advance(3_600)

    assert handle.ended(timeout=30)["status"] == "completed"


@pytest.mark.slow
def test_a_timeout_keeps_its_name_if_the_steps_are_read_late(quorate_cluster):
    answers = set()

    @task("flow", match_steps="inputs")
    async def flow(context):
        try:
            child = context.step("child", double.using(delay=200), 1)
            answers.add(await asyncio.wait_for(child, 100))
        except TimeoutError:
            answers.add("late")
        await context.all(context.step("more", int, number) for number in range(100))
        await context.signal("go")
        if context.attempt == 1:
            raise OSError("the next run has no cached steps")

    handle = started(quorate_cluster, flow, double)
    quorate_cluster.advance(300)
    handle.signal("go")
    settle(quorate_cluster)

    assert (handle.status(), answers) == ("completed", {"late"})


@pytest.mark.slow
def test_a_timeout_of_a_task_without_steps_is_not_delayed(quorate_cluster):
    @task("plain")
    async def plain(_context):
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(0.001) as timeout:
                late_turns = 0
                while True:
                    await asyncio.sleep(0)
                    late_turns += asyncio.get_running_loop().time() > timeout.when()
        return late_turns

    assert started(quorate_cluster, plain).result(timeout=30) < 10


@pytest.mark.slow
def test_the_others_wait_for_a_branch_that_does_io_before_its_step(quorate_cluster):
    orders = []

    @task("flow")
    async def flow(context):
        order, first_is_done = [], asyncio.Event()

        async def first():
            for _ in range(20):
                await asyncio.to_thread(int)
            order.append(await context.step("a", str, "a"))
            first_is_done.set()

        async def second():
            order.append(await context.step("b", first_is_done.wait))

        await asyncio.gather(first(), second())
        orders.append(order)
        await context.step("pause", double, 1)

    started(quorate_cluster, flow, double)

    assert orders == 2 * [["a", True]]


@pytest.mark.slow
def test_an_older_workflow_skips_a_step_that_was_removed_from_a_branch_once(quorate_cluster):
    @task("flow")
    async def flow(context):
        async def branch():
            if context.deliveries == 2:
                await context.step("old", int)
            for _ in range(3):
                await context.step("pause", double, 1)

        await asyncio.gather(branch())

    handle = begun_earlier(quorate_cluster, flow, double, replay=4)

    assert [name for name in statuses(handle) if ":" in name] == ["skipped:2"]
    assert "the saved step 'old'" in handle.ended(timeout=30)["warnings"][0]


async def ticks(context):
    await asyncio.gather(asyncio.sleep(600), context.signal("go"))


async def ticks_with_a_timeout(context):
    await asyncio.gather(asyncio.wait_for(forever(), 600), context.signal("go"))


async def spins(context):
    waiting = asyncio.create_task(context.step("a", int))
    while not waiting.done():  # noqa: ASYNC110 - This is the mistake under test.
        await asyncio.sleep(0)


def uses_threads(context):
    both = threading.Barrier(2)
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(lambda name: context.step(name, both.wait).result(), "ab"))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("function", "text"),
    [
        (ticks, "asyncio.sleep"),
        (ticks_with_a_timeout, "without a step"),
        (spins, "keeps running"),
        (uses_threads, "event loop"),
    ],
)
def test_what_cannot_be_ordered_is_shown_on_the_task_and_logged(
    quorate_cluster, caplog, function, text
):
    (warning,) = started(quorate_cluster, task("flow")(function)).task()["warnings"]

    assert text in warning
    assert caplog.text.count(warning) == 1


@pytest.mark.slow
@pytest.mark.parametrize("replay", [False, True])
def test_a_replay_logs_no_line_again(quorate_cluster, caplog, replay):
    @task("flow")
    async def flow(context):
        context.log.warning("start")
        try:
            await context.signal("go")
            for number in range(3):
                context.log.warning("%d", number)
                await context.sleep("rest", 10)
            await context.step("say", context.log.warning, "inside")
        finally:
            context.log.warning("end")

    handle = started(quorate_cluster, flow, replay=replay)
    handle.signal("go")
    quorate_cluster.advance(31)

    lines = [text.split()[-1] for name, _, text in caplog.record_tuples if name == "quorate.task"]
    assert lines == ["start", "0", "1", "2", "inside", "end"]


@pytest.mark.slow
def test_a_replay_does_not_set_the_progress_back(quorate_cluster):
    reported = []

    @task("flow")
    async def flow(context):
        context.on_progress = reported.append
        for number in range(4):
            context.progress(number)
            await context.step("pause", double, 1)

    started(quorate_cluster, flow, double)

    assert reported == [0, 1, 2, 3, *reported[4:]] == sorted(reported)


@pytest.mark.slow
@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
def test_a_program_gets_its_loop_back_unchanged(quorate_cluster, run):
    @task("plain")
    async def plain(_context):
        return "call_soon" in vars(asyncio.get_running_loop())

    @task("flow")
    async def flow(context):
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(context.signal("never"), 0.2)
        await context.step("last", int)

    async def program():
        worker = Worker([flow, plain], WorkerSettings(urls=quorate_cluster.url))
        running = asyncio.create_task(worker.run())
        handles = []
        for each in (flow, plain, plain):
            handles.append(await asyncio.to_thread(each.submit))
            await asyncio.to_thread(handles[-1].result, timeout=30)
        worker.stop()
        await running
        return handles

    try:
        raise OSError  # noqa: TRY301 - The program runs its worker in an `except` block.
    except OSError:
        first, _, last = run(program())

    assert (last.result(), first.steps()[-1].get("compensates")) == (False, None)
