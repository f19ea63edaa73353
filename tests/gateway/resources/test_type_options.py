"""Requests that need a newer state machine version while the cluster is still at version 2."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from quorate import Client, batch_task
from quorate.client.errors import RequestRefused
from quorate.cluster.replica import Replica
from quorate.cluster.settings import ReplicaSettings
from quorate.cluster.state_machine.commands import RaiseVersion
from quorate.cluster.state_machine.flow_control.commands import DeleteLimit
from quorate.cluster.state_machine.scheduling.queries import GetTypeOptions
from quorate.gateway.schema.problems import Problem
from quorate.gateway.server.service import Service
from quorate.gateway.server.submit_defaults import SubmitDefaults
from quorate.protocol.wire.ids import new_id
from quorate.worker.context import Context
from quorate.worker.tasks import task
from tests.gateway.conftest import serve_replica
from tests.gateway.strangers import stranger
from tests.node.working import working

NOTIFY = {"notify": {"type": "hook"}}
SNOOZE = {"lease_token": 1, "error": "later", "counts": False}


@task("greet")
async def greet(_context: Context, name: str) -> str:
    return name


@pytest.fixture(params=[2])
async def replica(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Replica]:
    """A node that raises its state machine to the newest version shortly after it starts."""
    settings = ReplicaSettings(
        node_id="n1",
        members={"n1": "127.0.0.1:0"},
        data=tmp_path,
        http="127.0.0.1:0",
        newest_version=request.param,
    )
    replica = await Replica.start(settings)
    yield replica
    await replica.stop()


@pytest.fixture
async def http(replica: Replica) -> AsyncIterator[aiohttp.ClientSession]:
    """A plain HTTP client for the node's gateway."""
    runner = await serve_replica(replica)
    async with aiohttp.ClientSession(f"http://127.0.0.1:{runner.addresses[0][1]}") as session:
        yield session
    await runner.cleanup()


async def post(http: aiohttp.ClientSession, path: str, body: dict[str, Any]) -> dict[str, Any]:
    async with http.post(path, json=body) as response:
        answer: dict[str, Any] = await response.json()
        assert response.status < 300, answer
        return answer


@pytest.mark.parametrize("replica", [3], indirect=True)
async def test_options_that_come_before_the_rules_that_know_them_hold_soon(
    http: aiohttp.ClientSession,
) -> None:
    await post(http, "/workers", {"types": ["pay"], "options": {"pay": {"queue": "money"}}})

    async with asyncio.timeout(10):
        while (await post(http, "/tasks", {"type": "pay", "data": 5}))["queue"] != "money":
            """The cluster has yet to go over to them."""


async def test_a_new_worker_and_a_new_client_are_served_under_the_former_rules(
    http: aiohttp.ClientSession,
) -> None:
    submitted = await post(
        http, "/tasks", {"type": "greet", "data": "World", "argument": "name", "max_attempts": 1}
    )
    worker = await post(http, "/workers", {"types": ["greet"], "options": {}})
    leased = await post(http, f"/workers/{worker['worker_id']}/lease", {"wait": 10})
    (lease,) = leased["tasks"]
    outcome = {"lease_token": lease["lease_token"], "error": "it does not fit", "started": False}
    outcome["exception"] = {"type": "ValueError"}
    failed = await post(http, f"/tasks/{submitted['task_id']}/fail", outcome)

    assert (lease["argument"], failed["status"]) == (None, "failed")


async def test_a_node_of_the_first_version_is_sent_no_member_that_it_refuses() -> None:
    seen: list[dict[str, object]] = []
    async with stranger(Problem("invalid", "no"), seen) as url, Client(url) as client:
        with pytest.raises(RequestRefused):
            await client.submit(greet, "World")
        with pytest.raises(RequestRefused):
            await client.submit_many([greet.submission("World")])
        with pytest.raises(RequestRefused):
            await client.call("fail", {"id": "a", "started": False, "exception": {}})

    one, many, failed = seen
    (task_of_many,) = many["tasks"]  # type: ignore[misc, attr-defined]
    assert one.keys() == task_of_many.keys() == {"id", "type", "data"}
    assert failed == {"id": "a"}


@pytest.mark.parametrize(
    ("method", "path", "body"),
    [
        ("POST", "/tasks", {"type": "pay", "data": 5, "key": "a"}),
        ("POST", "/tasks/batch", {"tasks": [{"type": "pay", "data": 5, "tenant": "a"}]}),
        ("POST", "/limits/a/resume", None),
        ("POST", f"/tasks/{'0' * 8}{'-0000' * 3}-{'0' * 12}/fail", SNOOZE),
        ("PUT", "/queues/a", {"max_concurrency": 5}),
        ("PUT", "/limits/a", {"concurrency": 5}),
        ("DELETE", "/limits/a", None),
        ("PUT", "/schedules/a", {"every": 60, "task": {"type": "pay", "data": 5}}),
        ("DELETE", "/schedules/a", None),
        ("POST", "/schedules/a/pause", None),
        ("POST", "/schedules/a/resume", None),
        ("POST", "/schedules/a/run", None),
    ],
)
async def test_what_former_nodes_cannot_read_is_kept_out_of_the_log(
    http: aiohttp.ClientSession, method: str, path: str, body: dict[str, Any] | None
) -> None:
    async with http.request(method, path, json=body) as response:
        status, problem = response.status, await response.json(content_type=None)
    async with http.get("/cluster/log") as response:
        entries = (await response.json())["entries"]

    logged = {command["op"] for entry in entries for command in entry["commands"]}
    assert (status, problem["code"]) == (409, "upgrade_pending")
    assert not {
        op for op in logged if op.endswith(("submit", "fail", "queue", "limit", "schedule"))
    }


@pytest.mark.parametrize("replica", [3], indirect=True)
@pytest.mark.parametrize(
    ("method", "path", "body"),
    [
        ("POST", "/tasks/cancel", {"origin": new_id()}),
        ("POST", "/tasks/cancel", {"parent": new_id()}),
        ("POST", "/tasks/cancel", {"signal": "go"}),
        ("POST", "/types/options", {"options": {"pay": NOTIFY}}),
        ("POST", "/types/options", {"options": {"pay": {"batch": {"size": 2}}}}),
        ("PUT", "/schedules/a", {"every": 60, "task": {"type": "pay", "data": 5, **NOTIFY}}),
    ],
)
async def test_newer_filters_and_options_wait_for_their_rules(http, method, path, body):
    async with http.request(method, path, json=body) as response:
        problem = await response.json()

    assert (response.status, problem["code"]) == (409, "upgrade_pending")


@pytest.mark.parametrize(
    ("replica", "size", "kept"), [(4, 1, None), (5, 2, (2, 600_000, False))], indirect=["replica"]
)
async def test_batches_wait_for_their_rules(replica, http, size, kept):
    count = batch_task("count", size=2, wait=600)(lambda items: [len(items)] * len(items))
    await replica.propose(RaiseVersion(replica.settings.newest_version))
    async with http.get("/readyz") as response:
        url = str(response.url.origin())

    async with Client(url) as client, working(url, count):
        handles = [await client.submit(count, each) for each in "ab"]
        assert [await each.result(timeout=30) for each in handles] == [size] * 2

    assert replica.machine.answer(GetTypeOptions(("count",)))[0].batch == kept


async def test_a_command_is_refused_before_its_version_whatever_its_handler_checks(replica):
    service = Service(replica=replica, defaults=SubmitDefaults(), lease_seconds=15)

    with pytest.raises(Problem, match="delete_limit cannot be used yet"):
        await service.propose(DeleteLimit("api"))


async def test_tasks_that_match_can_be_counted_and_not_yet_changed(
    http: aiohttp.ClientSession,
) -> None:
    async with http.post("/tasks/retry", json={"type": "pay"}) as response:
        problem = await response.json()

    assert (response.status, problem["code"]) == (409, "upgrade_pending")
    counted = await post(http, "/tasks/retry", {"type": "pay", "dry_run": True})
    assert counted == {"matching": 0}
