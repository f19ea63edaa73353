"""However a step fails for good, the handler compensates, and no retry goes on past that."""

from __future__ import annotations

import asyncio
import contextlib
import threading

import pytest

from quorate import BlockingClient, GiveUp, StepFailed, middleware, task
from tests.shared_list import SharedList
from tests.waiting import until
from tests.worker.steps import flows
from tests.worker.steps.flows import double
from tests.worker.steps.trail import noted, settle, started, statuses


def refuse():
    raise GiveUp("declined")


def offline():
    raise OSError("offline")


async def forever():
    await asyncio.Event().wait()


def order(calls, is_broken, undo, **options):
    """A workflow whose own code raises between two steps."""

    @task("flow", **options)
    async def flow(context):
        await context.step("reserve", calls.append, "reserve")
        try:
            if is_broken(context):
                raise KeyError("address")  # noqa: TRY301 - It stands for a bug.
        except Exception:
            await undo(context, calls)
            raise
        await context.step("ship", calls.append, "ship")

    return flow


async def releases(context, calls):
    await context.step("release", calls.append, "release")


async def releases_in_a_branch(context, calls):
    await asyncio.gather(releases(context, calls))


async def releases_after_an_error(context, calls):
    with contextlib.suppress(OSError):
        await asyncio.to_thread(offline)
    await releases(context, calls)


async def releases_and_fails(context, calls):
    await context.step("release", lambda: calls.append("release") or refuse())


async def releases_under_a_later_name(context, calls):
    await context.step("ship", calls.append, "release")


@pytest.mark.parametrize(
    "undo", [releases, releases_in_a_branch, releases_and_fails, releases_under_a_later_name]
)
def test_mended_code_does_not_go_on_past_a_compensation(quorate_cluster, undo):
    calls, bugs = SharedList(), ["bug"]
    handle = started(quorate_cluster, order(calls, lambda _: bugs, undo, max_attempts=1))

    bugs.clear()
    handle.retry()
    ended = handle.ended(timeout=30)
    assert (ended["status"], calls) == ("failed", ["reserve", "release"])
    assert "quorate resume" in ended["error"]
    handle.resume(from_step="reserve", keep_keys=False)

    assert (handle.ended(timeout=30)["status"], calls[2:]) == ("completed", ["reserve", "ship"])


async def releases_and_is_cut_off(context, calls):
    def release():
        calls.append("release")
        BlockingClient().call(
            "release", {"id": context.task_id, "lease_token": context.lease_token}
        )

    await context.step("release", release)


@pytest.mark.parametrize("undo", [releases, releases_after_an_error, releases_and_is_cut_off])
def test_the_next_run_does_not_go_on_past_a_compensation(quorate_cluster, undo):
    calls = SharedList()

    handle = started(quorate_cluster, order(calls, lambda context: context.deliveries == 1, undo))

    assert (handle.status(), calls) == ("failed", ["reserve", "release"])


@pytest.mark.parametrize(("is_child", "how"), [(True, "completed"), (False, "not completed")])
def test_the_stop_says_how_far_the_compensation_has_come(quorate_cluster, is_child, how):
    async def undo(context, _calls):
        work = (double.using(delay=20), 1) if is_child else (offline,)
        await asyncio.gather(context.step("refund", *work), context.sleep("short", 1))

    flow = order([], lambda context: context.deliveries == 1, undo)
    handle = started(quorate_cluster, flow, double)
    quorate_cluster.advance(21)

    assert f"its last step, 'refund#1', has {how}." in handle.task()["error"]


def test_a_step_that_was_prepared_earlier_is_a_compensation_too(quorate_cluster):
    @task("flow")
    async def flow(context):
        undo = [context.step("release", int)]
        try:
            divmod(1, context.deliveries - 1)
        except ZeroDivisionError:
            await context.all(undo)
            raise
        await context.step("ship", int)

    handle = started(quorate_cluster, flow)

    assert (handle.status(), list(statuses(handle))) == ("failed", ["release#1"])


def test_a_compensation_without_await_gives_a_warning(quorate_cluster):
    async def forgets(context, calls):
        context.step("release", calls.append, "release")

    handle = started(quorate_cluster, order([], lambda _context: True, forgets))

    assert "'release#1' never started" in handle.task()["warnings"][0]


def test_an_alert_can_be_marked_as_no_compensation(quorate_cluster):
    async def alerts(context, calls):
        with context.compensating(False):
            await context.step("alert", calls.append, "alert")

    calls = SharedList()

    handle = started(quorate_cluster, order(calls, lambda context: context.deliveries == 1, alerts))

    assert (handle.status(), calls) == ("completed", ["reserve", "alert", "ship"])


@pytest.mark.parametrize("remedy", [None, "names", "inputs"])
def test_a_retry_warns_if_an_alert_has_the_outcome_of_another_item(quorate_cluster, remedy):
    alerts = []

    def work(item):
        if item == ("b" if alerts else "a"):
            refuse()

    def alert(item):
        alerts.append(item)

    @task("flow", match_steps="inputs" if remedy == "inputs" else None)
    async def flow(context):
        for item in "ab":
            try:
                await context.step("work", work, item)
            except StepFailed:
                with context.compensating(False):
                    await context.step(item if remedy == "names" else "alert", alert, item)
                raise

    handle = started(quorate_cluster, flow)
    handle.retry()

    warnings = handle.ended(timeout=30)["warnings"]
    warned = [True for each in warnings if "does not run again" in each]
    assert (alerts, warned) == ((["a", "b"], []) if remedy else (["a"], [True]))


@pytest.mark.slow
@pytest.mark.parametrize("second", "ab")
@pytest.mark.parametrize("by", ["branch", "cancel"])
def test_a_retry_warns_if_an_alert_gets_the_key_of_another_item(quorate_cluster, by, second):
    keys = []

    def work(item):
        if item == (second if keys else "a"):
            refuse()

    def note(key):  # The variables that a function uses itself are among its inputs.
        keys.append(key)
        return len(keys)

    async def alert(context, _item):
        if note(context.step_key) == 1:
            await asyncio.Event().wait()

    @task("flow", max_attempts=1)
    async def flow(context):
        for item in "ab":
            try:
                await context.step("work", work, item)
            except StepFailed:
                with context.compensating(False):
                    alerting = asyncio.create_task(context.step("alert", alert, context, item))
                    if by == "branch" and not keys:
                        await context.signal("too late")
                        alerting.cancel()
                    await asyncio.wait([alerting])
                raise

    quorate_cluster.serve(flow)
    handle = flow.submit()
    until(lambda: keys)
    handle.signal("too late") if by == "branch" else handle.cancel()
    handle.ended(timeout=30)
    handle.retry(from_step="work" if by == "cancel" else None)

    warned = ["t#1' has the step_key" in each for each in handle.ended(timeout=30)["warnings"]]
    assert (keys[0], any(warned)) == (keys[1], second == "b")


def test_a_plain_handler_can_mark_a_compensation(quorate_cluster):
    @task("flow")
    def flow(context):
        if context.deliveries == 1:
            with context.compensating():
                context.step("release", int).result()
            raise KeyError
        context.step("ship", int).result()

    handle = started(quorate_cluster, flow)

    assert (handle.status(), list(statuses(handle))) == ("failed", ["release#1"])


def test_a_patch_can_add_a_step_before_a_fallback(quorate_cluster):
    @task("flow")
    async def flow(context):
        if context.deliveries > 1 and await context.patched("new"):
            await context.step("new", int)
        try:
            await context.step("card", refuse)
        except StepFailed:
            await context.step("invoice", int)
        return await context.step("pause", double, 1)

    assert started(quorate_cluster, flow, double).result(timeout=30) == 2


@pytest.mark.parametrize("how", ["function", "child", "race", "backoff"])
def test_a_cancel_lets_a_compensation_finish(quorate_cluster, how):
    calls, go = SharedList(), threading.Event()

    async def refund(context):
        calls.append("begun")
        await asyncio.to_thread(go.wait, 30)
        if how == "backoff" and context.attempt == 1:
            raise OSError
        calls.append(context.is_cancelled or "refunded")

    child = task("refund")(refund)

    @task("flow")
    async def flow(context):
        try:
            await context.step("ship", refuse)
        except StepFailed:
            step = context.step("refund", *([child] if how == "child" else [refund, context]))
            await (context.first(step, context.sleep("limit", 600)) if how == "race" else step)
            await context.step("release", calls.append, "released")
            await context.sleep("rest", 600)

    quorate_cluster.serve(flow, child)
    handle = flow.submit()
    until(lambda: calls)
    handle.cancel()
    double.submit(1)  # By its answer, the worker has been told.
    go.set()
    settle(quorate_cluster)

    assert (handle.status(), calls[-2:]) == ("cancelled", ["refunded", "released"])
    assert "compensation that waited for 'rest'" in handle.task()["warnings"][-1]


@pytest.mark.slow
@pytest.mark.parametrize("joined_by", ["gather", "TaskGroup", "timeout"])
def test_neither_another_branch_nor_an_outer_timeout_cuts_a_compensation(
    quorate_cluster, joined_by
):
    calls = SharedList()

    async def compensates(context):
        try:
            await context.step("ship", refuse)
        except StepFailed:
            await context.step("refund", double.using(delay=20), 1)
            await context.step("release", calls.append, "release")
        await context.step("more", calls.append, "more")

    async def fails(context):
        await context.sleep("delay", 10)
        await context.step("check", refuse)

    @task("flow", max_attempts=1)
    async def flow(context):
        if joined_by == "timeout":
            await asyncio.wait_for(compensates(context), 10)
        if joined_by == "gather":
            await asyncio.gather(compensates(context), fails(context))
        async with asyncio.TaskGroup() as group:
            group.create_task(compensates(context))
            group.create_task(fails(context))

    handle = started(quorate_cluster, flow, double)
    quorate_cluster.advance(21)

    assert (handle.status(), calls) == ("failed", ["release"])


@pytest.mark.slow
@pytest.mark.parametrize("cause", ["context.restart", "the cancellation of its branch"])
def test_a_compensation_that_is_cut_gives_a_warning(quorate_cluster, cause):
    async def compensates(context):
        with context.compensating():
            await context.sleep("rest", 600)

    @task("flow")
    async def flow(context):
        if not context.last_checkpoint:
            branch = asyncio.create_task(compensates(context))
            await context.step("other", int)
            context.restart(True) if "restart" in cause else branch.cancel()

    warnings = started(quorate_cluster, flow).task()["warnings"]

    assert warnings == [f"{cause} has ended a compensation that waited for 'rest'"]


@pytest.mark.slow
@pytest.mark.parametrize("is_marked", [False, True])
def test_a_cancelled_fallback_gets_one_warning_with_its_remedy(quorate_cluster, is_marked):
    @task("flow")
    async def flow(context):
        try:
            await context.signal("paid", timeout=0)
        except TimeoutError:
            with context.compensating(not is_marked):
                await context.signal("paid", timeout=600)

    handle = started(quorate_cluster, flow)

    handle.cancel()

    warnings = handle.ended(timeout=30)["warnings"]
    assert ["compensating(False)" in each for each in warnings] == ([] if is_marked else [True])


def saga(calls, work, *, is_first=False, **options):
    @task("flow", **options)
    async def flow(context):
        if not is_first:
            await context.step("reserve", int)
        try:
            await work(context)
        except (StepFailed, asyncio.CancelledError) as error:
            await context.step("release", calls.append, getattr(error, "error", "cancelled"))
            raise

    return flow


@pytest.mark.slow
def test_middleware_that_gives_up_fails_the_step(quorate_cluster):
    @middleware
    def classify(_context):
        try:
            yield
        except OSError as error:
            raise GiveUp("hopeless") from error

    calls = SharedList()
    flow = saga(calls, lambda context: context.step("charge", offline))

    handle = started(quorate_cluster, flow, middleware=[classify])

    assert (handle.status(), calls) == ("failed", ["hopeless"])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("is_first", "attempts"),
    [(True, 1), (False, 1), pytest.param(False, 2, marks=pytest.mark.long)],
)
def test_the_last_timeout_fails_the_step(quorate_cluster, is_first, attempts):
    calls = SharedList()

    def work(context):
        return context.step("charge", lambda: calls.append(context.attempt) or forever())

    flow = saga(calls, work, is_first=is_first, timeout=1.5, max_attempts=attempts)
    handle = started(quorate_cluster, flow)

    assert (handle.status(), calls) == ("failed", [*range(1, attempts + 1), "timeout"])


@pytest.mark.slow
def test_a_child_that_the_cluster_rejects_fails_only_its_step(quorate_cluster):
    def work(context):
        children = [double, double, double.using(priority="urgent"), double]
        return context.all(context.step("child", each, 1) for each in children)

    calls = SharedList()
    handle = started(quorate_cluster, saga(calls, work), double)

    assert [name for name, each in statuses(handle).items() if each != "completed"] == ["child#3"]
    assert "priority" in calls[0]


@pytest.mark.slow
@pytest.mark.parametrize(("how", "error"), [("cancel", "cancelled"), ("ttl", "OSError: offline")])
def test_the_backoff_of_the_first_step_does_not_skip_the_compensation(quorate_cluster, how, error):
    calls = SharedList()
    options = {"is_first": True, "ttl": 60, "backoff": {"initial": 100}, "max_attempts": 2}
    flow = saga(calls, lambda context: context.step("charge", offline), **options)
    quorate_cluster.serve(flow)
    handle = flow.submit()
    quorate_cluster.advance(1)

    if how == "cancel":
        handle.cancel()
    quorate_cluster.advance(200)

    assert calls == [error]


@pytest.mark.slow
def test_a_first_step_that_was_cut_off_is_compensated_after_a_cancel(quorate_cluster):
    def charge(context):
        BlockingClient().pause_queue("default")
        BlockingClient().call(
            "release", {"id": context.task_id, "lease_token": context.lease_token}
        )

    calls = SharedList()
    flow = saga(calls, lambda context: context.step("charge", charge, context), is_first=True)
    handle = started(quorate_cluster, flow)

    handle.cancel()
    BlockingClient().resume_queue("default")

    assert (handle.ended(timeout=30)["status"], calls) == ("cancelled", ["cancelled"])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("how", "charges"),
    [
        ("dies", 2),
        pytest.param("is slow", 2, marks=pytest.mark.long),
        pytest.param("hangs", 1, marks=pytest.mark.long),
    ],
)
def test_a_step_in_a_process_is_compensated_after_that_has_ended(
    quorate_cluster, tmp_path, how, charges
):
    trail = str(tmp_path / "trail")
    quorate_cluster.serve(flows.troubled)
    handle = flows.troubled.submit(trail, how)

    if how == "hangs":
        until(lambda: noted(trail))
        handle.cancel()
    settle(quorate_cluster)

    assert noted(trail) == [*["charge"] * charges, "release"]
    assert handle.status() == ("cancelled" if how == "hangs" else "failed")
