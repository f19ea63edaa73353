"""Burst mode: finds out when a worker has nothing left to do.

Only the cluster knows that, because a due task may wait for a rate limit or for its batch.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict

from quorate.base.errors import NoQuorum, QuorateError
from quorate.client.client import Client
from quorate.client.credentials import Credentials
from quorate.client.errors import WorkerUnknown
from quorate.protocol import types

POLL_SECONDS = 0.5
PATIENCE_SECONDS = 30.0  # How long the cluster may be unreachable.
_LABELS = {"behind_key": "behind a key", "over_limit": "over a limit"}


async def until_done(
    urls: Sequence[str],
    credentials: Credentials,
    *,
    worker_id: Callable[[], str | None],
    is_idle: Callable[[], bool],
) -> str:
    """Wait until the worker is idle and none of its tasks is due. Return a summary of the rest.

    *worker_id* returns None while the worker is not registered.

    Raises:
        QuorateError: the cluster is unreachable or in maintenance mode, or it refuses the token.
    """
    async with Client(urls, patience_seconds=PATIENCE_SECONDS, **asdict(credentials)) as client:
        while True:
            work = await _fetch_work(client, worker_id())
            if work and work["in_maintenance"]:
                raise QuorateError(
                    "the burst has stopped: the cluster is in maintenance mode, and starts no tasks"
                )
            if work and work["remaining"] is not None and is_idle():
                return _format_counts(work["remaining"])
            await asyncio.sleep(POLL_SECONDS)


async def _fetch_work(client: Client, worker_id: str | None) -> types.WorkerWork | None:
    try:
        if worker_id is None:
            await client.call("readyz")  # The worker itself would try to connect for ever.
            return None
        work: types.WorkerWork = await client.call("worker_work", {"id": worker_id})
    except WorkerUnknown:  # It is about to register again.
        return None
    except NoQuorum as error:
        raise NoQuorum(f"the burst has stopped: the cluster is unreachable: {error}") from None
    return work


def _format_counts(counts: Mapping[str, object]) -> str:
    parts = [f"{count:,} {_LABELS.get(name, name)}" for name, count in counts.items() if count]
    return ", ".join(parts) or "none"
