"""A worker does not open what only its handlers' processes need."""

import os

import pytest

from quorate import Client, Worker, WorkerSettings
from quorate.base.errors import ResourceFailed
from quorate.base.system.process_status import status_of
from quorate.worker.resources import Resource
from tests.worker.model_handlers import download, model, monitor, predict
from tests.worker.surrounded_handlers import note
from tests.worker.test_executor import double
from tests.worker.test_resources import notes  # noqa: F401 - A fixture.
from tests.worker.working import working

# ruff: noqa: F811 - The tests name that fixture.

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _weights(monkeypatch):
    monkeypatch.setenv("MODEL_WEIGHTS", "missing")


async def test_only_the_process_opens_the_model_after_the_other_resources(quorate_cluster, notes):
    url, outbox = quorate_cluster.url, Resource(lambda: (yield note("outbox")), is_outbox=True)

    async with Client(url) as client, working(url, predict, resources=[download, model, outbox]):
        weights, pid = await (await client.submit(predict)).result(timeout=60)

    assert (weights, notes()) == ("downloaded", ["outbox", str(pid), "closed"])


async def test_a_model_that_cannot_be_opened_stops_the_start(quorate_cluster, notes, monkeypatch):
    monkeypatch.delenv("MODEL_WEIGHTS")
    worker = Worker([predict], WorkerSettings(urls=quorate_cluster.url), resources=[model])

    with pytest.raises(ResourceFailed, match=r"\.model could not be opened: KeyError"):
        await worker.run()

    assert status_of(int(notes()[0])) is None


@pytest.mark.parametrize(
    ("handlers", "options"),
    [
        ([predict, double], {"resources": [model]}),
        ([predict], {"resources": [model, monitor]}),
        ([predict], {"resources": [model], "uses_processes": False}),
    ],
    ids=["another handler", "a later resource", "no processes"],
)
async def test_the_worker_opens_the_model_if_code_in_it_may_rely_on_that(
    quorate_cluster, notes, handlers, options
):
    async with working(quorate_cluster.url, *handlers, **options) as worker:
        await worker.joined()

    assert notes() == [str(os.getpid()), "closed"]
