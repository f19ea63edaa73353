"""The base of the client's methods: sends one request, or goes through a paginated list.

The methods of its subclasses return plain dicts, which `quorate.types` describes.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable, Mapping
from functools import partial
from typing import Any

from quorate.client.callers import Callers, DefaultCallers
from quorate.client.errors import TaskUnknown
from quorate.client.failover import REPLY_SECONDS, Caller
from quorate.client.repeatable_calls import READS
from quorate.protocol.wire.timestamps import Duration, seconds_to_wait

_NOTHING: Mapping[str, object] = {}
PAGE_LIMIT = 1_000  # The largest page that a node returns.
SEARCH_SECONDS = 70.0  # Longer than the minute after which a node gives up a search of all tasks.
_UNCOMMITTED = (
    "A task that is enqueued inside a transaction exists only after the commit. If that is still to"
    " come, make this call in `transaction.on_commit`."
)


class Calls:
    """Base class: sends one request, or goes through a paginated list."""

    def __init__(self, callers: Callers | DefaultCallers) -> None:
        self._callers = callers
        # Submits the task with this id if it still waits in an outbox. It blocks.
        self._deliver: Callable[[str], None] | None = None

    @property
    def _caller(self) -> Caller:
        return self._callers.current().of_running_loop()

    async def call(
        self,
        name: str,
        body: Mapping[str, object] = _NOTHING,
        *,
        wait: Duration = 0,
        patience_seconds: float | None = None,
        after_index: int | None = None,
        answer_seconds: float = REPLY_SECONDS,
    ) -> Any:
        """Call any operation of the WebSocket protocol by its name, and return its response.

        Args:
            name: the operation, such as "task".
            body: its parameters.
            wait: for a long poll, how long the node may wait before it answers.
            patience_seconds: replaces the client's retry deadline for this call.
            after_index: serve a read from the node's local state, once the node has applied the log
                up to this index. Without it, reads are linearizable.
            answer_seconds: if there is no response this long after *wait*, the next node is asked.

        Raises:
            RequestRefused: the cluster rejected the request.
            NotCommitted: no node executed the call in time.
            OutcomeUnknown: no response arrived in time, but the call may have been executed.
        """
        extras: Mapping[str, object] = _NOTHING
        if after_index is not None:
            extras = {"consistency": "stale", "min_index": after_index}
        call = partial(
            self._caller.call,
            name,
            body,
            extras=extras,
            wait=seconds_to_wait("wait", wait) if wait else 0,
            patience_seconds=patience_seconds,
            answer_seconds=answer_seconds,
        )
        try:
            return (await call()).value
        except TaskUnknown:
            if self._deliver is None or name in READS:
                raise
        await asyncio.to_thread(self._deliver, str(body.get("task_id") or body.get("id")))
        try:
            return (await call()).value
        except TaskUnknown as error:
            error.add_note(_UNCOMMITTED)
            raise

    async def _all(
        self, name: str, field: str, filters: Mapping[str, object]
    ) -> AsyncGenerator[Any, None]:
        """Yield every item of a list. Each page is requested when it is needed."""
        cursor: str | None = None
        while True:
            page = await self.call(name, page_body(PAGE_LIMIT, cursor, filters))
            for item in page[field]:
                yield item
            cursor = page["next"]
            if cursor is None:
                return


def page_body(limit: int, cursor: str | None, filters: Mapping[str, object]) -> dict[str, object]:
    """Return the request body for the page after *cursor*, or for the first page."""
    page = {"limit": limit, **filters}
    return page if cursor is None else page | {"cursor": cursor}
