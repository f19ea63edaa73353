"""The options of `@task` apply to every submission of the type, from any client."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

import aiohttp
import pytest

from quorate import Client, GiveUp
from quorate.protocol.wire.ids import new_id
from quorate.testing.cluster import MemoryCluster
from quorate.worker.context import Context
from quorate.worker.tasks import task
from tests.worker.working import working


@task(
    "pay",
    queue="money",
    max_attempts=1,
    priority="high",
    timeout=9,
    meta={"team": "finance"},
    backoff={"initial": 2},
)
async def pay(context: Context, cents: int) -> list[Any]:
    return [context.queue, dict(context.meta), cents]


@task("pay", queue="bank")
async def pay_by_bank(context: Context, _cents: int) -> str:
    return context.queue


@task("pay")
async def pay_anyhow(context: Context, _cents: int) -> str:
    return context.queue


@pytest.fixture
def url(quorate_cluster: MemoryCluster) -> str:
    return quorate_cluster.url


@pytest.fixture
async def http(url: str) -> AsyncIterator[aiohttp.ClientSession]:
    async with aiohttp.ClientSession(url) as session:
        yield session


async def submit(http: aiohttp.ClientSession, **members: Any) -> tuple[int, dict[str, Any]]:
    """The status and object that `POST /tasks` returns."""
    async with http.post("/tasks", json={"type": "pay", "data": 5, **members}) as response:
        return response.status, await response.json()


async def ended(http: aiohttp.ClientSession, task_id: str) -> dict[str, Any]:
    async with http.get(f"/tasks/{task_id}?wait=10") as response:
        answer: dict[str, Any] = await response.json()
        return answer


async def test_one_attempt_holds_for_a_task_that_came_before_any_worker(url, http):
    @task("pay", max_attempts=1)
    async def pay_once(_cents: int) -> None:
        raise ConnectionError

    _, submitted = await submit(http)

    async with working(url, pay_once):
        dead = await ended(http, submitted["task_id"])

    assert (dead["status"], dead["deliveries"]) == ("failed", 1)


async def test_a_submission_by_hand_has_the_options_of_its_type(
    url: str, http: aiohttp.ClientSession
) -> None:
    async with working(url, pay, queues=["money"]) as worker:
        await worker.joined()
        _, submitted = await submit(http)
        task = await ended(http, submitted["task_id"])

    assert task["result"] == ["money", {"team": "finance"}, 5]
    assert (task["queue"], task["max_attempts"], task["priority"]) == ("money", 1, 7)
    assert (task["timeout"], task["backoff"]["initial"], task["meta"]) == (
        *(9, 2),
        {"team": "finance"},
    )


async def test_they_are_remembered_after_the_worker_has_left(
    url: str, http: aiohttp.ClientSession
) -> None:
    async with working(url, pay) as worker:
        await worker.joined()

    _, submitted = await submit(http, max_attempts=3)

    assert (submitted["queue"], submitted["max_attempts"]) == ("money", 3)


async def test_a_repeated_body_is_the_same_task_though_the_options_changed(
    url: str, http: aiohttp.ClientSession
) -> None:
    same: dict[str, Any] = {"id": new_id(), "idempotency_key": new_id()}
    async with working(url, pay) as worker:
        await worker.joined()
    await submit(http, **same)
    async with working(url, pay_by_bank) as worker:
        await worker.joined()

    repeated = await submit(http, **same)
    by_id = await submit(http, id=same["id"])
    other = await submit(http, id=same["id"], queue="money")
    other_of_key = await submit(http, idempotency_key=same["idempotency_key"], queue="money")

    assert (repeated[0], repeated[1]["queue"], by_id[0]) == (200, "money", 200)
    assert (other[1]["code"], other_of_key[1]["code"]) == ("id_conflict", "idempotency_conflict")


async def test_a_type_whose_newest_handler_has_no_options_has_none(
    url: str, http: aiohttp.ClientSession
) -> None:
    for handler in (pay, pay_anyhow):
        async with working(url, handler) as worker:
            await worker.joined()

    assert (await submit(http))[1]["queue"] == "default"


async def test_what_the_submitting_program_itself_says_wins(url: str) -> None:
    async with working(url, pay) as worker, Client(url) as client:
        await worker.joined()

        handle = await client.submit(pay_by_bank, 5)

        task = await handle.task()
        assert (task["queue"], task["max_attempts"]) == ("bank", 1)


async def test_a_worker_of_another_language_says_them_in_its_registration(
    http: aiohttp.ClientSession,
) -> None:
    described = {"types": ["pay"], "options": {"pay": {"queue": "money", "ttl": 60}}}
    async with http.post("/workers", json=described) as response:
        assert response.status == 201

    _, submitted = await submit(http)

    assert (submitted["queue"], submitted["ttl"]) == ("money", 60)


async def test_a_wrong_option_is_refused_by_its_name(http: aiohttp.ClientSession) -> None:
    described = {"options": {"pay": {"max_attempts": 0, "delay": 1}}}
    async with http.post("/workers", json=described) as response:
        errors = {error["field"]: error["message"] for error in (await response.json())["errors"]}

    assert errors == {
        "options.pay.max_attempts": "must be an integer from 1 to 1000, not 0",
        "options.pay.delay": "unknown field",
    }


def test_a_resumed_task_gets_the_longer_timeout_of_its_type(quorate_cluster):
    def deploy(timeout):
        @task("report", timeout=timeout)
        def report() -> None:
            raise GiveUp("too slow")

        quorate_cluster.stop_workers()
        quorate_cluster.serve(report)
        return report

    submit = deploy(10).using(idempotency_key="may").submit
    handle = submit()
    for declared, expected in ((60, 60), (30, 60)):
        handle.ended(timeout=30)
        deploy(declared)
        assert handle.resume()["timeout"] == expected
    assert submit().id == handle.id
