"""Handlers that wait for other tasks."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable

import pytest

from quorate import BlockingClient, Client
from quorate.worker.context import Context
from quorate.worker.runs import waits
from quorate.worker.tasks import task
from tests.worker.working import working

pytestmark = pytest.mark.slow


@task("child", queue="families")
async def child(_context: Context) -> int:
    return 1


@task("parent", queue="families")
async def parent(_context: Context, url: str) -> int:
    async with Client(url) as client:
        return await (await client.submit(child)).result()


@task("plain_parent", queue="families")
def plain_parent(_context: Context, url: str) -> int:
    with BlockingClient(url) as client:
        return client.submit(child).result()


async def test_parents_that_fill_all_slots_are_reported(
    small_cluster: list[str], monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(waits, "WARNING_SECONDS", 0.1)
    warned = asyncio.Event()
    monkeypatch.setattr(caplog.handler, "emit", _setting(warned, caplog.handler))
    (url,) = small_cluster
    family = (parent, plain_parent, child)

    async with Client(url) as client, working(url, *family, slots=2, queues=["families"]):
        parents = [await client.submit(each, url) for each in (parent, plain_parent)]
        async with asyncio.timeout(30):
            await warned.wait()
        async with working(url, child, queues=["families"]):
            assert [await each.result(timeout=30) for each in parents] == [1, 1]


def _setting(event: asyncio.Event, handler: logging.Handler) -> Callable[[logging.LogRecord], None]:
    emit = handler.emit

    def look(record: logging.LogRecord) -> None:
        emit(record)
        if "all slots (2) have handlers that wait for other tasks" in record.getMessage():
            event.set()

    return look
