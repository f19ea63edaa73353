"""A resource that only the module of an unserved handler declares is opened at its first use."""

from __future__ import annotations

import importlib
import sys

import pytest

from quorate import TaskFailed

pytestmark = pytest.mark.slow

GPU = """
import threading
from contextvars import ContextVar
from quorate import resource, task

notes, failures, of_run = [], [], ContextVar("of_run", default=None)

@resource
{kind} model():
    notes.append(("open", of_run.get()))
    if failures:
        raise failures.pop()
    yield "weights"
    notes.append("close")

@task("embed", queue="gpu")
def embed(context):
    return context.get(model)

def predict(context):
    return context.get(model)
"""
FLOWS = """
from quorate import task
import gpu

@task("flow", max_attempts=1)
{kind} flow(context, uses: bool):
    gpu.of_run.set("run")
    return {use} if uses else gpu.embed.name
"""
HIDDEN = "context.get(vars(gpu)['model'])"
OPENED = ("open", None)


@pytest.fixture
def program(tmp_path, monkeypatch):
    def program(resource="def", handler="def", use="context.get(gpu.model)"):
        (tmp_path / "gpu.py").write_text(GPU.format(kind=resource))
        (tmp_path / "flows.py").write_text(FLOWS.format(kind=handler, use=use))
        monkeypatch.syspath_prepend(tmp_path)
        return importlib.import_module("flows"), sys.modules["gpu"]

    yield program
    for name in ("flows", "gpu"):
        sys.modules.pop(name, None)


@pytest.mark.parametrize(
    "kinds", [("def", "def"), ("def", "async def"), ("async def", "def", HIDDEN)]
)
def test_it_is_opened_once_when_it_is_used_and_again_if_that_failed(
    quorate_cluster, program, kinds
):
    flows, gpu = program(*kinds)
    gpu.failures.append(OSError("no GPU"))
    quorate_cluster.serve(flows)

    assert flows.flow.submit(uses=False).result(timeout=60) == "embed"
    assert gpu.notes == []
    with pytest.raises(TaskFailed, match=r"gpu\.model could not be opened: OSError: no GPU"):
        flows.flow.submit(uses=True).result(timeout=60)
    handles = [flows.flow.submit(uses=True) for _ in range(3)]
    assert [each.result(timeout=60) for each in handles] == ["weights"] * 3
    quorate_cluster.stop_workers()
    assert gpu.notes == [OPENED, OPENED, "close"]


@pytest.mark.parametrize("use", ["context.get(gpu.model)", "gpu.predict(context)"])
def test_an_async_one_is_opened_at_the_start_if_served_code_refers_to_it(
    quorate_cluster, program, use
):
    flows, _gpu = program("async def", "async def", use)
    quorate_cluster.serve(flows)

    assert flows.flow.submit(uses=True).result(timeout=60) == "weights"


def test_an_async_handler_cannot_wait_for_an_async_one_and_is_told_what_to_do(
    quorate_cluster, program
):
    flows, _gpu = program("async def", "async def", HIDDEN)
    quorate_cluster.serve(flows)

    with pytest.raises(TaskFailed, match=r"gpu\.model is not open yet.*import it by name"):
        flows.flow.submit(uses=True).result(timeout=60)
    # The failed run has begun to open it, but a new run may come before that has ended.
    retried = flows.flow.using(max_attempts=100, backoff={"initial": 0.01, "max": 0.1})
    assert retried.submit(uses=True).result(timeout=60) == "weights"


@pytest.mark.long
@pytest.mark.parametrize(
    ("arguments", "is_deferred"),
    [
        ("flows", True),
        ("flows gpu --queues default,urgent", True),
        ("flows gpu", False),
        ("gpu --queues other", False),  # Its tasks must be coming through that queue.
    ],
)
def test_a_worker_serves_the_handlers_of_its_modules_and_queues(
    quorate_cluster, command_line, program, arguments, is_deferred
):
    program()

    with command_line.running("worker", *arguments.split(), "--url", quorate_cluster.url) as worker:
        line = next(each for each in worker.stdout if "task types: " in each)

    assert f"resources: gpu.model{' (at first use)' * is_deferred};" in line
