"""Limits, settings of queues, keys, tenants and unique tasks over HTTP, against a real node."""

from __future__ import annotations

import asyncio
from typing import Any

import aiohttp
import pytest

from quorate.client.client import Client
from quorate.client.errors import InvalidRequest
from quorate.protocol.wire.ids import new_id
from tests.gateway.calls import call
from tests.intervals import DECADE

pytestmark = pytest.mark.asyncio(loop_scope="module")

UNSET = {
    "max_concurrency": None,
    "rate": None,
    "max_length": None,
    "weight": 1,
    "tenant_concurrency": None,
    "tenant_rate": None,
    "tenant_weights": {},
}
SETTINGS = {
    "max_concurrency": 5,
    "rate": {"count": 10, "seconds": 60, "burst": 3},
    "max_length": 1_000,
    "weight": 2,
    "tenant_concurrency": 1,
    "tenant_rate": {"count": 1, "seconds": 1.5, "burst": 1},
    "tenant_weights": {"acme": 10},
}


@pytest.fixture
def name() -> str:
    """A name for a limit that no other test uses."""
    return f"limit-{new_id()}"


async def submit(http: aiohttp.ClientSession, queue: str, **members: object) -> Any:
    body = {"type": "t", "data": None, "queue": queue, **members}
    return await call(http, "POST", "/tasks", **body)


async def leased(http: aiohttp.ClientSession, queue: str, slots: int = 9) -> list[Any]:
    """Register a new worker of the queue, and return the tasks that it gets."""
    _, worker = await call(http, "POST", "/workers", queues=[queue], slots=slots)
    _, given = await call(http, "POST", f"/workers/{worker['worker_id']}/lease", max=slots)
    return list(given["tasks"])


async def test_a_queue_has_the_settings_that_were_sent(
    http: aiohttp.ClientSession, queue: str
) -> None:
    _, before = await call(http, "GET", f"/queues/{queue}")
    status, changed = await call(http, "PUT", f"/queues/{queue}", **SETTINGS)
    _, listed = await call(http, "GET", "/queues")

    assert before["settings"] == UNSET
    assert (status, changed["settings"]) == (200, SETTINGS)
    assert [each["settings"] for each in listed["queues"] if each["name"] == queue] == [SETTINGS]
    assert (changed["max_concurrency"], changed["max_length"], changed["weight"]) == (5, 1_000, 2)
    assert changed["rate_per_second"] == 0.166667


async def test_settings_that_are_left_out_are_removed(
    http: aiohttp.ClientSession, queue: str
) -> None:
    await call(http, "PUT", f"/queues/{queue}", **SETTINGS)
    _, fewer = await call(http, "PUT", f"/queues/{queue}", max_length=7, rate=None)
    _, none = await call(http, "PUT", f"/queues/{queue}")

    assert fewer["settings"] == UNSET | {"max_length": 7}
    assert none["settings"] == UNSET


async def test_simultaneous_changes_keep_each_other(url: str, queue: str, name: str) -> None:
    async with Client(url) as client:
        await client.set_limit(name, concurrency=1)

        await asyncio.gather(
            *(client.set_queue(queue, **{setting: value}) for setting, value in SETTINGS.items()),
            client.set_queue(queue, tenant_weights={"other": 2}),
            client.set_limit(name, concurrency=2),
            client.set_limit(name, per="tenant"),
        )

        weights = {"tenant_weights": {"acme": 10, "other": 2}}
        assert (await client.queue(queue))["settings"] == SETTINGS | weights
        limit = await client.limit(name)
        assert (limit["concurrency"], limit["per"]) == (2, "tenant")
        reset = await client.set_queue(queue, tenant_weights={"acme": 1})
        assert reset["settings"]["tenant_weights"] == {"other": 2}
        assert (await client.set_queue(queue, **dict.fromkeys(UNSET)))["settings"] == UNSET
        with pytest.raises(InvalidRequest, match="give concurrency, rate, or both"):
            await client.set_limit(name, concurrency=None)


@pytest.mark.slow
async def test_a_page_of_queues_with_many_tenants_is_shorter(http: aiohttp.ClientSession) -> None:
    weights = {f"{place:03}" + "日" * 125: 2 for place in range(1_000)}
    names = [f"weighted-{place:02}" for place in range(16)]
    for queue in names:
        assert (await call(http, "PUT", f"/queues/{queue}", tenant_weights=weights))[0] == 200

    _, page = await call(http, "GET", "/queues?cursor=qweighted-")
    for queue in names:
        await call(http, "PUT", f"/queues/{queue}")

    assert 0 < page["count"] < 16
    assert page["next"] == f"q{page['queues'][-1]['name']}"


async def test_a_full_queue_refuses_tasks(http: aiohttp.ClientSession, queue: str) -> None:
    await call(http, "PUT", f"/queues/{queue}", max_length=1)
    first, _ = await submit(http, queue)
    status, problem = await submit(http, queue)

    assert (first, status, problem["code"]) == (201, 429, "queue_full")


async def test_a_limit_is_created_replaced_and_deleted(
    http: aiohttp.ClientSession, name: str
) -> None:
    rate = {"count": 10, "seconds": 60, "burst": 1}
    created = await call(http, "PUT", f"/limits/{name}", rate=rate, per="tenant")
    replaced = await call(http, "PUT", f"/limits/{name}", concurrency=2)
    read = await call(http, "GET", f"/limits/{name}")
    deleted = await call(http, "DELETE", f"/limits/{name}")
    unknown = [await call(http, method, f"/limits/{name}") for method in ("GET", "DELETE")]

    unpaused = {"paused_until": None, "paused_tenants": {}, "pauses": 0}
    about = {"name": name, "in_use": 0, "waiting": 0, "owners": [], **unpaused}
    assert created == (201, about | {"concurrency": None, "rate": rate, "per": "tenant"})
    assert replaced == read == (200, about | {"concurrency": 2, "rate": None, "per": None})
    assert deleted == (200, {"success": True})
    assert [(status, problem["code"]) for status, problem in unknown] == [
        (404, "limit_unknown")
    ] * 2


async def test_limits_are_listed_in_pages(http: aiohttp.ClientSession) -> None:
    names = sorted(f"list-{new_id()}" for _ in range(3))
    for name in names:
        await call(http, "PUT", f"/limits/{name}", concurrency=1)
    found: list[str] = []
    cursor = ""
    while cursor is not None:
        _, page = await call(http, "GET", f"/limits?limit=2{cursor and '&cursor=' + cursor}")
        found += [limit["name"] for limit in page["limits"]]
        cursor = page["next"]

    assert [name for name in found if name in names] == names
    assert found == sorted(found)


async def test_running_tasks_take_their_part_of_a_limit(
    http: aiohttp.ClientSession, queue: str, name: str
) -> None:
    await call(http, "PUT", f"/limits/{name}", concurrency=5)
    for _ in range(3):
        await submit(http, queue, limits={name: 2})

    running = await leased(http, queue)
    _, limit = await call(http, "GET", f"/limits/{name}")
    _, waiting = await call(http, "GET", f"/tasks?queue={queue}&status=pending")

    assert (len(running), limit["in_use"]) == (2, 4)
    assert [task["waiting_for"] for task in waiting["tasks"]] == [f"limit:{name}"]


async def test_a_task_shows_how_its_flow_is_controlled(
    http: aiohttp.ClientSession, queue: str
) -> None:
    given = {"key": "a", "tenant": "acme", "limits": {"none": 2}, "unique": 1.5}
    plain = {"key": None, "key_on_failure": None, "tenant": None, "limits": {}, "unique": None}

    _, controlled = await submit(http, queue, **given)
    held = {"key": "b", "key_on_failure": "hold", "unique": "waiting"}
    _, holding = await submit(http, queue, data=1, **held)
    _, other = await submit(http, queue, data=2)

    assert controlled.items() >= (given | {"key_on_failure": "continue"}).items()
    assert holding.items() >= held.items()
    assert other.items() >= plain.items()


async def test_an_equal_task_is_not_submitted_again(
    http: aiohttp.ClientSession, url: str, queue: str
) -> None:
    data = {"a": 1, "b": 2}
    _, first = await submit(http, queue, data=data, unique="unfinished")
    status, again = await submit(http, queue, data={"b": 2, "a": 1}, unique="unfinished")
    async with Client(url) as client:
        handle = await client.submit("t", data, queue=queue, unique="unfinished")

    assert (status, again["duplicate"], again["id"]) == (200, True, first["id"])
    assert (handle.is_duplicate, handle.id) == (True, first["id"])


async def test_tasks_of_one_key_run_one_at_a_time(http: aiohttp.ClientSession, queue: str) -> None:
    _, first = await submit(http, queue, key="a")
    _, second = await submit(http, queue, key="a")
    _, other = await submit(http, queue, key="b")

    running = await leased(http, queue)
    _, waiting = await call(http, "GET", f"/tasks/{second['id']}")

    assert [task["id"] for task in running] == [first["id"], other["id"]]
    assert waiting["waiting_for"] == "key"


async def test_a_schedule_controls_the_flow_of_its_tasks(
    http: aiohttp.ClientSession, queue: str
) -> None:
    flow = {"key": "a", "key_on_failure": "hold", "tenant": "acme", "unique": "waiting"}
    task = {"type": "t", "data": None, "queue": queue, "limits": {"openai": 1}, **flow}
    _, schedule = await call(http, "PUT", f"/schedules/{queue}", every=DECADE, task=task)
    again = await call(http, "PUT", f"/schedules/{queue}", every=DECADE, task=schedule["task"])
    _, run = await call(http, "POST", f"/schedules/{queue}/run")

    assert schedule["task"] == task
    assert again[1]["change"] == "none"
    assert run.items() >= task.items()


@pytest.mark.parametrize(
    ("path", "body", "said"),
    [
        ("queues", {"max_concurrency": 0}, "max_concurrency: must be an integer from 1 to 1000000"),
        (
            "queues",
            {"rate": 5},
            'rate: the rate, such as {"count": 10, "seconds": 60}, must be an object',
        ),
        ("queues", {"rate": {"count": 5}}, "rate.seconds: is required"),
        ("queues", {"rate": {"count": 5, "seconds": 0.1}}, "rate.seconds: must be a number from 1"),
        ("queues", {"weight": 1_001}, "weight: must be an integer from 1 to 1000"),
        ("queues", {"tenant_weights": {"a": 0}}, "tenant_weights.a: must be an integer from 1"),
        ("queues", {"concurrency": 5}, "concurrency: unknown field"),
        ("limits", {"concurrency": 5, "per": "queue"}, "per: must be one of tenant"),
        ("limits", {"concurrency": None}, "give concurrency, rate, or both"),
        ("limits", {"max_concurrency": 5}, "max_concurrency: unknown field"),
    ],
)
async def test_invalid_settings_are_refused(
    http: aiohttp.ClientSession, path: str, body: dict[str, object], said: str
) -> None:
    status, problem = await call(http, "PUT", f"/{path}/a", **body)

    assert status == 422
    assert problem["detail"].startswith(said)
