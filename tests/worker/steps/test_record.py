"""A replay reaches each saved step in its order, or stops before any further effect."""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from quorate import BlockingClient, Context, GiveUp, StepFailed, task
from quorate.testing import assert_replays, cluster
from quorate.worker.steps.running import patience
from tests.shared_list import SharedList
from tests.worker.steps.flows import double
from tests.worker.steps.test_changed_code import deployed
from tests.worker.steps.trail import begun_by_0_9_0, settle, started

done = SharedList()


@pytest.fixture(autouse=True)
def _nothing_done():
    done.clear()


def do(context, name):
    return context.step(name, done.append, name)


def stop_of(handle):
    """The step at which the workflow has stopped, or else its status."""
    task_ = handle.task()
    is_stop = task_["status"] == "failed" and "steps_changed: step '" in task_["error"]
    return task_["error"].split("step '")[1].partition("'")[0] if is_stop else task_["status"]


@pytest.mark.slow
@pytest.mark.parametrize("is_async", [True, False])
def test_a_replay_does_not_take_the_other_branch(quorate_cluster, is_async):
    async def on_loop(context):
        await do(context, "refund" if done else "ship")
        await context.step("pause", double, 1)

    def on_thread(context):
        do(context, "refund" if done else "ship").result()
        context.step("pause", double, 1).result()

    handle = started(quorate_cluster, task("flow")(on_loop if is_async else on_thread), double)

    assert (stop_of(handle), done) == ("ship#1", ["ship"])
    assert "but to 'refund#1'" in handle.task()["error"]


@pytest.mark.slow
@pytest.mark.parametrize("is_async", [True, False])
@pytest.mark.parametrize("end", [Context.restart, bool], ids=["restart", "return"])
def test_a_replay_does_not_end_before_its_saved_steps(quorate_cluster, end, is_async):
    def steps(context):
        return context.all(do(context, "charge"), context.signal("go"))

    async def on_loop(context):
        return end(context) if done else await steps(context)

    def on_thread(context):
        return end(context) if done else steps(context).result()

    handle = started(quorate_cluster, task("flow")(on_loop if is_async else on_thread))
    handle.signal("go")
    settle(quorate_cluster)

    assert (stop_of(handle), done) == ("charge#1", ["charge"])


def program(text, **options):
    """A word with a sign stands behind a patch, which has added or removed it."""

    @task("flow", **options)
    async def flow(context):
        for word in text.split():
            name = word.lstrip("+-")
            if name != word and await context.patched("change") != word.startswith("+"):
                continue
            if name in ("ok", "go"):
                await context.signal(name)
            elif name == "nap":
                await context.sleep(name, 0)
            else:
                await context.step(name, lambda: done.append(name))  # noqa: B023

    return flow


def after_change(quorate_cluster, old, new, *, replay=None, **options):
    """Run the *old* code as far as it gets with one `ok`, and then the *new* code with a `go`."""
    handle = begun_by_0_9_0(program(old), replay) if replay else program(old).submit()
    handle.signal("ok")
    quorate_cluster.serve(program(old))
    settle(quorate_cluster)
    deployed(quorate_cluster, program(new, **options))
    handle.signal("go")
    settle(quorate_cluster)
    return handle


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new", "stop", "effects"),
    [
        ("charge go", "collect go", "charge#1", "charge"),
        ("pay go", "pack pay go", "pay#1", "pay"),
        ("pack pay go", "pay pack go", "pack#1", "pack pay"),
        ("mail go pay", "go pay", "mail#1", "mail"),
        ("mail go mail", "go mail", "mail#1", "mail"),
        ("mail mail go", "mail go", "mail#2", "mail mail"),
        ("nap go nap pay", "go nap pay", "nap#1", ""),
        ("ok pack go ok pay", "pack go ok pay", "signal:ok#1", "pack"),
        ("ok go", "pack ok go", "signal:ok#1", ""),
    ],
)
def test_changed_steps_stop_a_replay(quorate_cluster, old, new, stop, effects):
    handle = after_change(quorate_cluster, old, new)

    assert (stop_of(handle), done) == (stop, effects.split())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new", "renamed", "effects"),
    [
        ("pay go", "+pack pay go", None, "pay"),
        ("mail go mail", "-mail go mail", None, "mail mail"),
        ("mail nap go pay", "go pay", {"mail": None, "nap": None}, "mail pay"),
        ("ok go pay", "go pay", {"ok": None}, "pay"),
        ("pay go mail", "pay go pack", None, "pay pack"),
        ("pack ok go", "pack ok go", None, "pack"),
        ("pack go ok", "pack go", None, "pack"),
    ],
)
def test_a_patch_or_a_listed_name_lets_it_go_on(quorate_cluster, old, new, renamed, effects):
    handle = after_change(quorate_cluster, old, new, renamed_steps=renamed)

    assert (stop_of(handle), done) == ("completed", effects.split())


def test_the_error_names_the_entry_that_lets_a_renamed_step_go_on(quorate_cluster):
    def version(name, **options):
        @task("flow", **options)
        async def flow(context):
            await context.step(name, lambda: done.append("charged"))
            await context.signal("go")

        return flow

    handle = started(quorate_cluster, version("charge"))
    deployed(quorate_cluster, version("collect"))
    handle.signal("go")
    settle(quorate_cluster)
    assert "renamed_steps={'charge': 'collect'}" in handle.task()["error"]

    deployed(quorate_cluster, version("collect", renamed_steps={"charge": "collect"}))
    handle.resume()

    assert (handle.result(timeout=30), done) == (None, ["charged"])


def test_the_name_of_a_removed_step_cannot_be_used_again(quorate_cluster):
    handle = started(quorate_cluster, program("mail", renamed_steps={"mail": None}))

    assert ("says that it is gone" in handle.task()["error"], done) == (True, [])


@pytest.mark.slow
@pytest.mark.parametrize("replay", [3, 4])
def test_an_older_workflow_passes_a_removed_step_by(quorate_cluster, replay):
    handle = after_change(quorate_cluster, "mail go pay", "go pay", replay=replay)

    assert (stop_of(handle), done) == ("completed", ["mail", "pay"])


@pytest.mark.slow
@pytest.mark.parametrize(("new", "stop"), [("b a go c", "completed"), ("b go c", "a#")])
def test_steps_that_match_by_inputs_are_checked_at_the_end(quorate_cluster, new, stop):
    handle = started(quorate_cluster, program("a b go", match_steps="inputs"))
    deployed(quorate_cluster, program(new, match_steps="inputs"))

    handle.signal("go")
    settle(quorate_cluster)

    assert (stop_of(handle).startswith(stop), done) == (True, ["a", "b", "c"])


def charge_once_lost():
    done.append("charge")
    if done.count("charge") == 1:
        raise GiveUp("the answer is lost")


def test_a_step_that_has_failed_cannot_be_renamed_before_a_resume(quorate_cluster):
    @task("flow")
    async def flow(context):
        await context.step("collect" if done else "charge", charge_once_lost)

    handle = started(quorate_cluster, flow)
    handle.resume()
    settle(quorate_cluster)

    assert (stop_of(handle), done) == ("charge#1", ["charge"])


async def alerts(context):
    try:
        await context.step("charge", charge_once_lost)
    except StepFailed:
        with context.compensating(False):
            await do(context, "report")
            await context.signal("ok")
            await context.sleep("calm down", 0)
        raise


async def reports(context):
    (error,) = await asyncio.gather(
        context.step("charge", charge_once_lost), return_exceptions=True
    )
    if error:
        await do(context, "report")
        raise GiveUp("not charged")


async def raises_itself(context):
    try:
        if not done:
            done.append("charge")
            raise GiveUp("a bug")  # noqa: TRY301 - The handler's own error is the subject.
    except GiveUp:
        with context.compensating(False):
            await do(context, "report")
        raise
    await context.step("charge", charge_once_lost)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("part", "from_step"), [(alerts, None), (reports, "charge"), (raises_itself, None)]
)
def test_a_run_need_not_reach_the_reaction_to_a_dropped_failure(quorate_cluster, part, from_step):
    @task("flow")
    async def flow(context):
        await part(context)
        try:  # A later failure must not make that reaction due again.
            await context.step("ask", int, "nobody").using(max_attempts=1)
        except StepFailed:
            await do(context, "ship")

    handle = flow.submit()
    handle.signal("ok")
    quorate_cluster.serve(flow, replay=part is not raises_itself)
    settle(quorate_cluster)

    handle.resume(from_step=from_step)
    settle(quorate_cluster)

    assert (stop_of(handle), done) == ("completed", ["charge", "report", "charge", "ship"])


def test_a_run_must_reach_the_fallback_for_a_failure_that_stays(quorate_cluster):
    @task("flow")
    async def flow(context):
        try:
            await context.step("card", charge_once_lost)
        except StepFailed:
            with context.compensating(False):
                await do(context, "renamed" if "invoice" in done else "invoice")

    handle = started(quorate_cluster, flow, replay=True)

    assert (stop_of(handle), done) == ("invoice#1", ["charge", "invoice"])


def test_going_back_need_not_reach_a_later_child_that_a_person_has_cancelled(quorate_cluster):
    @task("flow")
    async def flow(context):
        await do(context, "reserve")
        await context.step("ship", double.using(delay=3_600), 1)

    handle = started(quorate_cluster, flow, double)
    BlockingClient().handle(handle.steps()[-1]["task_id"]).cancel()
    settle(quorate_cluster)

    handle.resume(from_step="reserve", keep_keys=False)
    settle(quorate_cluster)

    assert ("steps_changed" in (handle.task()["error"] or ""), done) == (False, ["reserve"] * 2)


@pytest.mark.slow
def test_a_cancel_does_not_compensate_for_a_part_of_the_saved_steps(quorate_cluster):
    @task("flow")
    async def flow(context):
        try:
            await do(context, "hold" if done else "reserve")
            await context.signal("go")
        except asyncio.CancelledError:
            await do(context, "release")
            raise

    handle = started(quorate_cluster, flow)
    handle.cancel()
    settle(quorate_cluster)

    assert (stop_of(handle), done) == ("reserve#1", ["reserve"])


@pytest.mark.slow
def test_a_thread_gets_time_to_come_to_its_saved_step(quorate_cluster):
    has_waited = threading.Event()

    @task("flow")
    def flow(context):
        def first():
            if done:  # In the replay, it comes only once the other thread is held back.
                has_waited.wait(30)
            do(context, "first").result()

        def second():
            step = do(context, "second")
            has_waited.set()
            step.result()

        has_waited.clear()
        with ThreadPoolExecutor(2) as pool:
            one = pool.submit(first)
            if not done:
                one.result()
            for each in (one, pool.submit(second)):
                each.result()
        context.step("pause", double, 1).result()

    assert (stop_of(started(quorate_cluster, flow, double)), done) == (
        "completed",
        ["first", "second"],
    )


@pytest.mark.slow
def test_a_branch_that_does_not_come_in_time_stops_the_run(quorate_cluster, monkeypatch):
    monkeypatch.setattr(patience, "MISSING_SECONDS", 0.01)

    @task("flow")
    async def flow(context):
        async def slow():
            if done:
                await asyncio.Event().wait()
            await do(context, "slow")

        await asyncio.gather(slow(), context.signal("go"))
        await do(context, "after")

    assert (stop_of(started(quorate_cluster, flow, double, replay=True)), done) == (
        "slow#1",
        ["slow"],
    )


@pytest.mark.slow
def test_an_export_replays_if_its_signal_came_before_the_first_step(
    quorate_cluster, command_line, tmp_path
):
    flow = program("pack ok pay")
    handle = flow.submit()
    handle.signal("ok")
    quorate_cluster.serve(flow)
    settle(quorate_cluster)
    file = tmp_path / "flow.json"
    command_line.run("task", handle.id, "--export", str(file), "--url", quorate_cluster.url)

    assert (handle.status(), assert_replays(file, flow)) == ("completed", None)


@pytest.mark.slow
@pytest.mark.parametrize(("replay", "runs"), [(None, 51), (True, 61), (False, 1)])
def test_a_test_replays_after_the_first_fifty_steps(quorate_cluster, monkeypatch, replay, runs):
    monkeypatch.undo()
    assert cluster.REPLAYED_STEPS == 50

    @task("flow")
    async def flow(context):
        for _ in range(60):
            await context.step("count", int)
        return context.deliveries

    assert started(quorate_cluster, flow, replay=replay).result(timeout=30) == runs
