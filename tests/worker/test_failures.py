"""What users see of a failed handler: in their program, in the task, and in the worker's log."""

from __future__ import annotations

import logging
import sys
from collections.abc import AsyncIterator
from typing import Any

import pytest

from quorate import Client
from quorate.client.errors import TaskFailed
from quorate.testing.cluster import MemoryCluster
from quorate.worker.context import Context, GiveUp
from quorate.worker.handler import Handler
from quorate.worker.tasks import task
from tests.worker import process_handlers
from tests.worker.process_handlers import OutOfStock, order
from tests.worker.working import working


@task("order.thread", max_attempts=1)
def order_on_a_thread(_context: Context, article: str) -> None:
    order(article)


@task("order.async", max_attempts=1)
async def order_async(_context: Context, article: str) -> None:
    order(article)


@task("hopeless", max_attempts=5)
async def hopeless(_context: Context, article: str) -> None:
    try:
        order(article)
    except OutOfStock as error:
        raise GiveUp("cannot be ordered") from error


@task("flaky", backoff={"initial": 0.001, "jitter": 0})
async def flaky(context: Context, failures: int) -> str:
    if context.attempt <= failures:
        raise ValueError(f"attempt {context.attempt}")
    return "done"


@pytest.fixture
def url(quorate_cluster: MemoryCluster) -> str:
    return quorate_cluster.url


@pytest.fixture
async def client(url: str) -> AsyncIterator[Client]:
    async with Client(url) as client:
        yield client


@pytest.mark.slow
@pytest.mark.parametrize(
    "handler",
    [order_on_a_thread, order_async, process_handlers.order_in_a_process],
    ids=lambda one: one.name,
)
async def test_a_failed_task_has_the_traceback_and_what_the_exception_knows(
    url: str, client: Client, handler: Handler[..., Any], caplog: pytest.LogCaptureFixture
) -> None:
    async with working(url, handler):
        handle = await client.submit(handler, "shoes")
        with pytest.raises(TaskFailed) as failed:
            await handle.result(timeout=20)

    error = failed.value
    assert error.error == "OutOfStock: no shoes left"
    assert error.exception_type == "tests.worker.process_handlers.OutOfStock"
    assert error.attributes == {"article": "shoes", "left": 0}
    assert error.traceback is not None
    assert "KeyError: 'shoes'" in error.traceback, "the cause is there too"
    assert "quorate/worker" not in error.traceback, "the worker's own frames are not"
    assert error.traceback in "\n".join(error.__notes__) + "\n", "an uncaught error shows it"
    (line,) = (each for each in caplog.records if "failed in attempt 1" in each.getMessage())
    assert line.levelno == logging.ERROR
    assert "raise OutOfStock(article) from error" in caplog.text


async def test_giving_up_tells_why(url: str, client: Client) -> None:
    async with working(url, hopeless):
        handle = await client.submit(hopeless, "shoes")
        with pytest.raises(TaskFailed) as failed:
            await handle.result(timeout=20)

    assert failed.value.error == "cannot be ordered"
    assert "OutOfStock: no shoes left" in (failed.value.traceback or "")


async def test_the_exception_of_each_failed_attempt_is_kept(url: str, client: Client) -> None:
    async with working(url, flaky):
        handle = await client.submit(flaky, 2)
        assert await handle.result(timeout=20) == "done"

    exceptions = (await handle.task())["exceptions"]
    assert [each["attempt"] for each in exceptions] == [1, 2]
    assert [each["traceback"].splitlines()[-1] for each in exceptions] == [
        "ValueError: attempt 1",
        "ValueError: attempt 2",
    ]


async def test_an_exit_code_that_cannot_be_shown_fails_the_task(url: str, client: Client) -> None:
    class Broken:
        def __repr__(self) -> str:
            raise ValueError

    @task("exits_badly", max_attempts=1)
    def exits_badly(_context: Context, _data: Any) -> None:
        sys.exit(Broken())  # type: ignore[arg-type]

    async with working(url, exits_badly):
        handle = await client.submit(exits_badly, None)
        with pytest.raises(TaskFailed, match=r"HandlerExitedError: sys\.exit"):
            await handle.result(timeout=20)


async def test_a_result_that_cannot_be_sent_is_logged_as_an_error(
    url: str, client: Client, caplog: pytest.LogCaptureFixture
) -> None:
    @task("mumble")
    async def mumble(_context: Context, _data: Any) -> Any:
        return object()

    async with working(url, mumble):
        handle = await client.submit(mumble, None)
        with pytest.raises(TaskFailed):
            await handle.result(timeout=20)

    (line,) = (each for each in caplog.records if each.levelno == logging.ERROR)
    assert "the result cannot be reported" in line.getMessage()
