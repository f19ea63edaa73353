"""Modules have moved since 0.6.0, but the stored names of our exceptions are the same."""

import sys

import pytest
from celery import Celery

from quorate import Client, GiveUp
from tests.upgrade import own_exceptions
from tests.upgrade.conftest import with_releases
from tests.upgrade.released import LAST, program
from tests.waiting import wait_until

STORED = [
    "quorate.node.worker.context.GiveUp",
    "quorate.node.worker.steps.errors.SignalTimeout",
    "quorate.gateway.client.errors.TaskFailed",
]


@with_releases("0.6.0", LAST)
@pytest.mark.parametrize(("first", "second"), [("old", "new"), ("new", "old")])
async def test_a_workflow_with_failed_steps_goes_on_with_the_other_worker(
    start_cluster, released_root, first, second
):
    cluster = await start_cluster(nodes=1, workers=0, modules=(own_exceptions.__name__,))
    cluster.programs["old"] = program(released_root)
    await cluster.start_worker(first)
    async with Client(cluster.urls) as client:
        handle = await client.submit("own_exceptions")

        async def is_halfway():
            return "where#1" in [each["name"] for each in await handle.steps()]

        await wait_until(is_halfway, what="the steps before the signal")
        await cluster.stop_workers()
        await cluster.start_worker(second)
        await handle.signal("go")

        halves = await handle.result(timeout=60)

    for worker, (*names, source) in zip((first, second), halves, strict=True):
        assert names == STORED
        assert source.startswith(str(released_root)) == (worker == "old")


def test_celery_stores_and_reads_our_exceptions_under_their_released_names(monkeypatch):
    backend = Celery(backend="quorate://127.0.0.1:1", set_as_current=False).backend
    monkeypatch.delitem(sys.modules, "quorate.node.worker.context", raising=False)

    stored = backend.prepare_exception(GiveUp("no such card"))

    assert f"{stored['exc_module']}.{stored['exc_type']}" == STORED[0]
    assert type(backend.exception_to_python(stored)) is GiveUp
