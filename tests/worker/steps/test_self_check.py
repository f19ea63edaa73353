"""A worker on a Python whose internals differ refuses workflows, and runs other tasks."""

import asyncio
import dis

import pytest
import uvloop

from quorate import Context, task
from quorate.worker.steps.interpreter import blocks, self_check
from tests.shared_list import SharedList

effects = SharedList()


@task
async def ordinary() -> int:
    async with asyncio.timeout(60):
        return await asyncio.create_task(asyncio.sleep(0, 7))


@task
async def on_loop(context: Context) -> None:
    try:
        await context.step("charge", effects.append, "charge")
    except BaseException:  # noqa: BLE001 - Not even this may hide the refusal.
        await context.step("refund", effects.append, "refund")


@task
def on_thread(context: Context) -> None:
    context.step("charge", effects.append, "charge").result()


@task(process=True)
def in_process(context: Context) -> None:
    context.step("charge", int).result()


class WithoutTable(dis.Bytecode):
    def __init__(self, code):
        super().__init__(code)
        del self.exception_entries


class WithEmptyTable(dis.Bytecode):
    def __init__(self, code):
        super().__init__(code)
        self.exception_entries = []


DIFFERENCES = [
    ("bytecode", dis, "Bytecode", WithoutTable),
    ("bytecode", dis, "Bytecode", WithEmptyTable),
    ("event loop", asyncio.futures._set_result_unless_cancelled, "__name__", "_wake"),
    ("event loop", asyncio.Timeout._on_timeout, "__module__", "asyncio.deadlines"),
    ("event loop", asyncio.tasks._release_waiter, "__module__", "asyncio.waiting"),
]


def plant(monkeypatch, difference):
    monkeypatch.setattr(blocks, "_cache", {})
    monkeypatch.setattr(*difference[1:])


@pytest.mark.parametrize("new_loop", [asyncio.SelectorEventLoop, uvloop.new_event_loop])
@pytest.mark.parametrize("factory", [None, getattr(asyncio, "eager_task_factory", None)])
def test_this_python_passes(new_loop, factory):
    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.get_loop().set_task_factory(factory)

        assert runner.run(self_check.refusal()) is None


@pytest.mark.parametrize("difference", DIFFERENCES)
async def test_a_difference_is_found(monkeypatch, difference):
    plant(monkeypatch, difference)

    assert f"because the {difference[0]} of CPython 3." in await self_check.refusal()


@pytest.mark.long
@pytest.mark.parametrize(
    "flow", [on_loop, on_thread, pytest.param(in_process, marks=pytest.mark.long)]
)
@pytest.mark.parametrize("difference", DIFFERENCES[0:3:2])
def test_a_workflow_is_left_to_another_worker(quorate_cluster, monkeypatch, difference, flow):
    effects.clear()
    with monkeypatch.context() as planted:
        plant(planted, difference)
        quorate_cluster.serve(flow, ordinary, slots=1)
        handle = flow.submit()
        result = ordinary.submit().result(timeout=30)
        quorate_cluster.stop_workers()

    assert "this worker cannot run workflows" in handle.task()["error"]
    assert (result, effects, handle.steps()) == (7, [], [])
    quorate_cluster.serve(flow)
    quorate_cluster.run_until_idle()
    assert handle.task()["status"] == "completed"
