"""Redis as the control: an application must see on Quorate what it sees there."""

import shutil
import socket
import subprocess
from contextlib import contextmanager

import pytest

from tests.celery.conftest import Site, kill
from tests.ports import next_base
from tests.waiting import until


@contextmanager
def redis_in(tmp_path):
    """An empty Redis."""
    if shutil.which("redis-server") is None:
        pytest.skip("needs redis-server")
    port = next_base()
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    server = subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.DEVNULL, process_group=0)

    def is_listening():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    try:
        until(is_listening)
        yield f"redis://127.0.0.1:{port}/0"
    finally:
        kill(server)


@pytest.fixture
def redis_url(tmp_path):
    with redis_in(tmp_path) as url:
        yield url


def unsubscribe(consumer):
    """Otherwise each result tries for a long time to reach the stopped Redis when it is freed."""
    consumer.stop()
    consumer._pubsub = None


@pytest.fixture
def on_both(redis_url, small_cluster, tmp_path):
    """`on_both(scenario, **settings)` calls *scenario* with a `Site` on each of the two.

    A scenario returns what the application has seen. This must be equal, and is returned.
    """

    def run(scenario, **settings):
        seen = {}
        for name, url in {"redis": redis_url, "quorate": None}.items():
            (tmp_path / name).mkdir()
            with Site(small_cluster, tmp_path / name, url=url, **settings) as site:
                if url:
                    site.callback(unsubscribe, site.app.backend.result_consumer)
                seen[name] = scenario(site)
        assert seen["quorate"] == seen["redis"]
        return seen["redis"]

    return run
