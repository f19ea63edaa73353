"""The fixture `shop`, for the tests of repairs and cancels."""

import pytest

from quorate import BlockingClient
from quorate.testing import cluster
from quorate.worker.steps.running import staying
from tests.worker.steps.shop import Shop


@pytest.fixture
def shop(quorate_cluster, command_line):
    with BlockingClient(quorate_cluster.url) as client:
        yield Shop(quorate_cluster, client, command_line)


@pytest.fixture(autouse=True)
def _suspends_at_each_wait(monkeypatch):
    """Whether a run stays depends on its CPU time, and these tests count on their replays."""
    monkeypatch.setattr(staying, "COSTLY_SECONDS", 600)


@pytest.fixture(autouse=True)
def _replays_as_a_worker_does(monkeypatch):
    """These tests count the runs of a workflow. Those that want more replays ask for them."""
    monkeypatch.setattr(cluster, "REPLAYED_STEPS", 0)
