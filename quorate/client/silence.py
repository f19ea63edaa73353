"""Notices that a node is frozen, long before its calls time out.

Silence alone proves nothing: the client's own host or link may be the slow part, and then it would
leave one healthy node after another. So a node counts as frozen only if another one answers.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager

from quorate.client.connection import BYTES_PER_SECOND_MIN, Connection, Unreachable

# After this long without data, a node with open calls gets a ping. It has as long again to answer.
QUIET_SECONDS = 0.7
REASON = "it does not respond, and another node does"

Connect = Callable[[str], Awaitable[Connection]]
FindOther = Callable[[], Awaitable[str | None]]


async def until_frozen(connection: Connection, find_other: FindOther) -> str:
    """Wait until the node of *connection* is frozen. Returns the URL of one that answers."""
    now, transfers = asyncio.get_running_loop().time, connection.transfers
    while True:
        quiet_since = transfers.heard_at
        if connection.is_idle:  # Silence counts only while a call waits for its response.
            await connection.next_call()
            quiet_since = now()
        heard_at = transfers.heard_at  # If this changes, the node has sent something.
        await asyncio.sleep(quiet_since + QUIET_SECONDS - now())
        if transfers.heard_at != heard_at:
            continue
        await connection.ping()
        # On a slow link, the ping waits behind the calls.
        arrives_at = now() + connection.unanswered_bytes / BYTES_PER_SECOND_MIN
        await asyncio.sleep(QUIET_SECONDS)
        while transfers.heard_at == heard_at:
            other = await find_other() if now() > arrives_at else None
            # Check again, because the node may have answered during the search.
            if other is not None and transfers.heard_at == heard_at:
                return other
            await asyncio.sleep(QUIET_SECONDS)


@asynccontextmanager
async def unless_frozen(find_other: FindOther) -> AsyncIterator[None]:
    """Raise `TimeoutError` if the block takes long to connect, and another node answers first."""

    async def watch() -> None:
        await asyncio.sleep(2 * QUIET_SECONDS)
        if await find_other():
            limit.reschedule(0)  # A deadline in the past ends the block at once.

    async with asyncio.timeout(None) as limit:
        watching = asyncio.create_task(watch())
        try:
            yield
        finally:
            watching.cancel()  # Not awaited: a cancellation then would lose the new connection.


async def first_reachable(urls: Iterable[str], connect: Connect) -> str | None:
    """The first of the nodes that accepts a connection; None if none does."""
    probes = [asyncio.create_task(_probe(url, connect)) for url in urls]
    try:
        for probe in asyncio.as_completed(probes):
            if url := await probe:
                return url
        return None
    finally:
        for task in probes:
            task.cancel()
        await asyncio.gather(*probes, return_exceptions=True)


async def _probe(url: str, connect: Connect) -> str | None:
    try:
        connection = await connect(url)
    except Unreachable:
        return None
    await connection.close()
    return url
