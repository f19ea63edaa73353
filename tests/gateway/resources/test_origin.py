"""The option `origin`: the task whose handler submitted a task."""

import pytest

from quorate.client.client import Client
from quorate.protocol.wire.ids import new_id
from tests.gateway.calls import call

pytestmark = pytest.mark.asyncio(loop_scope="module")


async def submit(http, **options):
    return await call(http, "POST", "/tasks", type="a", data=None, **options)


async def test_tasks_are_found_by_their_origin(http, url):
    origin = new_id()
    _, child = await submit(http, origin=origin.upper())
    await submit(http, origin=new_id())
    _, other = await submit(http)

    async with Client(url) as client:
        found = (await client.tasks_page(origin=origin))["tasks"]

    assert [task["id"] for task in found] == [child["id"]]
    assert (child["origin"], other["origin"]) == (origin, None)


async def test_tasks_are_cancelled_by_their_origin(http):
    origin = new_id()
    _, child = await submit(http, origin=origin)
    _, other = await submit(http)

    await call(http, "POST", "/tasks/cancel", origin=origin)

    assert (await call(http, "GET", f"/tasks/{child['id']}?wait=10"))[1]["status"] == "cancelled"
    assert (await call(http, "GET", f"/tasks/{other['id']}"))[1]["status"] == "pending"


@pytest.mark.parametrize("name", ["id", "idempotency_key"])
@pytest.mark.parametrize(
    "again",
    [{}, {"origin": new_id()}, {"origin": new_id(), "origin_tenant": "acme"}],
    ids=["none", "another", "of a tenant"],
)
async def test_a_repeated_submission_may_have_another_origin(http, name, again):
    origin, named = new_id(), {name: new_id()}
    _, first = await submit(http, origin=origin, **named)

    status, second = await submit(http, **again, **named)

    assert (status, second["id"], second["origin"]) == (200, first["id"], origin)


async def test_a_debounced_submission_without_an_origin_tenant_can_be_repeated(http):
    named = {"debounce": 600, "unique_key": new_id(), "idempotency_key": new_id()}
    _, first = await submit(http, **named)

    status, second = await submit(http, origin_tenant="acme", **named)

    assert (status, second["id"]) == (200, first["id"])


async def test_the_named_tenant_counts_before_that_of_a_dependency(http, url):
    tenant = new_id()
    _, needed = await submit(http, tenant=new_id())
    _, derived = await submit(http, origin_tenant=tenant, depends_on=[needed["id"]])

    async with Client(url) as client:
        assert [task["id"] async for task in client.tasks(tenant=tenant)] == [derived["id"]]


async def test_an_origin_must_be_an_id(http):
    status, problem = await submit(http, origin="7")

    assert (status, problem["errors"][0]["field"]) == (422, "origin")


async def test_a_schedule_has_no_origin(http):
    task = {"type": "a", "data": None, "origin": new_id()}

    status, problem = await call(http, "PUT", "/schedules/a", every=60, task=task)

    assert (status, problem["errors"][0]["field"]) == (422, "task.origin")
