"""Schedules over HTTP and on `/connect`, against a real node."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime, timedelta
from typing import Any

import aiohttp
import pytest

from quorate.client.client import Client
from quorate.protocol.wire.ids import new_id
from tests.gateway.calls import call

pytestmark = pytest.mark.asyncio(loop_scope="module")

REPORT = {"type": "report", "data": {"region": "eu"}}
WEEKDAYS = {"cron": "0 9 * * mon-fri", "timezone": "Europe/Berlin", "task": REPORT}


@pytest.fixture
def name() -> str:
    return f"schedule-{new_id()}"


async def put(http: aiohttp.ClientSession, name: str, **body: object) -> Any:
    return await call(http, "PUT", f"/schedules/{name}", **body)


async def refused(http: aiohttp.ClientSession, name: str, **body: object) -> str:
    """The message for the invalid fields of a request."""
    status, problem = await put(http, name, **(WEEKDAYS | body))
    assert status == 422
    return str(problem["detail"])


async def run(http: aiohttp.ClientSession, name: str, count: int) -> Any:
    """The schedule's tasks, newest first, once there are *count*."""
    async with asyncio.timeout(10):
        while True:
            _, page = await call(http, "GET", f"/tasks?schedule={name}")
            if page["count"] >= count:
                return page["tasks"]
            await call(http, "GET", f"/schedules/{name}")


async def test_a_schedule_is_created_and_the_same_body_changes_nothing(
    http: aiohttp.ClientSession, name: str
) -> None:
    status, schedule = await put(http, name, **WEEKDAYS, starts_at=None, ends_at=None)
    again = await put(http, name, **WEEKDAYS)

    moments = [datetime.fromisoformat(each) for each in schedule["next"]]
    assert (status, schedule["change"]) == (201, "created")
    assert (again[0], again[1]["change"]) == (200, "none")
    assert len(moments) == 5
    assert all(moment.weekday() < 5 and moment.hour in (7, 8) for moment in moments)
    assert {each: schedule[each] for each in WEEKDAYS} == WEEKDAYS
    assert (schedule["overlap"], schedule["catch_up"], schedule["jitter"]) == ("skip", "latest", 0)
    assert schedule["every"] is schedule["last"] is schedule["note"] is schedule["queued"] is None


async def test_a_replaced_schedule_shows_what_was_sent(
    http: aiohttp.ClientSession, name: str
) -> None:
    task = {
        **REPORT,
        "queue": "reports",
        "priority": 7,
        "meta": {"k": "v"},
        "requires": ["gpu"],
        "timeout": 5,
        "ttl": 60,
        "retention": 90,
        "max_attempts": 2,
        "argument": "region",
        "backoff": {"initial": 1, "multiplier": 3, "max": 9, "jitter": 0.5},
    }
    sent = {
        "cron": ["@hourly", "30 0 9 * * *"],
        "task": task,
        "overlap": "queue",
        "catch_up": "all",
        "jitter": 1.5,
        "timezone": "UTC",
        "starts_at": "2030-01-01T00:00:00.000Z",
        "ends_at": "2030-01-01T01:00:00.000Z",
    }
    await put(http, name, **WEEKDAYS)

    status, schedule = await put(http, name, **sent)

    assert (status, schedule["change"]) == (200, "updated")
    assert {each: schedule[each] for each in sent} == sent
    assert schedule["next"] == ["2030-01-01T00:00:00.000Z", "2030-01-01T01:00:00.000Z"]


async def test_a_dry_run_says_what_would_change(http: aiohttp.ClientSession, name: str) -> None:
    first = await put(http, name, **WEEKDAYS, dry_run=True)
    await put(http, name, **WEEKDAYS)
    second = await put(http, name, **WEEKDAYS, dry_run=True)
    third = await put(http, name, **WEEKDAYS, jitter=1, dry_run=True)

    assert [answer for _, answer in (first, second, third)] == [
        {"change": "created"},
        {"change": "none"},
        {"change": "updated"},
    ]


async def test_equal_data_in_another_encoding_are_the_same(
    http: aiohttp.ClientSession, url: str, name: str
) -> None:
    await put(http, name, **WEEKDAYS)
    async with Client(url) as client:
        schedule = await client.call("put_schedule", {"name": name, **WEEKDAYS})

    assert schedule["change"] == "none"


@pytest.mark.slow
async def test_a_schedule_runs(http: aiohttp.ClientSession, name: str) -> None:
    await put(http, name, every=1, task={**REPORT, "queue": name}, overlap="allow")

    newest, before = (await run(http, name, 2))[:2]
    _, schedule = await call(http, "GET", f"/schedules/{name}")
    _, events = await call(http, "GET", f"/tasks/{newest['id']}/events")
    await call(http, "DELETE", f"/schedules/{name}")

    moments = [datetime.fromisoformat(each["run_at"]) for each in (newest, before)]
    assert newest["schedule"] == name
    assert moments[0] - moments[1] == timedelta(seconds=1)
    assert moments[0] <= datetime.now(UTC)
    assert schedule["submitted"] >= 2
    assert schedule["last"]["at"] >= newest["run_at"]
    assert events["events"][0]["kind"] == "submitted"


async def test_a_worker_gets_the_moment(http: aiohttp.ClientSession, name: str) -> None:
    await put(http, name, **WEEKDAYS | {"task": {**REPORT, "queue": name}})
    status, task = await call(http, "POST", f"/schedules/{name}/run")
    _, worker = await call(http, "POST", "/workers", queues=[name])
    _, given = await call(http, "POST", f"/workers/{worker['worker_id']}/lease", max=1)

    assert status == 201
    assert (task["schedule"], task["success"]) == (name, True)
    assert given["tasks"][0]["scheduled_for"] == task["run_at"]


async def test_a_run_with_an_id_can_be_repeated(http: aiohttp.ClientSession, name: str) -> None:
    task_id = new_id()
    await put(http, name, **WEEKDAYS)
    first = await call(http, "POST", f"/schedules/{name}/run", id=task_id)
    again = await call(http, "POST", f"/schedules/{name}/run", id=task_id)

    assert (first[0], again[0]) == (201, 200)
    assert (again[1]["id"], again[1]["duplicate"]) == (task_id, True)


async def test_a_paused_schedule_has_no_next_moment(http: aiohttp.ClientSession, name: str) -> None:
    await put(http, name, **WEEKDAYS)
    _, paused = await call(http, "POST", f"/schedules/{name}/pause", note="holidays")
    _, resumed = await call(http, "POST", f"/schedules/{name}/resume")

    assert (paused["paused"], paused["note"], paused["next"]) == (True, "holidays", [])
    assert (resumed["paused"], resumed["note"], len(resumed["next"])) == (False, None, 5)


async def test_a_deleted_schedule_is_gone(http: aiohttp.ClientSession, name: str) -> None:
    await put(http, name, **WEEKDAYS)
    deleted = await call(http, "DELETE", f"/schedules/{name}")
    answers = [
        await call(http, "GET", f"/schedules/{name}"),
        await call(http, "DELETE", f"/schedules/{name}"),
        await call(http, "POST", f"/schedules/{name}/run"),
        await call(http, "POST", f"/schedules/{name}/pause"),
    ]

    assert deleted == (200, {"success": True})
    assert [(status, problem["code"]) for status, problem in answers] == [
        (404, "schedule_unknown")
    ] * 4


async def test_schedules_are_listed_in_pages(http: aiohttp.ClientSession) -> None:
    names = sorted(f"list-{new_id()}" for _ in range(3))
    for name in names:
        await put(http, name, **WEEKDAYS)
    found: list[str] = []
    cursor = ""
    while cursor is not None:
        _, page = await call(http, "GET", f"/schedules?limit=2{cursor and '&cursor=' + cursor}")
        found += [schedule["name"] for schedule in page["schedules"]]
        cursor = page["next"]

    assert [name for name in found if name in names] == names
    assert found == sorted(found)


@pytest.mark.slow
async def test_a_page_of_large_schedules_is_shorter(http: aiohttp.ClientSession) -> None:
    task = {"type": "t", "data": "x" * (1 << 20 - 1)}
    for number in range(16):
        await put(http, f"large-{number:02}", every=3_600, task=task)

    _, page = await call(http, "GET", "/schedules?cursor=slarge-")
    for number in range(16):
        await call(http, "DELETE", f"/schedules/large-{number:02}")

    assert 0 < page["count"] < 16
    assert page["next"] == f"s{page['schedules'][-1]['name']}"


@pytest.mark.parametrize(
    ("body", "said"),
    [
        (
            {"cron": "0 25 * * *"},
            (
                "cron: must be a cron expression such as '0 9 * * mon-fri', with five fields, "
                "or six with the seconds first, not '0 25 * * *': "
                "the hour must be from 0 to 23, not '25'"
            ),
        ),
        (
            {"cron": "0 " + "22-2," * 40 + "1 * * *"},
            "cron: has 409 characters once its ranges that wrap are split in two, the limit is 255",
        ),
        ({"cron": []}, "cron: must have 1 to 16 items, has 0"),
        ({"cron": 5}, "cron: must be a string"),
        ({"every": 60}, "give either cron or every"),
        ({"every": 0.5}, "every: must be a number from 1 to 315,360,000, not 0.5"),
        (
            {"timezone": "Europe/Atlantis"},
            "timezone: must be a time zone such as Europe/Berlin, not 'Europe/Atlantis'",
        ),
        ({"timezone": 1}, "timezone: must be a string"),
        ({"task": {"data": "t"}}, "task.type: is required"),
        ({"task": {**REPORT, "delay": 5}}, "task.delay: unknown field"),
        ({"overlap": "never"}, "overlap: must be one of skip, allow, queue, replace, not 'never'"),
        (
            {"starts_at": "2030-01-02T00:00:00Z", "ends_at": "2030-01-01T00:00:00Z"},
            "ends_at: must not be before starts_at",
        ),
    ],
)
async def test_an_invalid_schedule_is_refused(
    http: aiohttp.ClientSession, name: str, body: dict[str, object], said: str
) -> None:
    assert await refused(http, name, **body) == said


async def test_an_invalid_name_is_refused(http: aiohttp.ClientSession) -> None:
    status, problem = await put(http, "-", **WEEKDAYS)

    assert (status, problem["errors"][0]["field"]) == (422, "name")


async def test_moments_are_counted_in_the_metrics(http: aiohttp.ClientSession, name: str) -> None:
    await put(http, name, **WEEKDAYS)
    await call(http, "POST", f"/schedules/{name}/run")
    async with http.get("/metrics") as answer:
        lines = dict(line.rsplit(" ", 1) for line in (await answer.text()).splitlines())

    assert float(lines['quorate_schedules{status="active"}']) >= 1
    assert float(lines['quorate_schedule_moments_total{outcome="submitted"}']) >= 1
    assert float(lines['quorate_schedule_moments_total{outcome="missed"}']) >= 0


async def test_ranges_that_wrap_are_stored_without_wrapping(http, name) -> None:
    body = WEEKDAYS | {"cron": ["0 22-2 * nov-feb fri-mon", "0 9 * * sun-sun"]}

    _, created = await put(http, name, **body)
    _, again = await put(http, name, **body)

    assert created["cron"] == ["0 22-23,0-2 * nov-dec,jan-feb fri-sat,sun-mon", "0 9 * * sun"]
    assert again["change"] == "none"


async def test_an_interval_of_weeks_keeps_its_local_time(http, name):
    times = {"every": 14 * 86_400, "starts_at": "2100-10-24T00:30:00+02:00"}

    _, schedule = await put(http, name, **times, timezone="Europe/Berlin", task=REPORT)

    assert schedule["next"][:2] == ["2100-10-23T22:30:00.000Z", "2100-11-06T23:30:00.000Z"]


async def test_times_that_would_mean_something_else_are_refused(http, name):
    assert "use `every`" in await refused(http, name, cron="*/90 * * * *")
    assert "only to an interval of whole days" in await refused(http, name, cron=None, every=900)


@pytest.mark.parametrize("catch_up", [None, "none", "latest", "all"])
async def test_only_a_stated_catch_up_applies_to_pauses(http, name, catch_up):
    _, schedule = await put(http, name, **WEEKDAYS, catch_up=catch_up)

    assert schedule["catches_up_pauses"] is (catch_up in ("latest", "all"))
