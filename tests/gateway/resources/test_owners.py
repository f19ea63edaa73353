"""Owners of limits, queues and schedules over HTTP, and the list of unknown limits."""

from __future__ import annotations

import pytest

from tests.gateway.calls import call
from tests.gateway.resources.test_flow_control import submit

pytestmark = pytest.mark.asyncio(loop_scope="module")

TASK = {"type": "t", "data": None}
SETTINGS = {
    "limits": ({"concurrency": 1}, {"concurrency": 2}),
    "queues": ({"weight": 2}, {"weight": 3}),
    "schedules": ({"every": 10**7, "task": TASK}, {"every": 10**8, "task": TASK}),
}


@pytest.mark.parametrize("kind", SETTINGS)
async def test_an_item_is_owned_shared_and_deleted_with_its_last_owner(http, queue, kind):
    path, (settings, others) = f"/{kind}/{queue}", SETTINGS[kind]

    await call(http, "PUT", path, **settings, owners=["shop"])
    status, problem = await call(http, "PUT", path, **others, owners=["mail"])
    _, shared = await call(http, "PUT", path, **settings, owners=["mail"])
    left = [await call(http, "POST", f"{path}/disown", owners=[each]) for each in ("shop", "mail")]
    _, page = await call(http, "GET", f"/{kind}")

    assert (status, problem["code"]) == (409, "owned_by_others")
    assert shared["owners"] == ["mail", "shop"]
    assert left == [
        (200, {"owners": ["mail"], "deleted": False}),
        (200, {"owners": [], "deleted": True}),
    ]
    assert queue not in [each["name"] for each in page[kind]]


async def test_a_limit_that_exists_is_returned_as_it_is(http, queue):
    answers = [
        await call(http, "PUT", f"/limits/{queue}", concurrency=number, only_if_missing=True)
        for number in (1, 2)
    ]

    assert [(status, limit["concurrency"]) for status, limit in answers] == [(201, 1), (200, 1)]


async def test_an_unknown_limit_is_listed_until_it_exists_and_then_stays(http, queue):
    await call(http, "PUT", f"/queues/{queue}")  # This waits for the newest rules.
    _, task = await submit(http, queue, limits={"crn": 1})

    _, before = await call(http, "GET", "/limits")
    await call(http, "PUT", "/limits/crn", concurrency=1)
    _, after = await call(http, "GET", "/limits")
    status, refused = await call(http, "DELETE", "/limits/crn")

    assert (status, refused["code"]) == (409, "limit_in_use")
    assert before["unknown"] == [
        {"name": "crn", "queue": queue, "task_id": task["id"], "type": "t"}
    ]
    assert after["unknown"] == []
