"""A task's output on real processes, while the leader is killed."""

from pathlib import Path

import pytest

from quorate import Client

VALUES = 10_000


@pytest.mark.long
async def test_emitted_values_arrive_in_order_and_once_through_a_killed_leader(
    start_cluster, tmp_path, monkeypatch
):
    monkeypatch.chdir(Path(__file__).parents[1])
    modules = ("tests.worker.emitting_handlers",)
    cluster = await start_cluster(nodes=3, workers=1, modules=modules, keep_logs=True)
    gate, got = tmp_path / "gate", []
    async with Client(cluster.urls) as client:
        leader = (await client.cluster())["leader"]

    # The reader begins on the leader, so that it has to change its node too.
    async with Client([cluster.places[leader].url, *cluster.urls]) as client:
        handle = await client.submit("count", {"until": VALUES, "gate": str(gate)})
        async for value in handle.output():
            got.append(value)
            if len(got) == VALUES // 10:
                await cluster.kill(leader)
                gate.touch()

        assert got == list(range(VALUES))
        logs = await client.call("task_logs", {"id": handle.id})
        assert [line["message"] for line in logs["lines"]] == ["counted"]
        assert (await handle.task())["deliveries"] == 1
        assert (await client.cluster())["leader"] != leader
