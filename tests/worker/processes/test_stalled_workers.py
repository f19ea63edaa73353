"""A worker wakes with a lease in its socket whose task was cancelled in the meantime."""

import signal
from contextlib import contextmanager

import pytest

from tests.waiting import until


@contextmanager
def blocked(host, _worker):
    host.reading("freeze")
    with host.open():
        host.pid_in("frozen")
        yield


@contextmanager
def suspended(_host, worker):
    worker.send_signal(signal.SIGSTOP)
    yield
    worker.send_signal(signal.SIGCONT)


@pytest.mark.parametrize(
    "stalled",
    [
        pytest.param(blocked, marks=pytest.mark.slow),
        pytest.param(suspended, marks=pytest.mark.faults),
    ],
)
def test_the_task_does_not_start(host, stalled):
    worker = host.start()
    host.run("pid")

    with stalled(host, worker):
        handle = host.client.submit("touch", "started")
        handle.cancel()
        until(lambda: handle.status() == "cancelled")  # The cluster has taken the lease back.

    assert host.run("pid") == worker.pid
    assert not (host.directory / "started").exists()
