"""Creates the limits and the queues' settings that a worker's code declares, if they are missing.

It never changes one that exists, because the worker may run older code than was last applied.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import asdict
from functools import partial

from quorate.base.errors import QuorateError
from quorate.client.client import Client
from quorate.client.credentials import Credentials
from quorate.client.declarations import Declaration, Limit
from quorate.client.errors import Forbidden, LimitUnknown, RequestRefused
from quorate.logs import Rarely

PATIENCE_SECONDS = 5.0  # After this time without a response, the worker logs why it waits.
PAUSE_SECONDS = 0.5
_LIMITING = frozenset({"max_concurrency", "rate", "tenant_concurrency", "tenant_rate"})

log = logging.getLogger(__name__)

Creation = Callable[[Client], Awaitable[None]]


def creations_of(declarations: Sequence[Declaration]) -> dict[str, Creation]:
    """How to create each of *declarations*, by its description."""
    return {
        f"the {type(item).__name__.lower()} {item.name}": partial(
            _create_limit if isinstance(item, Limit) else _create_queue, item
        )
        for item in declarations
        if item.settings
    }


async def create_missing(
    creations: dict[str, Creation], urls: Sequence[str], credentials: Credentials
) -> None:
    """Carry out the *creations*. Waits for the cluster, and only logs refusals."""
    rarely = Rarely(log)
    async with Client(urls, patience_seconds=PATIENCE_SECONDS, **asdict(credentials)) as client:
        pending = list(creations)
        while pending:
            try:
                await creations[pending[0]](client)
            except RequestRefused as error:
                log.warning("cannot create %s: %s", pending[0], error)
            except QuorateError as error:
                rarely.warn("cannot look up the declared limits, trying again", str(error))
                await asyncio.sleep(PAUSE_SECONDS)
                continue
            del pending[0]


async def _create_limit(limit: Declaration, client: Client) -> None:
    try:
        await client.limit(limit.name)
    except Forbidden:
        # This is the usual token of a worker. If the limit is missing, its tasks wait.
        log.debug("the token may not look up the limit %s", limit.name)
    except LimitUnknown:
        body = {"name": limit.name, **limit.settings, "only_if_missing": True}
        await client.call("set_limit", body)
        log.info("created the limit %s", limit.name)


async def _create_queue(queue: Declaration, client: Client) -> None:
    try:
        with suppress(Forbidden):
            if queue.matches((await client.queue(queue.name))["settings"]):
                return
        body = {"name": queue.name, **queue.settings, "only_if_missing": True}
        await client.call("set_queue", body)
    except RequestRefused as error:
        if not isinstance(error, Forbidden):
            log.info("cannot create the settings of the queue %s: %s", queue.name, error)
        elif not _LIMITING.isdisjoint(queue.settings):
            with suppress(RequestRefused):  # It is another team's queue.
                await client.call("hold_queue", {"queue": queue.name})
