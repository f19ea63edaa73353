"""The traces of a real cluster, as a collector receives them, while the leader is killed."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from pathlib import Path

import pytest

from quorate import Client
from quorate.tracing import active
from tests.conftest import StartCluster
from tests.tracing.collector import Received, collecting

pytestmark = pytest.mark.slow

CALLERS = 32
TASKS = 1_000


class Callers:
    """Submit tasks through one client, and wait for their results."""

    def __init__(self, client: Client) -> None:
        self.ids: list[str] = []
        self.half_way = asyncio.Event()
        self._client = client
        self._numbers = iter(range(TASKS))

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            for _ in range(CALLERS):
                group.create_task(self._submit())

    async def _submit(self) -> None:
        for number in self._numbers:
            if number == TASKS // 2:
                self.half_way.set()
            handle = await self._client.submit("echo", number)
            self.ids.append(handle.id)
            assert await handle.result() == number


def by_task(spans: list[Received]) -> dict[str, list[Received]]:
    """The spans of each task. Spans of failed requests are left out."""
    found = defaultdict(list)
    for span in spans:
        if span.status != "STATUS_CODE_ERROR":
            found[span.attributes["messaging.message.id"]].append(span)
    return found


def shape(spans: list[Received]) -> list[str]:
    """The sorted operation names of a trace. For an incomplete trace, its full spans instead."""
    (submit,) = (span for span in spans if not span.parent_id)
    ids = {(span.trace_id, span.parent_id or span.span_id) for span in spans}
    if ids != {(submit.trace_id, submit.span_id)}:
        return list(map(str, spans))
    return sorted(span.attributes["messaging.operation.name"] for span in spans)


WHOLE = ("commit", "run", "submit", "wait")


@pytest.mark.long
@pytest.mark.parametrize(
    ("is_answering", "shapes"),
    [
        (False, {WHOLE}),
        # A trace has no commit span if the node was killed before it exported that span.
        (True, {WHOLE, ("run", "submit", "wait")}),
    ],
    ids=["another-node-answers", "the-leader-answers"],
)
async def test_traces_are_whole_although_the_leader_is_killed(
    start_cluster: StartCluster,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    *,
    is_answering: bool,
    shapes: set[tuple[str, ...]],
) -> None:
    with collecting(tmp_path) as collector:
        monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", collector.url)
        monkeypatch.setenv("OTEL_BSP_SCHEDULE_DELAY", "200")
        monkeypatch.setattr(active, "_choice", active.ProviderChoice())
        cluster = await start_cluster(nodes=3, workers=2)
        leader = await cluster.wait_ready()
        leaders_url = cluster.places[leader].url
        others = [url for url in cluster.urls if url != leaders_url]
        async with Client([leaders_url, *others] if is_answering else others) as client:
            callers = Callers(client)
            running = asyncio.create_task(callers.run())
            await callers.half_way.wait()
            await cluster.kill(leader)
            await running
        await cluster.stop()
        await asyncio.to_thread(active.finish)

    traces = by_task(collector.received)
    assert traces.keys() == set(callers.ids)
    assert {tuple(shape(spans)) for spans in traces.values()} <= shapes
    assert len({span.trace_id for span in collector.received}) == TASKS
