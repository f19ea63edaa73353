"""The client's methods for limits and the settings of queues."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Literal, Required, TypedDict, Unpack

from quorate.gateway.client.calls import Calls
from quorate.gateway.client.failover import Object
from quorate.gateway.client.submissions import requested
from quorate.gateway.schema.timestamps import Duration


class Rate(TypedDict, total=False):
    """How many tasks may start in a period. The starts are spread evenly over it."""

    count: Required[int]
    seconds: Required[Duration]
    burst: int  # How many may start at once after an idle period; 1 if omitted.


class QueueSettings(TypedDict, total=False):
    """The settings of a queue. `set_queue` removes settings that are omitted or None."""

    max_concurrency: int | None  # How many of its tasks may run at the same time.
    rate: Rate | None
    max_length: int | None  # How many of its tasks may wait.
    # This queue's relative share of the task starts on workers that serve several queues.
    weight: int
    tenant_concurrency: int | None  # How many tasks of each tenant may run at the same time.
    tenant_rate: Rate | None
    # Each tenant's relative share of task starts. The default is 1.
    tenant_weights: Mapping[str, int]


class FlowControl(Calls):
    """Operations on limits and on the settings of queues."""

    async def set_queue(self, name: str, **settings: Unpack[QueueSettings]) -> Object:
        """Replace all settings of a queue: `set_queue("images", max_concurrency=5)`.

        Returns the queue.
        """
        return await self.call("set_queue", {"name": name, **_requested(settings)})

    async def set_limit(
        self,
        name: str,
        *,
        concurrency: int | None = None,
        rate: Rate | None = None,
        per: Literal["tenant"] | None = None,
    ) -> Object:
        """Create or replace a limit. It applies to all tasks that list it in their `limits`.

        Each task states how many units of the limit it uses. *concurrency* is the number of units
        that all running tasks together may use. If *per* is "tenant", each tenant has a separate
        limit. Returns the limit.
        """
        settings = {"concurrency": concurrency, "rate": rate, "per": per}
        return await self.call("set_limit", {"name": name, **_requested(settings)})

    async def limits(self) -> list[Object]:
        """Return every limit, sorted by name."""
        return [limit async for limit in self._all("limits", "limits", {})]

    async def limit(self, name: str) -> Object:
        """Return one limit. Its `in_use` is the number of units that running tasks use."""
        return await self.call("limit", {"name": name})

    async def delete_limit(self, name: str) -> None:
        """Delete a limit. Tasks that list it in their `limits` are no longer restricted by it."""
        await self.call("delete_limit", {"name": name})


def _requested(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return *settings* as fields of a request, with durations in seconds."""
    return {
        name: requested(value) if isinstance(value, dict) else value
        for name, value in settings.items()
    }
