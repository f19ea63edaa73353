"""Searching tasks, and changing all that match, over HTTP and the client, against a real node."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta
from typing import Any

import aiohttp
import pytest
import pytest_asyncio

from quorate.client.blocking import BlockingClient
from quorate.client.client import Client
from quorate.client.errors import RequestRefused
from quorate.cluster.state_machine.read_only.searches import causes
from quorate.cluster.state_machine.read_only.searches import queries as task_queries
from quorate.gateway.resources import search_steps, searches
from quorate.protocol.wire.ids import new_id
from tests.gateway.calls import call

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def client(url: str) -> AsyncIterator[Client]:
    """The Python client, which uses `/connect`."""
    async with Client(url) as client:
        yield client


@pytest.fixture
def small_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let each step of a search examine one page of the index at most."""
    for module in (task_queries, causes):
        monkeypatch.setattr(module, "EXAMINED_MAX", 1)


async def submit(http: aiohttp.ClientSession, queue: str, **members: object) -> str:
    """Submit over HTTP, so that the data is stored as JSON."""
    body = {"type": "a", "data": None, "queue": queue, **members}
    return str((await call(http, "POST", "/tasks", **body))[1]["id"])


async def fail(client: Client, queue: str, *errors: str, type: str = "a") -> list[str]:  # noqa: A002 - The field's own name.
    """Create tasks that failed in all attempts with these errors, and return their ids in order."""
    session = await client.register(queues=[queue], types=[type], slots=len(errors))
    for _ in errors:
        await client.submit(type, None, queue=queue)
    leased = await client.lease(session["worker_id"], slots=len(errors), wait=5)
    for lease, error in zip(leased, errors, strict=True):
        await client.fail(lease["id"], lease["lease_token"], error, retry=False)
    await client.leave(session["worker_id"])
    return [lease["id"] for lease in leased]


async def finished(client: Client, operation_id: str) -> int:
    """Wait until the operation is finished, and return how many tasks it changed."""
    async with asyncio.timeout(10):
        while not (operation := await client.operation(operation_id))["finished"]:
            pass
    assert operation["total"] == operation["done"]
    return int(operation["done"])


async def found(client: Client, **filters: Any) -> list[str]:
    return [task["id"] async for task in client.tasks(**filters)]


@pytest.mark.usefixtures("small_steps")
async def test_tasks_are_found_by_all_their_metadata(
    http: aiohttp.ClientSession, client: Client, queue: str
) -> None:
    one = await submit(http, queue, meta={"customer": queue, "region": "eu"})
    other = await submit(http, queue, meta={"customer": queue, "region": "us"})
    await submit(http, queue)

    _, page = await call(http, "GET", f"/tasks?meta.customer={queue}&meta.region=eu")

    assert [task["id"] for task in page["tasks"]] == [one]
    assert await found(client, meta={"customer": queue}) == [other, one]


async def test_a_generated_client_searches_for_metadata_called_type(
    http: aiohttp.ClientSession, queue: str
) -> None:
    wanted = await submit(http, queue, meta={"type": queue})
    _, document = await call(http, "GET", "/openapi.json")

    _, page = await call(http, "GET", f"/tasks?meta[type]={queue}")

    parameters = document["paths"]["/tasks"]["get"]["parameters"]
    assert {each["name"] for each in parameters if each.get("style") == "deepObject"} == {
        "meta",
        "arguments",
    }
    assert [task["id"] for task in page["tasks"]] == [wanted]


@pytest.mark.parametrize(
    ("data", "text"),
    [
        ({"to": 'an "Umlaut": ü'}, '"Umlaut": ü'),
        (["a\nb"], "a\nb"),
        ({"order": 1234567}, "34567"),
        ({"name of a member": 1}, "of a mem"),
        ([1.25], "1.25"),
    ],
)
async def test_a_text_is_found_in_data_of_either_format(
    http: aiohttp.ClientSession, client: Client, queue: str, data: object, text: str
) -> None:
    packed = (await client.submit("a", data, queue=queue)).id
    written = await submit(http, queue, data=data)
    await submit(http, queue, data="ab nb 12345 true")

    assert await found(client, queue=queue, text=text) == [written, packed]


async def test_periods_include_their_beginning_and_not_their_end(
    http: aiohttp.ClientSession, client: Client, queue: str
) -> None:
    task_id = await submit(http, queue)
    created = datetime.fromisoformat((await client.task(task_id))["created_at"])
    later = created + timedelta(milliseconds=1)

    assert await found(client, queue=queue, created_after=created) == [task_id]
    assert await found(client, queue=queue, created_before=later) == [task_id]
    assert await found(client, queue=queue, created_before=created) == []
    assert await found(client, queue=queue, finished_after=created) == []
    # An unescaped + in a URL is a space.
    eastern = created.astimezone(UTC).isoformat()
    _, page = await call(http, "GET", f"/tasks?queue={queue}&created_after={eastern}")
    assert page["count"] == 1


async def test_an_age_counts_back_from_now(http, client, queue):
    task_id = await submit(http, queue)

    _, page = await call(http, "GET", f"/tasks?queue={queue}&created_after=1.5h")

    assert [each["id"] for each in page["tasks"]] == [task_id]
    assert await found(client, queue=queue, created_after=timedelta(days=7)) == [task_id]
    assert await found(client, queue=queue, created_before="7d") == []
    assert await found(client, queue=queue, created_before="999999999d") == []
    with pytest.raises(ValueError, match="is negative"):
        await found(client, created_before=timedelta(days=-7))


async def test_a_day_begins_at_midnight_utc(
    http: aiohttp.ClientSession, client: Client, queue: str
) -> None:
    task_id = await submit(http, queue)
    day = datetime.fromisoformat((await client.task(task_id))["created_at"]).date()

    assert await found(client, queue=queue, created_after=day) == [task_id]
    assert await found(client, queue=queue, created_after=str(day)) == [task_id]
    assert await found(client, queue=queue, created_before=day) == []


@pytest.mark.usefixtures("small_steps")
async def test_similar_errors_of_all_types_form_a_group(client: Client, queue: str) -> None:
    first, _ = await fail(client, queue, "Bad: 1\nline 1", "other")
    (last,) = await fail(client, queue, "Bad: 2\nline 2", type="b")

    listed = await client.error_groups(queue=queue, limit=1)

    (group,) = listed["groups"]
    assert (group["error_group"], group["count"], listed["others"]) == ("Bad: …", 2, 1)
    assert (group["last_task_id"], group["last_error"]) == (last, "Bad: 2")
    assert group["first_at"] == (await client.task(first))["finished_at"]
    assert group["last_at"] == (await client.task(last))["finished_at"]


async def test_an_action_with_the_removed_filter_is_refused(client: Client, queue: str) -> None:
    with pytest.raises(RequestRefused, match="error"):
        await client.call("delete_tasks", {"queue": queue, "error": "broken"})


@pytest.mark.parametrize("error", ["no file ….jpg", "no file 55.jpg\nthis line does not count"])
async def test_an_action_changes_all_tasks_of_a_group_and_no_others(
    client: Client, queue: str, error: str
) -> None:
    first, _, third, *_ = await fail(
        client, queue, "no file 1.jpg", "no file", "no file 2.jpg", "no file 3.png", ""
    )
    await fail(client, queue, "no file 4.jpg", type="b")

    count = await client.count_tasks("retry", queue=queue, type="a", error_group=error)
    done = await finished(
        client, await client.retry_tasks(queue=queue, type="a", error_group=error)
    )

    assert count == done == 2
    assert await found(client, queue=queue, status="pending") == [third, first]
    assert await client.count_tasks("retry", queue=queue, error_group="") == 1


@pytest.mark.usefixtures("small_steps")
async def test_a_dry_run_counts_what_an_action_then_changes(client: Client, queue: str) -> None:
    failed = await fail(client, queue, "broken", "timeout", "broken")
    cancelled = (await client.submit("a", None, queue=queue)).id
    await client.cancel(cancelled)

    count = await client.count_tasks("retry", queue=queue, text="broken")
    statuses = [(await client.task(id_))["status"] for id_ in failed]
    done = await finished(client, await client.retry_tasks(queue=queue, text="broken"))

    assert statuses == ["failed"] * 3
    assert count == done == 2
    assert await found(client, queue=queue, status="pending") == [failed[2], failed[0]]
    assert await client.count_tasks("retry", queue=queue) == 1
    assert await client.count_tasks("retry", queue=queue, status="cancelled") == 1


async def test_actions_change_what_matches_and_nothing_else(
    http: aiohttp.ClientSession, client: Client, queue: str
) -> None:
    ours = [await submit(http, queue, meta={"customer": "7"}) for _ in range(3)]
    other = await submit(http, queue, meta={"customer": "8"})

    cancelled = await finished(
        client, await client.cancel_tasks(queue=queue, meta={"customer": "7"})
    )
    statuses = [(await client.task(id_))["status"] for id_ in (*ours, other)]
    deleted = await finished(client, await client.delete_tasks(queue=queue, status="cancelled"))

    assert (cancelled, deleted) == (3, 3)
    assert statuses == ["cancelled"] * 3 + ["pending"]
    assert await found(client, queue=queue) == [other]


async def test_a_repeated_action_with_the_same_id_is_the_same_operation(
    http: aiohttp.ClientSession, queue: str
) -> None:
    body = {"id": new_id(), "queue": queue}

    first = await call(http, "POST", "/tasks/delete", **body)
    again = await call(http, "POST", "/tasks/delete", **body)
    status, problem = await call(http, "POST", "/tasks/cancel", **body)

    assert first == again == (202, {"operation": body["id"]})
    assert (status, problem["code"]) == (409, "operation_conflict")


@pytest.mark.parametrize(
    ("action", "body", "message"),
    [
        ("retry", {}, 'give at least one filter, or "all": true for all tasks'),
        ("delete", {"meta": {}}, "meta: must have at least one member"),
        ("delete", {"all": True, "type": "a"}, "all: cannot be combined with filters"),
        (
            "retry",
            {"status": "completed"},
            "status: must be one of failed, cancelled, expired, not",
        ),
        (
            "cancel",
            {"status": "completed"},
            "status: must be one of scheduled, blocked, pending, processing",
        ),
        (
            "delete",
            {"status": "processing"},
            "status: must be one of scheduled, blocked, pending, retrying",
        ),
        ("cancel", {"queue": 5, "dry_run": True}, "queue: must be 1 to 128 letters"),
        ("cancel", {"custommer": "5"}, "custommer: unknown field"),
    ],
)
async def test_an_action_that_cannot_be_meant_is_refused(
    http: aiohttp.ClientSession, action: str, body: dict[str, object], message: str
) -> None:
    status, problem = await call(http, "POST", f"/tasks/{action}", **body)

    assert status == 422
    assert message in problem["detail"]


@pytest.mark.parametrize(
    ("query", "message"),
    [
        ("meta=a", "meta: must be given as meta.NAME=value"),
        ("created_after=yesterday", "created_after: must be an RFC 3339 time"),
        ("created_after=2026-02-30", "not '2026-02-30': there is no 2026-02-30"),
        ("text=", "text: must have 1 to 1024 characters, has 0"),
    ],
)
async def test_a_wrong_filter_is_named(
    http: aiohttp.ClientSession, query: str, message: str
) -> None:
    status, problem = await call(http, "GET", f"/tasks?{query}")

    assert status == 422
    assert message in problem["detail"]


async def test_all_tasks_are_meant_if_the_request_says_so(
    http: aiohttp.ClientSession, queue: str
) -> None:
    await submit(http, queue)

    status, counted = await call(http, "POST", "/tasks/cancel", all=True, dry_run=True)

    assert status == 200
    assert counted["matching"] >= 1


@pytest.mark.usefixtures("small_steps")
async def test_a_page_that_takes_too_long_ends_early_and_its_cursor_goes_on(
    http: aiohttp.ClientSession, client: Client, queue: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    task_id = await submit(http, queue)
    body = {"tasks": [{"type": "a", "data": None, "queue": f"{queue}-other"}] * 600}
    await call(http, "POST", "/tasks/batch", **body)
    monkeypatch.setattr(searches, "PAGE_SECONDS", 0)

    _, first = await call(http, "GET", f"/tasks?text=none&queue={queue}-other")

    assert first["tasks"] == []
    assert first["next"] is not None
    assert await found(client, queue=queue) == [task_id]


@pytest.mark.usefixtures("small_steps")
async def test_a_search_that_never_ends_is_given_up(
    http: aiohttp.ClientSession, queue: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    body = {"tasks": [{"type": "a", "data": None, "queue": queue}] * 600}
    await call(http, "POST", "/tasks/batch", **body)
    monkeypatch.setattr(search_steps, "SEARCH_SECONDS", -1)

    status, problem = await call(http, "POST", "/tasks/cancel", queue=queue, dry_run=True)

    assert (status, problem["code"]) == (429, "overloaded")


async def test_the_blocking_client_searches_and_acts(url: str, queue: str) -> None:
    def work() -> tuple[int, list[Any]]:
        with BlockingClient(url) as client:
            client.submit("a", None, queue=queue)
            count = client.count_tasks("cancel", queue=queue)
            client.cancel_tasks(queue=queue)
            with pytest.raises(RequestRefused):
                client.delete_tasks()
            return count, client.error_groups(queue=queue)["groups"]

    assert await asyncio.to_thread(work) == (1, [])
