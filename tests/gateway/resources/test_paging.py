"""Pages of tasks, against a real node."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace

import pytest

from quorate.base.values.new_task import NewTask
from quorate.cluster.replica import Replica
from quorate.cluster.results import Consistency
from quorate.cluster.state_machine.read_only.searches.queries import ListTasks
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.tasks.commands import Submit
from quorate.gateway.resources import searches
from quorate.gateway.resources.searches import LIMIT_SMALL, read_page
from quorate.gateway.schema.queries import FRESH, Reading
from quorate.gateway.server.service import Service
from quorate.gateway.server.submit_defaults import SubmitDefaults
from quorate.protocol.wire.ids import new_id

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest.fixture
async def service(replica: Replica) -> Service:
    """The service of the node's gateway."""
    return Service(replica=replica, defaults=SubmitDefaults(), lease_seconds=15)


def limited(query: ListTasks) -> Callable[[int], ListTasks]:
    """A query that takes its limit as an argument."""
    return lambda limit: replace(query, limit=limit)


async def test_a_large_page_that_waits_holds_up_no_other(service: Service) -> None:
    far = Reading(Consistency.STALE, 1 << 60)
    ask = limited(ListTasks(limit=1_000))
    waiting = asyncio.create_task(read_page(service, ask, 1_000, far))
    await asyncio.sleep(0)

    async with asyncio.timeout(2):
        await read_page(service, ask, 1_000, FRESH)

    waiting.cancel()
    await asyncio.gather(waiting, return_exceptions=True)


async def most_at_once(service: Service, limit: int) -> int:
    """Request twenty pages together, and return how many were built at the same time."""
    made, most = 0, 0

    def ask(limit: int) -> ListTasks:
        nonlocal made, most
        made += 1
        most = max(most, made)
        return ListTasks(limit=limit)

    async def one() -> None:
        nonlocal made
        await read_page(service, ask, limit, FRESH)
        made -= 1

    await asyncio.gather(*(one() for _ in range(20)))
    return most


async def test_large_pages_are_made_one_after_the_other(service: Service) -> None:
    assert await most_at_once(service, LIMIT_SMALL + 1) == 1
    assert await most_at_once(service, LIMIT_SMALL) == 20


@pytest.mark.parametrize(("payload", "note"), [(b"x" * 2_500, ""), (b"", "x" * 2_500)])
async def test_a_page_of_large_tasks_ends_early_and_its_cursor_goes_on(
    service: Service, queue: str, monkeypatch: pytest.MonkeyPatch, payload: bytes, note: str
) -> None:
    monkeypatch.setattr(searches, "RESPONSE_BYTES_MAX", 10_000)
    meta = (("note", note),)
    tasks = tuple(NewTask.of(new_id(), "a", payload, "", queue=queue, meta=meta) for _ in range(5))
    await service.propose(Submit(tasks))

    sizes, cursor, is_more = [], None, True
    while is_more:
        query = ListTasks(TaskFilter(queue=queue), cursor=cursor)
        found = (await read_page(service, limited(query), 100, FRESH)).value
        sizes.append(len(found.tasks))
        cursor = found.next
        is_more = cursor is not None

    assert sizes == [2, 2, 1]
