"""Creates the limits that a worker's code declares, if they do not exist.

It never changes a limit, because the worker may run older code than was last applied.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from dataclasses import asdict

from quorate.client.client import Client
from quorate.client.credentials import Credentials
from quorate.client.declarations import Limit
from quorate.client.errors import Forbidden, LimitUnknown, RequestRefused
from quorate.cluster.errors import QuorateError
from quorate.logs import Rarely

PATIENCE_SECONDS = 5.0  # After this time without a response, the worker logs why it waits.
PAUSE_SECONDS = 0.5

log = logging.getLogger(__name__)


async def create_missing(
    limits: Sequence[Limit], urls: Sequence[str], credentials: Credentials
) -> None:
    """Create those of *limits* that do not exist. Waits for the cluster, and only logs refusals."""
    rarely = Rarely(log)
    async with Client(urls, patience_seconds=PATIENCE_SECONDS, **asdict(credentials)) as client:
        pending = list(limits)
        while pending:
            try:
                await _create(client, pending[0])
            except RequestRefused as error:
                log.warning("cannot create the limit %s: %s", pending[0].name, error)
            except QuorateError as error:
                rarely.warn("cannot look up the declared limits, trying again", str(error))
                await asyncio.sleep(PAUSE_SECONDS)
                continue
            del pending[0]


async def _create(client: Client, limit: Limit) -> None:
    try:
        stored = await client.limit(limit.name)
    except Forbidden:
        # This is the usual token of a worker. If the limit is missing, its tasks wait.
        log.debug("the token may not look up the limit %s", limit.name)
        return
    except LimitUnknown:
        body = {"name": limit.name, **limit.settings, "only_if_missing": True}
        stored = await client.call("set_limit", body)
        log.info("created the limit %s", limit.name)
    if not limit.matches(stored):
        log.info(
            "the limit %s has other settings in the cluster than in the code;"
            " `quorate apply` sets those of the code",
            limit.name,
        )
