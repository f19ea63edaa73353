"""A branch that starts eagerly is refused before its step runs. Other eager tasks work."""

import asyncio
import sys

import pytest

from quorate import task
from tests.worker.steps.trail import begun_earlier, started, statuses

pytestmark = pytest.mark.skipif(sys.version_info < (3, 12), reason="eager tasks are newer")


def eagerly(work):
    return asyncio.eager_task_factory(asyncio.get_running_loop(), work)


def flow_with(branch):
    @task("flow")
    async def flow(context):
        async with asyncio.timeout(60):
            await eagerly(branch(context))

    return flow


async def at_once(context):
    await context.step("charge", int)


async def later(context):
    await asyncio.sleep(0)
    await context.step("charge", int)


@pytest.mark.parametrize("branch", [at_once, later])
def test_an_eager_branch_is_refused(quorate_cluster, branch):
    handle = started(quorate_cluster, flow_with(branch))

    assert (handle.status(), statuses(handle)) == ("failed", {})
    assert "create it without eager_start" in handle.task()["error"]


def test_version_5_goes_on_with_it(quorate_cluster):
    assert begun_earlier(quorate_cluster, flow_with(at_once), replay=5).status() == "completed"


def test_an_eager_task_without_steps_is_allowed(quorate_cluster):
    assert started(quorate_cluster, flow_with(lambda _: asyncio.sleep(0))).status() == "completed"


@pytest.mark.parametrize(("has_branch", "status"), [(False, "completed"), (True, "failed")])
def test_on_an_eager_loop_only_branches_are_refused(quorate_cluster, has_branch, status):
    @task("setup")
    async def setup():
        asyncio.get_running_loop().set_task_factory(asyncio.eager_task_factory)

    async def remind() -> None:
        pass

    @task("flow")
    async def flow(context):
        try:
            async with asyncio.timeout(60):
                await context.signal("paid")
        except TimeoutError:
            await context.step("remind", remind)
        if has_branch:
            await asyncio.gather(at_once(context))

    started(quorate_cluster, setup, flow)
    handle = flow.submit()
    quorate_cluster.advance(61)

    assert handle.ended(timeout=30)["status"] == status
    assert statuses(handle)["remind#1"] == "completed"
    assert "charge#1" not in statuses(handle)
