"""Today's clients and workers with nodes of the last release, and the other way round."""

from __future__ import annotations

import asyncio
import re
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from subprocess import PIPE, STDOUT, Popen
from typing import Any

import aiohttp
import pytest
from opentelemetry.sdk.trace import TracerProvider

from quorate import BlockingClient, Client
from quorate.cli.applying import ApplyOptions, apply_declarations
from quorate.client.declarations import Limit
from quorate.client.errors import TaskFailed
from quorate.client.submissions import Submission
from quorate.protocol.wire.ids import new_id
from quorate.tracing import active
from quorate.tracing.spans import Spans
from quorate.worker.context import Context
from quorate.worker.session.session import STALL_SECONDS
from quorate.worker.tasks import task
from tests.conftest import StartCluster
from tests.ports import next_port
from tests.typescript import node_handlers
from tests.typescript.conftest import project
from tests.typescript.project import Runtime
from tests.upgrade.released import REPOSITORY, program
from tests.waiting import wait_until
from tests.worker.patch_handlers import rename
from tests.worker.test_doubts import WRAPPED, plain
from tests.worker.working import working

__all__ = ["project"]


@pytest.fixture(scope="module")
def url(released_root: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """A node of the last release, which the tests share."""
    http, raft = (f"127.0.0.1:{next_port()}" for _ in range(2))
    options = ["--id", "node1", "--cluster", f"node1={raft}", "--http", http]
    options += ["--data", tmp_path_factory.mktemp("released_node")]
    command = [sys.executable, "-m", *program(released_root), "node", *options]
    with Popen(command, cwd=REPOSITORY) as node:
        try:
            with BlockingClient(f"http://{http}", patience_seconds=120) as client:
                client.queues()
            yield f"http://{http}"
        finally:
            node.kill()


@task("pay", queue="money", max_attempts=1)
async def pay(_context: Context, cents: int, currency: str = "EUR") -> str:
    return f"{cents} {currency}"


@task("refund", max_attempts=1)
async def refund(_context: Context, cents: int) -> None:
    raise ValueError(f"{cents} is too much")


@task("echo", max_attempts=1)
async def echo(_context: Context, data: Any) -> Any:
    return data


async def test_a_released_node_serves_a_new_worker_and_a_new_client(url: str) -> None:
    async with working(url, pay, refund), Client(url) as client:
        handle = await client.submit(pay, 5)
        wrong = await client.submit("pay", {"euro": 5}, queue="money", max_attempts=1)

        assert await handle.result(timeout=20) == "5 EUR"
        assert [each async for each in client.map(pay, range(30))][-1] == "29 EUR"
        with pytest.raises(TaskFailed, match="pay: missing a required argument: 'cents'"):
            await wrong.result(timeout=20)
        failing = await client.submit(refund, 5)
        with pytest.raises(TaskFailed, match="ValueError: 5 is too much"):
            await failing.result(timeout=20)


async def test_the_fields_of_results_stay_unset_on_a_released_node(url: str) -> None:
    async with working(url, rename), Client(url) as client:
        patches = [each async for each in client.map(rename, ["Ann"] * 40)]

    assert [(each.name, each.model_fields_set) for each in patches] == [("Ann", {"name"})] * 40


@task("hand_on", max_attempts=1)
async def hand_on() -> list[str]:
    async with Client() as client:
        return [
            await (await pay.asubmit(1)),
            *[await each for each in await client.submit_many([pay.submission(2)])],
        ]


async def test_a_handler_submits_to_a_released_node(url: str) -> None:
    async with working(url, pay, hand_on), Client(url) as client:
        handle = await client.submit(hand_on)

        assert await handle.result(timeout=20) == ["1 EUR", "2 EUR"]
        # As from an outbox, or from a handler whose own task is in a newer cluster.
        derived = await client.submit("t", origin=handle.id, origin_tenant="acme")
        assert await derived.status() == "pending"


async def test_a_released_node_takes_a_submission_with_an_id_twice(url: str) -> None:
    task_id = new_id()
    async with Client(url) as client:
        await client.submit("t", id=task_id)
        (again,) = await client.submit_many([Submission("t", id=task_id)])

        assert (again.id, await again.status()) == (task_id, "pending")


@pytest.mark.long
@pytest.mark.parametrize("is_released", [True, False])
async def test_a_deletion_is_undone_on_a_released_node_and_on_a_new_one(
    start_cluster: StartCluster, released_root: Path, tmp_path: Path, is_released: bool
) -> None:
    options = {"node_program": program(released_root)} if is_released else {}
    cluster = await start_cluster(nodes=1, workers=0, **options)
    async with Client(cluster.urls) as client:
        deleted = await client.submit("t", retention=0)
        await client.backup(tmp_path / "b")
        await client.delete_task(deleted.id)

        arguments = ("-m", "quorate", "resubmit", tmp_path / "b", "--url", cluster.urls[0])
        command = await asyncio.create_subprocess_exec(sys.executable, *arguments)

        assert (await command.wait(), await deleted.status()) == (0, "pending")


async def test_a_task_with_a_warning_completes_on_a_released_node(url: str) -> None:
    async with working(url, plain), Client(url) as client:
        ended = await (await client.submit(plain.name, WRAPPED)).ended(timeout=60)

    assert (ended["status"], ended["deliveries"]) == ("completed", 1)
    assert ended["warnings"]


@task("doze", process=True, queue="money")
def doze(_context: Context, seconds: float) -> float:
    time.sleep(seconds)
    return seconds


@pytest.mark.long
async def test_a_released_node_takes_the_heartbeats_of_a_busy_worker(
    start_cluster: StartCluster, released_root: Path, caplog: pytest.LogCaptureFixture
) -> None:
    released = program(released_root)
    cluster = await start_cluster(nodes=1, workers=0, lease_seconds=1.5, node_program=released)
    async with working(cluster.urls[0], doze), Client(cluster.urls) as client:
        await (await client.submit(doze, 3)).result(timeout=60)

    assert "heartbeat failed" not in caplog.text


@pytest.mark.long
async def test_a_released_node_serves_a_worker_with_child_processes_and_timeouts(url: str) -> None:
    async with working(url, doze), Client(url) as client:
        endless = await client.submit(doze.using(timeout=1, max_attempts=1), 600)
        timed_out = await endless.ended(timeout=20)
        short = await client.submit(doze, 0)

        assert (timed_out["error"], await short.result(timeout=20)) == ("timeout", 0)


async def test_a_released_node_serves_a_worker_that_would_lease_ahead(url: str) -> None:
    async with Client(url) as client:
        handles = await client.submit_many([echo.submission(number) for number in range(100)])

        async with working(url, echo):
            ended = [await handle.ended(timeout=20) for handle in handles]

    # On a busy host, the worker returns tasks that it has leased ahead, so deliveries may be more.
    assert [(each["result"], each["attempts"]) for each in ended] == [(n, 0) for n in range(100)]


@pytest.mark.long
@pytest.mark.usefixtures("noticed_stalls")
async def test_a_released_node_serves_a_worker_that_has_stalled(url: str) -> None:
    async with Client(url) as client, working(url, echo):
        await (await client.submit(echo, 0)).result(timeout=20)
        threading.Event().wait(STALL_SECONDS)

        handle = await client.submit(echo, 1)

        assert await handle.result(timeout=20) == 1


async def test_a_released_node_stores_the_trace_of_a_new_client(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(active, "_choice", active.ProviderChoice(Spans(TracerProvider())))
    trace = "0af7651916cd43dd8448eb211c80319c"
    caller = {
        "traceparent": f"00-{trace}-b7ad6b7169203331-01",
        "tracestate": "vendor=1",
        "baggage": "plan=gold",
    }

    async with Client(url) as client:
        with active.attached(caller):
            handle = await client.submit(pay, 5)

        assert (await handle.task())["traceparent"].split("-")[1] == trace


async def test_a_released_node_gets_declared_limits_from_a_worker_and_from_apply(url: str) -> None:
    limited = task("limited", limits=[Limit("crm", concurrency=1)])(lambda: 1)
    async with working(url, limited), Client(url) as client:
        await (await client.submit(limited)).result(timeout=20)
        changes = apply_declarations(
            client, {"shop": [Limit("crm", concurrency=2)]}, ApplyOptions(prune=True)
        )

        assert [each.change async for each in changes] == ["updated"]
        assert (await client.set_limit("crm", per="tenant"))["concurrency"] == 2
        await client.set_queue("mail", max_length=5)
        assert (await client.set_queue("mail", weight=2))["max_length"] == 5


@pytest.mark.long
async def test_a_released_client_waits_for_maintenance_and_reports_a_refused_type(
    start_cluster: StartCluster, released_root: Path
) -> None:
    cluster = await start_cluster(nodes=1, workers=0)

    async def submit(task_type: str) -> tuple[int | None, str]:
        command = (
            "-m",
            *program(released_root),
            "submit",
            task_type,
            "1",
            "--url",
            cluster.urls[0],
        )
        process = await asyncio.create_subprocess_exec(
            sys.executable, *command, cwd=REPOSITORY, stdout=PIPE, stderr=STDOUT
        )
        said, _ = await process.communicate()
        return process.returncode, said.decode()

    async def was_refused() -> bool:
        async with aiohttp.request("GET", f"{cluster.urls[0]}/metrics") as answer:
            counted = re.search(r'code="in_maintenance"} (\S+)', await answer.text())
        return counted is not None and float(counted[1]) > 0

    async with Client(cluster.urls) as client:
        await client.begin_maintenance()
        await client.refuse_type("bad", "a bug")
        waiting = asyncio.create_task(submit("good"))
        status, said = await submit("bad")
        await wait_until(was_refused, what="a refused submission")
        await client.end_maintenance()

        assert (status, "refused tasks of the type bad (a bug)" in said) == (1, True)
        assert (await waiting)[0] == 0
        assert [each["type"] async for each in client.tasks()] == ["good"]


@pytest.mark.long
async def test_a_released_node_serves_a_new_typescript_worker(
    start_cluster, released_root, project
):
    cluster = await start_cluster(nodes=1, workers=0, node_program=program(released_root))
    with Runtime(project, "node", cluster.urls).running("node_worker", queues=["node"]):
        async with Client(cluster.urls) as client:
            handle = await client.submit(node_handlers.count, 3)

            assert (await handle.ended(timeout=60))["status"] == "completed"
