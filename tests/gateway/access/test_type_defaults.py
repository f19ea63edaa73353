"""A token for some queues is checked against what a task gets from its type, too."""

import asyncio

import aiohttp
import pytest
import pytest_asyncio

from quorate.client.client import Client
from quorate.client.errors import RequestRefused
from tests.gateway.access.conftest import bearer
from tests.gateway.calls import call
from tests.gateway.runs import Run
from tests.intervals import DECADE

pytestmark = pytest.mark.asyncio(loop_scope="module")

HOOK = {"type": "hook", "queue": "payroll.hooks"}
META = {"account": "payroll-1"}


@pytest_asyncio.fixture(loop_scope="module")
async def shop(guarded, queue):
    """An HTTP client whose token is valid for the queues that begin with *queue*."""
    token = guarded.issue("shop", ["operate", "submit", "work"], [f"{queue}*"])
    async with aiohttp.ClientSession(guarded.url, headers=bearer(token)) as session:
        yield session
    guarded.revoke("shop")


async def set_options(http, type_, **options):
    assert (await call(http, "POST", "/types/options", options={type_: options}))[0] == 200


async def notifications_of(http, task_id):
    await call(http, "DELETE", f"/tasks/{task_id}")
    return [
        task["queue"] for task in (await call(http, "GET", f"/tasks?origin={task_id}"))[1]["tasks"]
    ]


@pytest.mark.parametrize(
    "options",
    [
        {"notify": HOOK, "meta": META},
        {"notify": {"type": "payroll-hook"}},
        {"queue": "payroll", "meta": META},
    ],
)
async def test_no_way_to_submit_takes_the_hidden_options_of_a_type(shop, http, queue, options):
    await set_options(http, "payroll-hook", queue="payroll.hooks")
    await set_options(http, queue, **options)
    task = {"type": queue, "data": 1, "queue": queue}
    run = await Run(shop, queue).start()

    answers = [
        await call(shop, "POST", "/tasks", **task),
        await call(shop, "POST", "/tasks/batch", tasks=[task | {"type": "t"}, task]),
        await call(shop, "PUT", f"/schedules/{queue}", every=DECADE, task=task),
        await call(shop, "PUT", f"/schedules/{queue}", every=DECADE, task=task, dry_run=True),
        await run.add({"name": "child#1", "task": task}),
    ]

    assert [status for status, _ in answers] == [403] * 5
    assert "payroll" not in str(answers)


async def test_of_submissions_in_one_message_only_the_forbidden_one_fails(guarded, http, queue):
    await set_options(http, queue, notify=HOOK)

    async with Client(guarded.url, token=guarded.issue("app", ["submit"], [queue])) as client:
        both = [client.submit(type_, 1, queue=queue) for type_ in ("t", queue)]
        accepted, refused = await asyncio.gather(*both, return_exceptions=True)

    assert not isinstance(accepted, Exception)
    assert isinstance(refused, RequestRefused)
    assert "`notify`" in str(refused)


async def test_a_task_with_its_own_notify_and_meta_gets_the_other_options(shop, http, queue):
    await set_options(http, queue, queue="payroll", notify=HOOK, meta=META, priority=7)
    own = {"notify": {"type": "none", "on": []}, "meta": {"order": "1"}}

    status, task = await call(shop, "POST", "/tasks", type=queue, data=1, queue=queue, **own)

    assert (status, task["priority"], await notifications_of(http, task["id"])) == (201, 7, [])
    assert "payroll" not in str(task)


async def test_a_notification_does_not_take_the_meta_of_a_hidden_type(shop, http, queue):
    await set_options(http, queue, queue="payroll", meta=META)
    notify = {"type": queue, "queue": queue}

    status, _ = await call(shop, "POST", "/tasks", type="t", data=1, queue=queue, notify=notify)

    assert status == 403


async def test_in_its_own_queue_a_type_notifies_a_hidden_queue_without_naming_it(shop, http, queue):
    await set_options(http, queue, queue=queue, notify=HOOK, meta={"team": "shop"})
    task = {"type": queue, "data": 1}

    _, submitted = await call(shop, "POST", "/tasks", **task)
    _, grouped = await call(shop, "POST", "/tasks", **task)  # The connection is known by now.
    _, schedule = await call(shop, "PUT", f"/schedules/{queue}", every=DECADE, task=task)
    _, listed = await call(shop, "GET", f"/tasks?queue={queue}&limit=1000")

    assert submitted["meta"] == {"team": "shop"}
    assert "payroll" not in str([submitted, grouped, schedule, listed])
    assert "payroll.hooks" in str(await call(http, "GET", f"/tasks/{submitted['id']}"))
    assert await notifications_of(http, submitted["id"]) == ["payroll.hooks"]


async def test_a_schedule_does_not_take_hidden_options_that_its_type_gets_later(shop, http, queue):
    task = {"type": queue, "data": 1, "queue": queue}
    await call(shop, "PUT", f"/schedules/{queue}", every=DECADE, task=task)
    await set_options(http, queue, queue="payroll", notify=HOOK, meta=META, priority=7)

    _, submitted = await call(shop, "POST", f"/schedules/{queue}/run")

    assert (submitted["priority"], await notifications_of(http, submitted["id"])) == (7, [])
    assert "payroll" not in str(submitted)


async def test_the_notification_of_a_type_stays_in_the_queue_that_was_checked(shop, http, queue):
    await set_options(http, f"{queue}.hook", queue=f"{queue}.hooks")
    await set_options(http, queue, notify={"type": f"{queue}.hook"})
    _, task = await call(shop, "POST", "/tasks", type=queue, data=1, queue=queue)

    await set_options(http, f"{queue}.hook", queue="payroll.hooks")

    assert await notifications_of(http, task["id"]) == [f"{queue}.hooks"]


async def test_a_worker_cannot_guess_the_hidden_queue_of_a_notification(shop, http, queue):
    await set_options(http, queue, notify=HOOK)

    _, worker = await call(
        shop, "POST", "/workers", queues=[queue], options={queue: {"notify": HOOK}}
    )

    assert worker.get("ignored_options") == [queue]
