"""Agents on real processes, while workers and leaders are killed. A journal outside judges them."""

import asyncio
import itertools
import json
from collections import Counter, defaultdict
from pathlib import Path

import pytest

from quorate import Client
from tests.pydantic_ai import journalled_agents
from tests.pydantic_ai.journalled_agents import ROUNDS, TOKENS
from tests.seeds import IS_FIXED
from tests.waiting import wait_until

pytestmark = pytest.mark.faults

AGENTS, KILLS = (30, 3) if IS_FIXED else (200, 9)
CALLS = ROUNDS * 5 + 1  # In each round: the model, two searches, a question and a payment.


async def follow(handle, counts):
    """Approve each call, and return the tokens that the reader is left with."""
    tokens = []

    def restart():
        counts["restarts of readers"] += 1
        tokens.clear()

    async for value in handle.output(on_restart=restart):
        if isinstance(value, str):
            tokens.append(value)
        else:
            await handle.signal(value.signal, True, id=value.signal)
    return tokens


async def kill_in_turn(cluster, journal, counts):
    """Kill a worker, another worker and the leader, at even distances in the journal."""
    workers = itertools.cycle(cluster.worker_names)
    for kill in range(1, KILLS + 1):

        async def is_due(lines=AGENTS * CALLS * kill // (KILLS + 1)):
            return journal.read_bytes().count(b"\n") >= lines

        await wait_until(is_due, what="more calls", timeout_seconds=300)
        if kill % 3:
            await cluster.kill(name := next(workers))
            await cluster.start_worker(name)
        else:
            async with Client(cluster.urls) as client:
                await cluster.kill(name := (await client.cluster())["leader"])
            await cluster.start_node(name)
        counts["killed workers" if kill % 3 else "killed leaders"] += 1


def judge(lines, tokens):
    """Check the journal of one agent, and the tokens that its reader has got."""
    runs = defaultdict(list)
    for line in lines:
        runs[line["call"]].append(line)
    assert len(runs) == CALLS
    for call, repeated in runs.items():
        assert len({(each["key"], each.get("signal")) for each in repeated}) == 1, call
    assert len({each[0]["key"] for each in runs.values()}) == CALLS

    # A call is saved once the model gets its nonce. Had it run again, it would have a newer one.
    last = {call: repeated[-1]["nonce"] for call, repeated in runs.items()}
    rounds = {call: int(call.split()[-1].partition(".")[0]) for call in runs}
    for number in range(ROUNDS + 1):
        earlier = sorted(last[e] for e in runs if rounds[e] < number and not e.startswith("ask"))
        assert all(each["got"] == earlier for each in runs[f"model {number}"]), number
    # A question has no result. It is saved before its payment begins.
    order = [line["call"] for line in lines]
    for call in (each for each in runs if each.startswith("pay")):
        assert f"ask {call}" not in order[order.index(call) :]

    models = [last[f"model {number}"] for number in range(ROUNDS + 1)]
    assert tokens == [f"{nonce}.{token} " for nonce in models for token in range(TOKENS)]


async def test_agents_repeat_no_saved_call(start_cluster, tmp_path, monkeypatch):
    journal, counts = tmp_path / "journal", Counter()
    journal.touch()
    monkeypatch.setenv("AGENTS_JOURNAL", str(journal))
    monkeypatch.chdir(Path(__file__).parents[2])
    modules = (journalled_agents.__name__,)
    cluster = await start_cluster(nodes=3, workers=2, modules=modules, slots=8, lease_seconds=5)

    async with Client(cluster.urls) as client:
        handles = [await client.submit(journalled_agents.buy) for _ in range(AGENTS)]
        readers = asyncio.gather(*(follow(each, counts) for each in handles))
        read, _ = await asyncio.gather(readers, kill_in_turn(cluster, journal, counts))
        warnings = [text for each in handles for text in (await each.task())["warnings"] or ()]

    lines = [json.loads(each) for each in journal.read_text().splitlines()]
    for handle, tokens in zip(handles, read, strict=True):
        judge([each for each in lines if each["task"] == handle.id], tokens)
    counts["calls that were cut off"] = len(lines) - AGENTS * CALLS
    print(dict(counts))  # noqa: T201 - For `pytest -s`.
    assert counts["calls that were cut off"] > 0
    assert warnings == []
