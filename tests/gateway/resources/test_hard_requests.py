"""Requests that are hard to refuse or to answer take a bounded number of steps in one turn."""

from __future__ import annotations

import weakref
from itertools import pairwise

import pytest

from quorate.client.client import Client
from quorate.client.connection import Connection
from quorate.client.errors import InvalidRequest
from quorate.gateway import time_slices
from quorate.protocol.validation import field_types
from quorate.protocol.wire.offload import free_gradually, run_on_thread
from tests.steps import counting_steps

pytestmark = pytest.mark.asyncio(loop_scope="module")

STEPS_MAX = 60_000


@pytest.fixture
def no_time(monkeypatch):
    """The time of an iteration is up after its first step, however fast the host is."""
    monkeypatch.setattr(time_slices, "SECONDS_MAX", -1)


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ([("Accept", "a;," * 2_700)] * 20, 406),
        ([("Content-Type", "application/json" + ";a=b" * 2_000)], 415),
    ],
    ids=["Accept", "Content-Type"],
)
async def test_a_long_header_is_refused_in_few_steps(http, headers, status) -> None:
    with counting_steps() as steps:
        async with http.post("/tasks", data=b"{}", headers=headers) as answer:
            assert answer.status == status

    assert steps.most_in_one_turn < STEPS_MAX


@pytest.mark.usefixtures("http")
async def test_a_call_with_many_parameters_is_refused_in_few_steps(url) -> None:
    parameters = {str(number): 0 for number in range(30_000)}

    async with Client(url) as client:
        with counting_steps() as steps, pytest.raises(InvalidRequest) as refused:
            await client.call("tasks", parameters)

    assert steps.most_in_one_turn < STEPS_MAX
    assert "30,000 parameters, the limit is 1,000" in str(refused.value)


@pytest.mark.parametrize("wrap", [list, lambda items: {"a": [items]}], ids=["list", "nested"])
async def test_an_error_message_reads_only_what_it_shows_of_a_value(wrap) -> None:
    class Item:
        def __repr__(self):
            return "0"

    value = wrap([Item()] * 10_000)

    with counting_steps() as steps, pytest.raises(field_types.Invalid) as refused:
        field_types.boolean(value)

    assert steps.total < 1_000
    assert refused.value.errors == (("", f"must be true or false, not {value!r:.64}"),)


@pytest.mark.slow
@pytest.mark.usefixtures("http")
async def test_schedules_of_one_message_are_not_all_checked_in_one_turn(url) -> None:
    def hard(number):
        cron = [f"*,{number},{minute} 2 * 3 0L" for minute in range(16)]
        task = {"type": "t", "data": 0}
        return {"name": f"hard-{number}", "cron": cron, "timezone": "Europe/Berlin", "task": task}

    connection = await Connection.open(url)
    with counting_steps() as steps:
        asked = [connection.ask("put_schedule", hard(number)) for number in range(10)]
        answers = [await each for each in asked]
    await connection.close()

    assert [(each.status, each.value["next"]) for each in answers] == [(201, [])] * 10
    assert steps.most_in_one_turn < STEPS_MAX


async def test_a_refused_body_is_freed_before_its_error_reaches_the_loop() -> None:
    class Body:
        pass

    def check(body):
        raise field_types.refused(f"not {type(body)}")

    def refuse():
        body = Body()
        alive.add(body)
        try:
            check(body)
        except field_types.Invalid:
            raise ValueError("refused") from None

    alive = weakref.WeakSet()

    with pytest.raises(ValueError, match="refused") as _kept:
        await run_on_thread(refuse)

    assert not alive


async def test_the_values_of_a_body_are_freed_in_separate_steps() -> None:
    class Value:
        def __del__(self):
            freed_at.append(steps.total)

    freed_at, shared = [], [1]
    body = {"data": [{"a": [Value()]} for _ in range(10)], "shared": shared}

    with counting_steps() as steps:
        free_gradually(body)

    assert len(freed_at) == 10
    assert all(later - earlier > 2 for earlier, later in pairwise(freed_at))
    assert (body, shared) == ({}, [1])


@pytest.mark.usefixtures("http")
async def test_queues_with_many_tenants_are_listed_in_few_steps(url) -> None:
    weights = {f"tenant-{number}": 2 for number in range(1_000)}
    async with Client(url) as client:
        for number in range(10):
            await client.set_queue(f"weighted-{number}", tenant_weights=weights)

        with counting_steps() as steps:
            queues = await client.queues()

    assert sum(queue["settings"]["tenant_weights"] == weights for queue in queues) == 10
    assert steps.most_in_one_turn < 10_000


@pytest.mark.slow
@pytest.mark.usefixtures("http", "no_time")
@pytest.mark.parametrize(
    ("name", "more"), [("tasks", {}), ("error_groups", {}), ("delete_tasks", {"dry_run": True})]
)
async def test_searches_of_one_message_do_not_all_start_in_one_turn(url, name, more) -> None:
    async def most_steps(count):
        with counting_steps() as steps:
            asked = [connection.ask(name, search) for _ in range(count)]
            assert [(await each).status for each in asked] == [200] * count
        return steps.most_in_one_turn

    search = {"queue": f"searched-{name}", "text": "absent", **more}
    connection = await Connection.open(url)
    tasks = [{"type": "t", "data": 0, "queue": search["queue"]}] * 300
    await connection.ask("submit_batch", {"tasks": tasks})
    if name == "error_groups":
        worker = await connection.ask("register", {"queues": [search["queue"]], "slots": 300})
        leased = await connection.ask("lease", {"id": worker.value["worker_id"], "max": 300})
        reports = [{"id": t["id"], "lease_token": t["lease_token"]} for t in leased.value["tasks"]]
        for failed in [connection.ask("fail", r | {"error": "e", "retry": False}) for r in reports]:
            await failed

    one, ten = await most_steps(1), await most_steps(10)
    await connection.close()

    assert ten < 3 * one


@pytest.mark.slow
@pytest.mark.usefixtures("http", "no_time")
async def test_a_long_page_of_the_log_is_written_in_several_turns(url) -> None:
    async with Client(url) as client:
        for number in range(300):
            await client.call("submit", {"type": "t", "data": number})

        with counting_steps() as steps:
            page = await client.call("cluster_log", {"limit": 300, "events": True})

    assert len(page["entries"]) == 300
    assert steps.most_in_one_turn < steps.total / 2
