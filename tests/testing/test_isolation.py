"""A test's cluster leaves nothing in the process for the next test, even on the same port."""

import os
import subprocess
import sys
from typing import TypedDict

import pytest

from quorate import BlockingClient, task
from quorate.client.known_cluster import OtherCluster, known_cluster
from quorate.conversion.annotations import READ_BACK_MAX
from quorate.testing import MemoryCluster
from tests.ports import next_port

pytestmark = pytest.mark.slow

OLD = "a" * 16
RESTORED = f"{'b' * 16}_{OLD}"


@pytest.fixture(autouse=True)
def _same_port(monkeypatch):
    """The kernel gives a port out again only by chance."""
    monkeypatch.setattr("quorate.testing.cluster.PORT", next_port())


def test_the_default_client_does_not_warn_of_the_next_cluster(caplog):
    @task("idle")
    def idle():
        pass

    for _ in range(2):
        with MemoryCluster():
            idle.submit()

    assert caplog.messages == []


def test_a_client_that_outlives_a_cluster_does_not_warn_of_the_next(caplog):
    with MemoryCluster() as first:
        client = BlockingClient(first.url)
        client.submit("idle")

    with client, MemoryCluster():
        client.submit("idle")

    assert caplog.messages == []


def test_a_replaced_cluster_is_not_refused_in_the_next_test():
    with MemoryCluster() as cluster:
        known_cluster([cluster.url]).meet(cluster.url, RESTORED)

    known = known_cluster([cluster.url])
    known.meet(cluster.url, OLD)

    assert known.id == OLD


def test_clients_of_other_addresses_still_refuse_a_replaced_cluster():
    known_cluster(["elsewhere"]).meet("elsewhere", RESTORED)

    with MemoryCluster():
        pass

    with pytest.raises(OtherCluster, match="was replaced"):
        known_cluster(["elsewhere"]).meet("elsewhere", OLD)


def test_a_result_that_changes_is_logged_in_each_test(caplog):
    class Visit(TypedDict):
        day: int

    @task("visit")
    def visit() -> Visit:
        return {"day": 1, "guest": "kim"}

    for _ in range(READ_BACK_MAX + 1):
        with MemoryCluster() as cluster:
            cluster.serve(visit)
            visit.submit().result(timeout=60)

    assert sum("Declare it in Visit" in each for each in caplog.messages) == READ_BACK_MAX + 1


async def test_the_default_client_warns_in_each_test_that_it_blocks_the_loop():
    @task("count")
    def count():
        pass

    for _ in range(2):
        with MemoryCluster(), pytest.warns(RuntimeWarning, match="a blocking call"):
            count.submit()


UNCONFIGURED = """
import django.db
from quorate import task
from quorate.testing import MemoryCluster

with MemoryCluster() as cluster:
    cluster.serve(task("idle")(lambda: None))
    raise KeyError("the test's own")
"""


@pytest.mark.long
def test_an_error_stays_as_it_is_if_django_is_imported_but_not_configured():
    pytest.importorskip("django")
    variables = {name: text for name, text in os.environ.items() if "DJANGO" not in name}
    command = [sys.executable, "-c", UNCONFIGURED]

    ended = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)

    assert ended.stderr.splitlines()[-1] == 'KeyError: "the test\'s own"'
