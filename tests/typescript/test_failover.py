"""The TypeScript client and worker, while leaders are killed and frozen."""

import asyncio
import json
from collections import Counter

import pytest

from quorate import Client
from tests.typescript import node_handlers
from tests.typescript.project import ROOT, RUNTIMES, Runtime

pytestmark = pytest.mark.faults

TASKS = 10_000


async def leader_of(urls):
    async with Client(urls) as client:
        await client.queues()  # A read needs a leader.
        return (await client.cluster())["leader"]


def leader_first(cluster, leader):
    return sorted(cluster.urls, key=lambda url: url != cluster.places[leader].url)


async def read_until(process, text):
    while (line := await asyncio.to_thread(process.stdout.readline)) != f"{text}\n":
        assert line, "the program has ended"


@pytest.mark.parametrize(
    ("name", "faults"), [("node", ("kill", "freeze")), ("bun", ("freeze", "kill"))]
)
async def test_each_task_is_stored_once_and_a_stream_stays_whole(
    project, start_cluster, tmp_path, monkeypatch, name, faults
):
    monkeypatch.chdir(ROOT)
    cluster = await start_cluster(nodes=3, workers=1, modules=("tests.typescript.handlers",))
    leader, gate = await leader_of(cluster.urls), tmp_path / "gate"
    runtime = Runtime(project, name, leader_first(cluster, leader))

    with runtime.running("load", count=TASKS, gate=str(gate)) as program:
        for fault, begin, end in zip(faults, (1_000, 6_000), (4_000, 9_000), strict=True):
            await read_until(program, begin)
            leader = await leader_of(cluster.urls)
            await cluster.kill(leader) if fault == "kill" else cluster.freeze(leader)
            if begin > TASKS // 2:
                gate.touch()  # The second half of the stream is emitted during this fault.
            await read_until(program, end)
            await cluster.start_node(leader) if fault == "kill" else cluster.thaw(leader)
        await read_until(program, TASKS)
        seen = json.loads(await asyncio.to_thread(program.stdout.readline))
        assert await asyncio.to_thread(program.wait, 30) == 0

    async with Client(cluster.urls) as client:
        stored = [task async for task in client.tasks(type="parked")]
    assert Counter(task["data"] for task in stored) == Counter(map(str, range(TASKS)))
    assert sorted(task["id"] for task in stored) == sorted(seen["ids"])
    assert seen["duplicates"] == 0
    assert seen["values"] == list(range(TASKS))


@pytest.mark.parametrize(("name", "fault"), [("node", "kill"), ("node24", "freeze")])
async def test_a_worker_keeps_its_leases_and_its_output_when_its_node_fails(
    project, start_cluster, fault, name
):
    cluster = await start_cluster(nodes=3, workers=0)
    leader = await leader_of(cluster.urls)
    urls, values = leader_first(cluster, leader), []

    with Runtime(project, name, urls).running("node_worker"):
        async with Client(urls[1:]) as client, asyncio.timeout(120):
            waiting = await client.submit(node_handlers.wait, 25)
            counting = await client.submit(node_handlers.count, 100_000)
            async for value in counting.output():
                if not values:
                    await cluster.kill(leader) if fault == "kill" else cluster.freeze(leader)
                values.append(value)
            ended = [await each.ended() for each in (waiting, counting)]
    if fault == "freeze":
        cluster.thaw(leader)

    assert values == list(range(100_000))
    assert [(task["status"], task["deliveries"]) for task in ended] == [("completed", 1)] * 2


@pytest.mark.parametrize("name", RUNTIMES[1:3])  # Deno has no way to drop a WebSocket.
async def test_a_program_ends_although_the_node_of_its_websocket_is_frozen(
    project, start_cluster, name
):
    cluster = await start_cluster(nodes=1, workers=0)
    leader = await leader_of(cluster.urls)
    program = """{
        const handles = await Promise.all([1, 2, 3].map(() => client.submit('parked')));
        console.log('connected');
        const signal = AbortSignal.timeout(2000);
        await Promise.allSettled(handles.map((each) => each.result({ signal })));
    }"""

    with Runtime(project, name, cluster.urls).running("evaluate", [program]) as process:
        await read_until(process, "connected")
        cluster.freeze(leader)
        try:
            assert await asyncio.to_thread(process.wait, 45) == 0
        finally:
            cluster.thaw(leader)
