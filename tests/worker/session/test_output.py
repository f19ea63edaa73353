"""What handlers emit and log reaches readers, through a real worker and node."""

import asyncio
import json
import logging
import threading
from datetime import date

import pytest

from quorate import (
    BlockingClient,
    Client,
    Context,
    OutputGone,
    Restarted,
    Retry,
    TaskCancelled,
    TaskFailed,
    task,
)
from quorate.base.values.constants import OUTPUT_BYTES_MAX
from quorate.client.credentials import Credentials
from quorate.testing.cluster import MemoryCluster
from quorate.worker.runs import kept_logs
from quorate.worker.session.output import UNSENT_BYTES_MAX, OutputSender, RunOutput
from tests.ports import next_port
from tests.worker.emitting_handlers import stall, tell_async, tell_plain, tell_process
from tests.worker.working import working

LARGE = "x" * 100_000
SOON = {"initial": 0.001}


@pytest.fixture(scope="module")
def url():
    with MemoryCluster() as cluster:
        yield cluster.url


@pytest.fixture
async def client(url):
    async with Client(url) as client:
        yield client
    logging.root.removeHandler(kept_logs._COLLECTOR)


async def collect(values, into):
    async for value in values:
        into.append(value)
    return into


async def lines_of(client, handle):
    return (await client.call("task_logs", {"id": handle.id}))["lines"]


@pytest.mark.slow
@pytest.mark.parametrize("tell", [tell_async, tell_plain, tell_process], ids=lambda each: each.name)
async def test_values_and_logs_are_stored_before_any_outcome(url, client, tell):
    values = [*range(2_500), None, b"\xff", {"a": [1.5]}]

    async with working(url, tell, keep_logs=True):
        completed = await client.submit(tell, values)
        await completed
        failed = await client.submit(tell, ["last"], "no luck")
        await failed.ended()

    assert await collect(completed.output(), []) == values
    got = []
    with pytest.raises(TaskFailed, match="no luck"):
        await collect(failed.output(), got)
    assert got == ["last"]
    (line,) = await lines_of(client, failed)
    assert line | {"time": ""} == {
        "time": "",
        "attempt": 1,
        "run": 1,
        "level": "warning",
        "logger": "shop",
        "message": "told 1",
    }


async def test_logs_are_kept_only_on_request(url, client):
    async with working(url, tell_async):
        handle = await client.submit(tell_async, [])
        await handle

    assert await lines_of(client, handle) == []


async def test_kept_lines_have_their_extra_fields_and_their_run(url, client):
    @task("twice")
    def twice(context: Context) -> None:
        context.log.warning("hello", extra={"request_id": "R9"}, exc_info=KeyError("k"))
        if context.deliveries == 1:
            raise Retry(after=0, counts=False)

    async with working(url, twice, keep_logs=True):
        handle = await client.submit(twice)
        await handle

    lines = [
        (each["attempt"], each["run"], each["message"]) for each in await lines_of(client, handle)
    ]
    assert lines == [(1, run, "hello request_id=R9\nKeyError: 'k'") for run in (1, 2)]


@pytest.mark.slow
async def test_the_newest_logs_are_kept_with_their_tracebacks(url, client):
    @task("chatty")
    def chatty(context: Context) -> None:
        for number in range(200):
            context.log.warning("%d %s", number, "." * 1_000)
        context.log.error("%s%s", "\ud800", LARGE, exc_info=KeyError("\ud800"))

    async with working(url, chatty, keep_logs=True):
        handle = await client.submit(chatty)
        await handle

    *earlier, last = [line["message"] for line in await lines_of(client, handle)]
    assert [int(each.split()[0]) for each in earlier] == list(range(200 - len(earlier), 200))
    assert 50 < len(earlier) < 64
    assert last.startswith("\\ud800xxx")
    assert last.endswith("KeyError: '\\ud800'")


async def test_values_arrive_while_the_task_runs_and_until_it_is_cancelled(url, client):
    async with working(url, stall):
        handle = await client.submit(stall)
        values = handle.output()
        assert await anext(values) == "begun"

        await handle.cancel()

        assert await anext(values) == "stopped"
        with pytest.raises(TaskCancelled):
            await anext(values)


async def test_a_value_is_copied_or_refused_when_it_is_emitted(url, client):
    @task("picky")
    async def picky(context: Context) -> list[str]:
        row, errors = [date(2030, 1, 31)], []
        too_deep = json.loads("[" * 63 + "]" * 63)
        for value in (row, object(), bytes(OUTPUT_BYTES_MAX - 10), too_deep):
            try:
                context.emit(value)
            except TypeError:
                errors.append("type")
            except ValueError:
                errors.append("value")
        row.clear()
        return errors

    async with working(url, picky):
        handle = await client.submit(picky)

        assert await collect(handle.output(), []) == [["2030-01-31"]]
        assert await handle == ["type", "value", "value"]


def second_try():
    """A handler whose first attempt fails when the returned event is set."""
    may_fail = threading.Event()

    @task("second-try", backoff=SOON)
    def handler(context: Context) -> None:
        context.emit(f"attempt {context.attempt}")
        if context.attempt == 1:
            may_fail.wait()
            raise ValueError

    return handler, may_fail


async def test_a_reader_is_told_when_a_new_run_replaces_its_values(url, client):
    handler, may_fail = second_try()
    got = []

    async def clear():
        got.append("restart")

    async with working(url, handler):
        handle = await client.submit(handler)
        unprepared, prepared = handle.output(), handle.output(on_restart=clear)
        assert [await anext(unprepared), await anext(prepared)] == ["attempt 1"] * 2
        may_fail.set()

        with pytest.raises(Restarted, match="on_restart"):
            await anext(unprepared)
        assert await collect(prepared, got) == ["restart", "attempt 2"]
        assert await collect(handle.output(), []) == ["attempt 2"]


async def test_a_blocking_reader_is_told_on_its_own_thread(url):
    handler, may_fail = second_try()
    got = []

    def read():
        with BlockingClient(url) as client:
            handle = client.submit(handler)
            for value in handle.output(on_restart=lambda: got.append(threading.get_ident())):
                got.append(value)
                may_fail.set()
            return threading.get_ident(), [task["status"] for task in handle.watch()]

    async with working(url, handler):
        thread, statuses = await asyncio.to_thread(read)

    assert (got, statuses) == (["attempt 1", thread, "attempt 2"], ["completed"])


async def test_a_blocking_reader_may_give_an_async_function(url):
    handler, may_fail = second_try()
    got = []

    async def clear():
        got.clear()

    def read():
        with BlockingClient(url) as client:
            for value in client.submit(handler).output(on_restart=clear):
                got.append(value)
                may_fail.set()

    async with working(url, handler):
        await asyncio.to_thread(read)

    assert got == ["attempt 2"]


@pytest.mark.slow
async def test_an_async_handler_that_floods_loses_only_its_oldest_values(url, client):
    count = UNSENT_BYTES_MAX // len(LARGE) + 10

    @task("flood")
    async def flood(context: Context) -> None:
        for number in range(count):
            context.emit([number, LARGE])

    async with working(url, flood):
        handle = await client.submit(flood)
        await handle

    with pytest.raises(OutputGone, match="Pass `on_gap`") as raised:
        await anext(handle.output())
    gaps = []
    kept = [number for number, _ in await collect(handle.output(on_gap=gaps.append), [])]
    assert (gaps, kept) == ([raised.value.missed], list(range(count - 10, count)))
    assert raised.value.missed == count - 10


async def test_a_thread_waits_for_the_cluster_until_its_lease_is_lost():
    sender = OutputSender((f"http://127.0.0.1:{next_port()}",), Credentials(), keeps_logs=False)
    output = RunOutput(sender, "task", 1)
    loop, is_full, emitted = asyncio.get_running_loop(), asyncio.Event(), []

    def emit():
        for number in range(100):
            if number == 3:
                loop.call_soon_threadsafe(is_full.set)
            output.emit(LARGE)
            emitted.append(number)

    emitting = asyncio.create_task(asyncio.to_thread(emit))
    await is_full.wait()
    done, _ = await asyncio.wait([emitting], timeout=0.2)
    before = len(emitted)
    output.discard()
    await emitting
    await sender.close()

    assert not done
    assert before <= 4


async def test_a_watcher_sees_each_change_of_status_and_progress(url, client):
    seen = asyncio.Semaphore(0)

    @task("steps")
    async def steps(context: Context) -> None:
        for done in (1, 2):
            await seen.acquire()
            context.emit("no change")
            context.progress(done)
        await seen.acquire()

    handle = await client.submit(steps)
    changes = handle.watch()
    states = [await anext(changes)]
    async with working(url, steps):
        async for state in changes:
            states.append(state)
            seen.release()

    assert [(state["status"], state["progress"]) for state in states] == [
        ("pending", None),
        ("processing", None),
        ("processing", 1),
        ("processing", 2),
        ("completed", 2),
    ]


def test_a_test_collects_what_a_handler_emits():
    values = []

    tell_plain(Context(on_emit=values.append), ["a", "b"])

    assert values == ["a", "b"]
