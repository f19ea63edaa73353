"""A fixture that a `conftest.py` imports, to halve the cost of a test with `quorate_cluster`."""

import pytest

from quorate.gateway.server import listener
from quorate.worker.session import heartbeat


@pytest.fixture(autouse=True)
def cheap_workers(monkeypatch):
    """In this process, a thread sends the heartbeats, and a node ends soon after its clients.

    A module that tests the process for heartbeats overrides this fixture.
    """
    monkeypatch.setattr(heartbeat, "CAN_USE_PROCESS", False)
    monkeypatch.setattr(listener, "LINGER_POLL_SECONDS", 0.002)
