"""`GET /metrics`: the values are correct, and the number of metrics is limited."""

from __future__ import annotations

import asyncio
import shutil
from asyncio.subprocess import PIPE, STDOUT
from collections.abc import Mapping

import aiohttp
import pytest
from prometheus_client.openmetrics.parser import text_string_to_metric_families as parse_openmetrics
from prometheus_client.parser import text_string_to_metric_families

from quorate.client.connection import Connection
from quorate.cluster.replica import Replica
from quorate.cluster.state_machine.scheduling.commands import PauseQueue
from tests.gateway.calls import call

pytestmark = pytest.mark.asyncio(loop_scope="module")

Labels = frozenset[tuple[str, str]]


class Page:
    """One scrape: every value by its name and labels."""

    def __init__(self, text: str) -> None:
        self.samples: dict[tuple[str, Labels], float] = {}
        for family in text_string_to_metric_families(text):
            for sample in family.samples:
                key = (sample.name, frozenset(sample.labels.items()))
                assert key not in self.samples, f"{key} comes twice"
                self.samples[key] = sample.value

    def of(self, name: str, labels: Mapping[str, str] | None = None) -> float:
        """One value; 0 if there is none."""
        return self.samples.get((f"quorate_{name}", frozenset((labels or {}).items())), 0)

    def values(self, name: str, label: str) -> set[str]:
        """All values of a label."""
        return {dict(labels)[label] for key, labels in self.samples if key == f"quorate_{name}"}


async def scraped(http: aiohttp.ClientSession) -> Page:
    """Scrape the node now."""
    async with http.get("/metrics") as answer:
        assert answer.status == 200
        assert answer.headers["Content-Type"].startswith("text/plain; version=")
        return Page(await answer.text())


async def done(http: aiohttp.ClientSession, queue: str) -> None:
    """Submit two tasks to the queue: one is completed, the other one waits."""
    async with http.post("/workers", json={"queues": [queue], "slots": 1}) as answer:
        worker_id = (await answer.json())["worker_id"]
    for _ in range(2):
        async with http.post("/tasks", json={"type": "a", "data": 1, "queue": queue}) as answer:
            assert answer.status == 201
    async with http.post(f"/workers/{worker_id}/lease", json={"max": 1}) as answer:
        (lease,) = (await answer.json())["tasks"]
    path = f"/tasks/{lease['id']}/complete"
    async with http.post(path, json={"lease_token": lease["lease_token"]}) as answer:
        assert answer.status == 200


@pytest.mark.slow
async def test_the_numbers_are_those_of_what_happened(
    http: aiohttp.ClientSession, queue: str
) -> None:
    before = await scraped(http)
    await done(http, queue)
    after = await scraped(http)

    def grew(name: str, **labels: str) -> float:
        return after.of(name, labels) - before.of(name, labels)

    assert grew("tasks_submitted_total") == 2
    assert grew("tasks_completed_total") == 1
    assert grew("tasks", status="completed") == grew("tasks", status="pending") == 1
    assert grew("workers_active") == 1
    assert grew("events_total", kind="submitted") == 2
    assert grew("events_total", kind="completed") == 1
    assert grew("task_wait_duration_seconds_count", type="a") == 1
    assert grew("task_run_duration_seconds_count", type="a") == 1
    assert grew("task_attempts_total", type="a", outcome="completed") == 1
    assert grew("task_attempts_total", type="a", outcome="failed") == 0
    assert after.of("queue_tasks", {"queue": queue, "status": "pending"}) == 1
    assert after.of("queue_tasks", {"queue": queue, "status": "completed"}) == 1
    assert after.of("queue_oldest_seconds", {"queue": queue}) >= 0
    assert grew("applied_index") >= 4
    assert grew("commit_duration_seconds_count") >= 4
    assert grew("log_sync_duration_seconds_count") >= 4
    assert grew("state_bytes") > 0
    assert grew("log_bytes") > 0


async def test_idempotency_keys_are_counted(http, queue):
    before = await scraped(http)

    task = {"type": "t", "data": None, "queue": queue, "idempotency_key": queue}
    async with http.post("/tasks", json=task):
        after = await scraped(http)

    assert after.of("idempotency_keys") - before.of("idempotency_keys") == 1
    assert after.of("idempotency_key_bytes") - before.of("idempotency_key_bytes") == 500
    assert after.of("idempotency_key_retention_seconds") == 86_400


async def test_limits_and_what_is_in_use_of_them_are_shown(
    http: aiohttp.ClientSession, queue: str
) -> None:
    limit = f"limit-of-{queue}"
    for path, settings in (
        (f"/limits/{limit}", {"concurrency": 5}),
        (f"/queues/{queue}", {"max_length": 7}),
    ):
        async with http.put(path, json=settings) as answer:
            assert answer.ok
    async with http.post("/workers", json={"queues": [queue], "slots": 1}) as answer:
        worker_id = (await answer.json())["worker_id"]
    task = {"type": "a", "data": 1, "queue": queue, "limits": {limit: 2}}
    async with http.post("/tasks", json=task):
        pass
    async with http.post(f"/workers/{worker_id}/lease", json={"max": 1}) as answer:
        assert len((await answer.json())["tasks"]) == 1

    page = await scraped(http)

    assert page.of("limit_in_use", {"limit": limit}) == 2
    assert page.of("limit_concurrency", {"limit": limit}) == 5
    assert page.of("queue_length_max", {"queue": queue}) == 7


async def test_a_node_tells_its_place_in_the_cluster(http: aiohttp.ClientSession) -> None:
    page = await scraped(http)

    assert page.values("node_info", "node_id") == {"node1"}
    assert (page.of("is_leader"), page.of("has_quorum"), page.of("leader_silence_seconds")) == (
        *(1, 1, 0),
    )
    assert page.of("term") >= 1
    assert page.of("commit_index") == page.of("applied_index") == page.of("log_last_index")
    assert page.of("member_match_index", {"member": "node1"}) == page.of("log_last_index")
    assert page.of("member_reachable", {"member": "node1"}) == 1
    assert ("process_cpu_seconds_total", frozenset()) in page.samples


async def test_answers_are_counted_by_route_and_status(
    http: aiohttp.ClientSession, url: str
) -> None:
    nobody = "/tasks/00000000-0000-7000-8000-000000000000"
    before = await scraped(http)
    for path in (nobody, "/no/such/path", "/health"):
        async with http.get(path):
            pass
    async with http.request("PROPFIND", "/health"):
        pass
    async with http.head("/events"):
        pass
    connection = await Connection.open(url)
    await connection.call("task", {"id": nobody[7:]}, timeout_seconds=10)
    await connection.call("health", {}, timeout_seconds=10)
    await connection.call("no such call", {}, timeout_seconds=10)
    await connection.close()
    after = await scraped(http)

    def grew(name: str, **labels: str) -> float:
        return after.of(name, labels) - before.of(name, labels)

    def requests(method: str, route: str, status: int) -> float:
        name = "http_request_duration_seconds_count"
        return grew(name, method=method, route=route, status=str(status))

    assert requests("GET", "/tasks/{id}", 404) == 1
    assert requests("GET", "_none", 404) == 1
    assert requests("GET", "/health", 200) == 1
    assert requests("_other", "_none", 405) == 1
    # The duration of a stream depends only on its reader.
    assert requests("HEAD", "/events", 200) == 0
    assert grew("call_duration_seconds_count", operation="task") == 1
    assert grew("call_duration_seconds_count", operation="health") == 1
    assert grew("call_duration_seconds_count", operation="_other") == 1
    assert grew("problems_total", code="task_unknown") == 2
    assert grew("problems_total", code="not_found") == 2


@pytest.mark.slow
async def test_prometheus_finds_no_fault_with_the_metrics(
    http: aiohttp.ClientSession, queue: str
) -> None:
    program = shutil.which("promtool")
    if program is None:
        pytest.skip("promtool is not installed (Debian has it in the package prometheus)")
    await done(http, queue)
    async with http.get("/metrics") as answer:
        page = await answer.read()

    process = await asyncio.create_subprocess_exec(
        program, "check", "metrics", stdin=PIPE, stdout=PIPE, stderr=STDOUT
    )
    found, _ = await process.communicate(page)

    assert (process.returncode, found.decode()) == (0, "")


async def test_queues_beyond_the_limit_are_told_together(
    http: aiohttp.ClientSession, replica: Replica, queue: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    await done(http, queue)
    await done(http, f"{queue}-2")
    await replica.propose(PauseQueue(f"{queue}-2"))
    whole = await scraped(http)
    assert whole.of("queue_paused", {"queue": f"{queue}-2"}) == 1
    monkeypatch.setattr("quorate.gateway.resources.queues.MEASURED_MAX", 1)

    page = await scraped(http)

    queues = page.values("queue_tasks", "queue")
    assert len(queues) == 2
    assert "_other" in queues
    for status in ("pending", "completed"):
        told = sum(page.of("queue_tasks", {"queue": q, "status": status}) for q in queues)
        assert told == page.of("tasks", {"status": status})


async def test_a_live_queue_has_metrics_before_those_with_only_ended_tasks(
    http: aiohttp.ClientSession, queue: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in (f"0{queue}", f"z{queue}"):
        async with http.post("/tasks", json={"type": "t", "data": 1, "queue": name}) as answer:
            task_id = (await answer.json())["id"]
        if name.startswith("0"):
            await call(http, "DELETE", f"/tasks/{task_id}")
    names = (await scraped(http)).values("queue_paused", "queue")
    monkeypatch.setattr("quorate.gateway.resources.queues.MEASURED_MAX", len(names) - 1)

    measured = (await scraped(http)).values("queue_paused", "queue")
    assert (f"0{queue}" in names, f"z{queue}" in measured) == (True, True)


async def test_a_scraper_that_reads_openmetrics_is_given_it(http: aiohttp.ClientSession) -> None:
    accept = "application/openmetrics-text;version=1.0.0,text/plain;version=0.0.4;q=0.5"
    async with http.get("/metrics", headers={"Accept": accept}) as answer:
        text = await answer.text()

    names = {family.name for family in parse_openmetrics(text)}
    assert answer.headers["Content-Type"].startswith("application/openmetrics-text")
    assert {"quorate_tasks", "quorate_tasks_submitted", "quorate_events"} <= names


async def test_the_loops_lag_is_felt(http: aiohttp.ClientSession) -> None:
    before = await scraped(http)
    async with asyncio.timeout(20):
        while (await scraped(http)).of("loop_lag_seconds_count") == before.of(
            "loop_lag_seconds_count"
        ):
            pass
