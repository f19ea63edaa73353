"""`MemoryCluster` runs a real cluster inside a user's test process, for sync and async tests."""

from __future__ import annotations

import asyncio
import sys
import threading

import pytest
from freezegun import freeze_time

from quorate import BlockingClient, Client, Context, GiveUp, InvalidRequest, TaskFailed, task
from quorate.testing.cluster import MemoryCluster

pytestmark = pytest.mark.slow


@task("greet", queue="greetings")
async def greet(_context: Context, name: str) -> str:
    return f"Hello {name}"


@task("refuse")
def refuse(_context: Context) -> None:
    raise GiveUp("never")


def test_a_test_without_a_loop_runs_tasks(quorate_cluster: MemoryCluster) -> None:
    quorate_cluster.serve(greet)

    with BlockingClient(quorate_cluster.url) as client:
        assert client.submit(greet, "World").result(timeout=10) == "Hello World"


async def test_a_test_with_a_loop_runs_tasks(quorate_cluster: MemoryCluster) -> None:
    quorate_cluster.serve(greet, refuse, slots=2)

    async with Client(quorate_cluster.url) as client:
        handles = [await client.submit(greet, name) for name in ("Ada", "Alan")]
        greetings = await asyncio.gather(*(handle.result(timeout=10) for handle in handles))
        refused = await client.submit(refuse)
        with pytest.raises(TaskFailed, match="never"):
            await refused.result(timeout=10)

    assert greetings == ["Hello Ada", "Hello Alan"]


def test_a_removed_task_keeps_its_large_bodies_for_the_test(quorate_cluster: MemoryCluster) -> None:
    name = "World" * 1_000
    with BlockingClient(quorate_cluster.url) as client:
        client.submit(greet.using(retention=0), name)
    quorate_cluster.serve(greet)
    quorate_cluster.run_until_idle()

    (submitted,) = quorate_cluster.submitted(greet)

    assert (submitted["data"], submitted.result) == (name, f"Hello {name}")


def test_a_worker_may_come_later_and_another_one_too(quorate_cluster: MemoryCluster) -> None:
    with BlockingClient(quorate_cluster.url) as client:
        handle = client.submit(greet, "World")
        refused = client.submit(refuse)
        quorate_cluster.serve(greet)
        quorate_cluster.serve(refuse)

        assert handle.result(timeout=10) == "Hello World"
        with pytest.raises(TaskFailed):
            refused.result(timeout=10)


def test_a_worker_may_have_the_tags_that_a_task_requires(quorate_cluster: MemoryCluster) -> None:
    quorate_cluster.serve(greet)
    quorate_cluster.serve(greet, tags=["gpu"])

    with BlockingClient(quorate_cluster.url) as client:
        handle = client.submit(greet.using(requires=["gpu"]), "World")
        ended = handle.ended(timeout=10)
        worker = client.worker(ended["worker_id"])

    assert worker["tags"] == ["gpu"]


def test_a_function_that_is_no_handler_is_told_what_it_lacks(
    quorate_cluster: MemoryCluster,
) -> None:
    def plain(_context: Context) -> None: ...

    with pytest.raises(TypeError, match=r"plain .* is not a handler: decorate it with @task"):
        quorate_cluster.serve(plain)  # type: ignore[arg-type]
    with (
        BlockingClient(quorate_cluster.url) as client,
        pytest.raises(TypeError, match=r"plain.* is neither a task type nor a handler"),
    ):
        client.submit(plain)  # type: ignore[call-overload]


def test_a_worker_that_the_cluster_refuses_is_said_at_once() -> None:
    @task("crowd", queue="no such name: it is much too long" * 10)
    def crowd(_context: Context) -> None: ...

    with MemoryCluster() as cluster, pytest.raises(InvalidRequest, match="queues"):
        cluster.serve(crowd)


def test_each_cluster_is_a_new_one_and_leaves_nothing() -> None:
    before = set(threading.enumerate())  # Those of earlier tests may still end.
    for _ in range(2):
        with MemoryCluster() as cluster, BlockingClient(cluster.url) as client:
            assert client.health()["pending_tasks"] == 0
            client.submit("nobody's")

    assert set(threading.enumerate()) <= before


def test_it_runs_while_the_time_is_frozen() -> None:
    with (
        freeze_time("2024-02-29"),
        MemoryCluster() as cluster,
        BlockingClient(cluster.url) as client,
    ):
        cluster.serve(greet)

        assert client.submit(greet, "World").result(timeout=10) == "Hello World"


def test_a_stopped_cluster_frees_the_memory_of_its_tasks() -> None:
    with MemoryCluster() as cluster, BlockingClient(cluster.url) as client:
        client.submit("nobody-runs-this", "x" * 1_000)
        (task,) = cluster._replica.machine.state.tables.listing

    assert sys.getrefcount(task) == 2  # The variable and the argument.


def test_the_error_that_stops_the_node_is_logged(caplog):
    async def broken():
        raise OSError("the cause")

    async def fail():
        cluster._replica._snapshots.run(broken())
        await cluster._replica.wait_failed()

    with MemoryCluster() as cluster:
        cluster._node_portal.run(fail())

    assert "OSError: the cause" in caplog.text
