"""Agents on real workers keep to their rates while a leader and a worker are killed.

The judge knows only the times at which the functions were called. `pytest -s` shows its figures.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_left

import pytest

from quorate import Client
from tests.pydantic_ai import limited_agents as agents
from tests.waiting import until
from tests.worker.steps.trail import noted

pytestmark = pytest.mark.faults

# The first tenant has so many agents that its own limit holds it back once the others have ended.
TENANTS = ["a"] * 13 + ["b"] * 7 + ["c"] * 5
PER_TENANT, SHARED, PERIOD_SECONDS = 25, 60, 5
WINDOWS_PERIODS = (1, 2)


def most_within(times, seconds):
    return max(bisect_left(times, each + seconds) - at for at, each in enumerate(times))


def submissions():
    kinds = (agents.plain, agents.concurrent, agents.concurrent)
    for number, tenant in enumerate(TENANTS):
        agent = kinds[number % 3] if number else agents.in_process
        yield agent.using(tenant=tenant).submission()


async def reached(trail, count):
    await asyncio.to_thread(until, lambda: len(noted(trail)) >= count)


async def test_agents_of_three_tenants_exceed_no_limit(start_cluster, tmp_path, monkeypatch):
    trail, wanted = str(tmp_path / "trail"), len(TENANTS) * agents.CALLS
    monkeypatch.setenv("AGENTS_JOURNAL", trail)
    cluster = await start_cluster(
        nodes=3, workers=2, slots=4, lease_seconds=5, modules=(agents.__name__,)
    )
    async with Client(cluster.urls) as client, asyncio.timeout(300):
        period = {"seconds": PERIOD_SECONDS}
        await client.set_limit("customer", rate={"count": PER_TENANT} | period, per="tenant")
        await client.set_limit("provider", rate={"count": SHARED} | period)
        handles = await client.submit_many(submissions())

        await reached(trail, wanted // 4)
        await cluster.kill((await client.cluster())["leader"])
        await reached(trail, wanted // 2)
        await cluster.kill("worker1")
        tasks = [await each.ended() for each in handles]

    calls = sorted((float(time), tenant) for time, tenant in (e.split(",") for e in noted(trail)))
    rates = dict.fromkeys(TENANTS, PER_TENANT) | {"all": SHARED}
    excesses = []
    for name, rate in rates.items():
        times = [time for time, tenant in calls if name in (tenant, "all")]
        most = {each: most_within(times, each * PERIOD_SECONDS) for each in WINDOWS_PERIODS}
        excesses += [(name, each, count) for each, count in most.items() if count > rate * each]
        used = len(times) / (times[-1] - times[0]) * PERIOD_SECONDS / rate
        print(f"{name}: {rate} a period, {used:.0%} used, at most {most}")  # noqa: T201
    leases = sum(each["deliveries"] for each in tasks)
    print(f"{len(calls)} calls, {leases / len(calls):.2f} leases for each")  # noqa: T201

    assert {each["status"] for each in tasks} == {"completed"}
    assert excesses == []
    assert wanted <= len(calls) <= wanted + cluster.settings.slots
    assert leases < 2 * len(calls)
