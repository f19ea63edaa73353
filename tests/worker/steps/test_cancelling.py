"""A cancelled workflow gets `CancelledError` once, and can then undo its steps."""

from __future__ import annotations

import asyncio
import contextlib

import pytest

from quorate import GiveUp, task
from tests.shared_list import SharedList
from tests.waiting import until
from tests.worker.steps.flows import double
from tests.worker.steps.trail import settle, started, statuses


@contextlib.asynccontextmanager
async def undoing(context, name, calls):
    try:
        yield
    except asyncio.CancelledError:
        await context.sleep(f"pause {name}", 10 * len(name))
        await context.step(f"undo {name}", calls.append, name)
        raise


@pytest.mark.parametrize("replay", [False, True])
def test_children_compensate_before_their_parent(quorate_cluster, replay):
    calls = SharedList()

    @task("tree")
    async def tree(context, name: str = "a"):
        async with undoing(context, name, calls):
            await (context.step("c", tree, name + "a") if len(name) < 3 else context.signal("go"))

    handle = started(quorate_cluster, tree, replay=replay)
    handle.cancel()
    quorate_cluster.advance(600)  # The pauses take a minute, and real time passes between them.

    assert (handle.status(), calls) == ("cancelled", ["aaa", "aa", "a"])


@pytest.mark.slow
@pytest.mark.parametrize("force", [False, True])
def test_no_descendant_of_a_growing_tree_is_left(quorate_cluster, force):
    runs = []

    @task("tree")
    async def tree(context, depth: int):
        runs.append(depth)
        while depth:
            await context.all(context.step("c", tree, depth - 1) for _ in range(3))

    quorate_cluster.serve(tree)
    handle = tree.submit(3)
    until(lambda: len(runs) > 30)
    handle.cancel(force=force)
    settle(quorate_cluster)

    assert {each.status for each in quorate_cluster.submitted(tree)} == {"cancelled", "completed"}


@pytest.mark.slow
@pytest.mark.parametrize("joined_by", ["gather", "TaskGroup"])
def test_each_branch_and_the_handler_compensate(quorate_cluster, joined_by):
    calls = SharedList()

    async def branch(context, name):
        async with undoing(context, name, calls):
            await context.sleep(name, 1_000)

    @task("flow")
    async def flow(context):
        async with undoing(context, "r", calls):
            if joined_by == "gather":
                await asyncio.gather(branch(context, "a"), branch(context, "bbb"))
            async with asyncio.TaskGroup() as group:
                group.create_task(branch(context, "a"))
                group.create_task(branch(context, "bbb"))

    handle = started(quorate_cluster, flow)
    handle.cancel()
    quorate_cluster.advance(45)

    assert (handle.status(), sorted(calls)) == ("cancelled", ["a", "bbb", "r"])


def test_a_running_function_is_interrupted_and_does_not_run_again(quorate_cluster):
    calls = SharedList()

    async def hang():
        calls.append("hang")
        await asyncio.Event().wait()

    @task("flow")
    async def flow(context):
        async with undoing(context, "a", calls):
            await context.step("hang", hang)

    quorate_cluster.serve(flow)
    handle = flow.submit()
    until(lambda: calls)
    handle.cancel()
    quorate_cluster.advance(11)

    assert (handle.status(), calls) == ("cancelled", ["hang", "a"])


def test_the_result_of_a_function_that_has_noticed_its_stop_is_not_saved(quorate_cluster):
    calls = SharedList()

    def export(context):
        calls.append("export")
        context.cancelled.wait(60)
        return "the first rows"

    @task("flow")
    async def flow(context):
        await context.step("count", int)
        await context.step("export", export, context)

    quorate_cluster.serve(flow)
    handle = flow.submit()
    until(lambda: calls)
    handle.cancel()

    assert handle.ended(timeout=30)["status"] == "cancelled"
    assert statuses(handle).get("export#1") != "completed"


def give_up():
    raise GiveUp("the refund is declined")


@pytest.mark.parametrize(("undo", "status"), [(int, "completed"), (give_up, "failed")])
def test_the_compensation_decides_how_the_task_ends(quorate_cluster, undo, status):
    @task("flow")
    async def flow(context):
        try:
            await context.first(context.signal("go"), context.sleep("rest", 60))
        except asyncio.CancelledError:
            await context.step("undo", undo)

    handle = started(quorate_cluster, flow)
    handle.cancel()

    assert handle.ended(timeout=30)["status"] == status
    assert "undo#1" in statuses(handle)


def test_a_dependant_that_adds_no_step_is_stopped_like_any_task(quorate_cluster):
    @task("hang")
    async def hang(context):
        context.progress(await context.all(context.dependencies))
        await asyncio.Event().wait()

    quorate_cluster.serve(hang, double)
    handle = hang.using(depends_on=[double.submit(1)]).submit()
    until(lambda: handle.task()["progress"])
    handle.cancel()

    assert handle.ended(timeout=30)["status"] == "cancelled"
