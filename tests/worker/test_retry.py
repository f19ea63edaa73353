"""`Retry`, and what a handler's context says of its attempts."""

import asyncio
import contextlib
import logging
import pickle
from datetime import UTC, datetime, timedelta
from email import message_from_string

import pytest
import pytest_asyncio

from quorate import BlockingClient, Client, Context, Retry, TaskFailed
from quorate.cluster.replica import Replica
from quorate.cluster.settings import ReplicaSettings
from quorate.protocol.validation import task_options
from quorate.worker import retry
from quorate.worker.outcomes import failure
from quorate.worker.progress import Progress
from tests.gateway.conftest import serve_replica
from tests.waiting import wait_until
from tests.worker.retrying_handlers import crm, in_process, on_loop, on_thread
from tests.worker.working import working

HANDLERS = (on_loop, on_thread, in_process)
each_kind = pytest.mark.parametrize("handler", HANDLERS, ids=lambda each: each.function.__name__)
in_module_loop = pytest.mark.asyncio(loop_scope="module")
NEVER = {"initial": 3_600}  # A backoff that no test waits for.


@contextlib.asynccontextmanager
async def served(data, **settings):
    members = {"n1": "127.0.0.1:0"}
    replica = await Replica.start(
        ReplicaSettings(node_id="n1", members=members, data=data, http="127.0.0.1:0", **settings)
    )
    runner = await serve_replica(replica)
    url = f"http://127.0.0.1:{runner.addresses[0][1]}"
    try:
        async with Client(url) as client:
            await client.set_limit(crm.name, concurrency=5, per="tenant")
            async with working(url, *HANDLERS, slots=1):
                yield client
    finally:
        await runner.cleanup()
        await replica.stop()


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def client(tmp_path_factory):
    async with served(tmp_path_factory.mktemp("node")) as client:
        yield client


async def retrying(client, handle):
    async def is_retrying():
        return (await client.task(handle.id))["status"] == "retrying"

    await wait_until(is_retrying, what="the retry")
    return await client.task(handle.id)


@pytest.mark.slow
@in_module_loop
@each_kind
async def test_a_retry_replaces_the_backoff_and_uses_an_attempt(client, handler):
    options = {"backoff": NEVER, "max_attempts": 2, "tenant": "acme", "key": "k"}

    handle = await client.submit(handler.using(**options), 1, {"after": 0})

    assert await handle.result(timeout=60) == [2, 2, 2, True, "acme", "k"]


@in_module_loop
@each_kind
async def test_a_retry_in_the_last_attempt_fails_the_task_with_its_cause(client, handler):
    handle = await client.submit(handler.using(max_attempts=1), 1, {"after": 0})

    with pytest.raises(TaskFailed):
        await handle.result(timeout=60)

    task = await client.task(handle.id)
    assert task["error"] == "Retry: ConnectionError: 429"
    assert 'raise ConnectionError("429")' in task["exceptions"][0]["traceback"]


@in_module_loop
@each_kind
async def test_a_retry_that_does_not_count_is_no_failure(client, handler, caplog):
    choice = {"after": 0, "counts": False}

    handle = await client.submit(handler.using(backoff=NEVER, max_attempts=2), 3, choice)

    assert await handle.result(timeout=60) == [1, 4, 2, False, None, None]
    assert (await client.task(handle.id))["exceptions"] == []
    assert not [each for each in caplog.records if each.levelno >= logging.WARNING]


@in_module_loop
@each_kind
async def test_a_retry_pauses_the_limit_of_its_tenant(client, handler):
    tenant = handler.function.__name__
    choice = {"after": 600, "counts": False, "pause": "crm"}

    handle = await client.submit(handler.using(limits=[crm], tenant=tenant), 1, choice)

    task = await retrying(client, handle)
    assert task["waiting_detail"].endswith("later: ConnectionError: 429")
    assert (await client.limit("crm"))["paused_tenants"][tenant] == task["retry_at"]


@in_module_loop
async def test_a_limit_that_cannot_be_paused_leaves_the_rest_of_the_retry(client, caplog):
    choice = {"after": 0, "counts": False, "pause": "missing"}

    handle = await client.submit(on_loop.using(backoff=NEVER), 1, choice)

    assert (await handle.result(timeout=60))[:2] == [1, 2]
    assert "is retried without a pause" in caplog.text


@pytest.mark.slow
def test_a_test_need_not_wait_for_a_snooze_and_its_pause(quorate_cluster):
    quorate_cluster.serve(on_thread)
    with BlockingClient(quorate_cluster.url) as client:
        client.set_limit(crm.name, concurrency=5)
    choice = {"after": 600, "counts": False, "pause": "crm"}
    handle = on_thread.using(limits=[crm]).submit(2, choice)

    quorate_cluster.run_until_idle()

    assert handle.result(timeout=60)[:2] == [1, 3]


@pytest.mark.parametrize(
    ("after", "seconds"),
    [(1.5, 1.5), (timedelta(minutes=2), 120), (-3, 0), (datetime(2000, 1, 1, tzinfo=UTC), 0)],
)
def test_the_delay_is_in_seconds_and_never_negative(after, seconds):
    assert Retry(after=after).choice == {"retry_after": seconds}


def test_a_time_gives_the_seconds_until_then():
    assert 80_000 < Retry(after=datetime.now(UTC) + timedelta(days=1)).after <= 86_400


@pytest.mark.parametrize(
    ("headers", "seconds"),
    [
        ({"Retry-After": "120"}, 120),
        ({"retry-after": " 1.5 "}, 1.5),
        ({"Retry-After": "Tue, 01 Jan 2030 12:05:00 GMT", "Date": "Tue Jan  1 12:00:00 2030"}, 300),
        ({"Retry-After": "Sat, 01 Jan 2000 00:00:00 GMT"}, 0),
        ({"Retry-After": "Fri, 31 Dec 9999 23:59:59 GMT"}, 86_400),
        ({"Retry-After": "1800000000"}, 86_400),
        (message_from_string("Retry-After: 5\nRetry-After: 7\n"), 5),  # As urllib has them.
        ({"Retry-After": "soon"}, 60),
        ({"Retry-After": "-1"}, 60),
        ({}, 60),
    ],
)
def test_a_valid_retry_after_replaces_the_delay(headers, seconds):
    assert Retry(after=60, headers=headers).choice == {"retry_after": seconds}


def test_without_retry_after_and_a_delay_the_backoff_applies():
    assert Retry(headers={}).choice == {}


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"reason": 30}, "give a delay as after="),
        ({"after": "30"}, "after of Retry must be a number of seconds.*not '30'"),
        ({"after": True}, "not True"),
        ({"after": float("nan")}, "not nan"),
        ({"after": 1_800_000_000}, "at most 315,360,000 seconds from now, not 1800000000"),
        ({"after": datetime.fromisoformat("2030-01-31T12:00")}, "has no time zone"),
        ({"headers": "30"}, "headers of Retry must be a mapping, such as response.headers"),
        ({"counts": 0}, "counts of Retry must be True or False"),
        ({"pause": True}, "pause of Retry must be a Limit or its name"),
        ({"pause": "no name"}, "no name"),
    ],
)
def test_a_wrong_argument_is_named(arguments, message):
    with pytest.raises((TypeError, ValueError), match=message):
        Retry(**arguments)


def test_the_longest_delay_is_that_of_the_cluster():
    assert retry.SECONDS_MAX == task_options.SECONDS_MAX


def test_a_retry_takes_a_limit_and_can_be_pickled():
    copy = pickle.loads(pickle.dumps(Retry("busy", after=5, counts=False, pause=crm)))  # noqa: S301 - The test's own data.

    assert (str(copy), copy.choice) == ("busy", {"retry_after": 5, "counts": False, "pause": "crm"})


def test_a_retry_without_a_reason_has_an_error_too():
    assert [failure(each).error for each in (Retry(), Retry("busy"))] == ["Retry", "Retry: busy"]


def test_a_subclass_need_not_call_the_constructor_of_retry():
    class Throttled(Retry):
        def __init__(self, seconds):
            self.after = seconds

    assert failure(Throttled(7)).choice == {"retry_after": 7}


def test_raise_if_cancelled_raises_what_an_async_handler_gets():
    context = Context()
    context.raise_if_cancelled()
    context.cancelled.set()

    with pytest.raises(asyncio.CancelledError):
        context.raise_if_cancelled()


@pytest.mark.slow
def test_progress_that_looks_like_a_checkpoint_is_not_taken_for_one():
    written = Progress(value={"checkpoint": 3}).serialize()

    assert (written["progress"], Progress.read(written).checkpoint) == ({"checkpoint": 3}, None)
