"""The client's methods for limits and the settings of queues."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Literal, Unpack

from quorate.gateway import types
from quorate.gateway.client.calls import Calls
from quorate.gateway.client.declarations import QueueSettings as QueueSettings  # noqa: PLC0414 - Released here.
from quorate.gateway.client.declarations import Rate as Rate  # noqa: PLC0414 - Released here.
from quorate.gateway.client.declarations import parse_rate
from quorate.gateway.client.submissions import requested


class FlowControl(Calls):
    """Operations on limits and on the settings of queues."""

    async def set_queue(self, name: str, **settings: Unpack[QueueSettings]) -> types.Queue:
        """Replace all settings of a queue: `set_queue("images", max_concurrency=5)`.

        Returns the queue.
        """
        return await self.call("set_queue", {"name": name, **_requested(settings)})

    async def set_limit(
        self,
        name: str,
        *,
        concurrency: int | None = None,
        rate: Rate | str | None = None,
        per: Literal["tenant"] | None = None,
    ) -> types.Limit:
        """Create or replace a limit. It applies to all tasks that list it in their `limits`.

        Each task states how many units of the limit it uses. *concurrency* is the number of units
        that all running tasks together may use. If *per* is "tenant", each tenant has a separate
        limit. Returns the limit.
        """
        settings = {"concurrency": concurrency, "rate": rate, "per": per}
        return await self.call("set_limit", {"name": name, **_requested(settings)})

    async def limits(self) -> list[types.Limit]:
        """Return every limit, sorted by name."""
        return [limit async for limit in self._all("limits", "limits", {})]

    async def limit(self, name: str) -> types.Limit:
        """Return one limit. Its `in_use` is the number of units that running tasks use."""
        return await self.call("limit", {"name": name})

    async def delete_limit(self, name: str) -> None:
        """Delete a limit. Tasks that list it in their `limits` are no longer restricted by it."""
        await self.call("delete_limit", {"name": name})

    async def resume_limit(self, name: str, *, tenant: str | None = None) -> types.Limit:
        """End the pauses that handlers have asked for, or that of *tenant*. Returns the limit."""
        body = {"name": name} if tenant is None else {"name": name, "tenant": tenant}
        return await self.call("resume_limit", body)


def _requested(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return *settings* as fields of a request, with durations in seconds."""
    plain = dict(settings)
    for name in plain.keys() & {"rate", "tenant_rate"}:
        if isinstance(plain[name], str):
            try:
                plain[name] = parse_rate(plain[name])
            except ValueError as error:
                raise ValueError(f"{name} {error}") from None
        elif isinstance(plain[name], dict):
            plain[name] = requested(plain[name])
    return plain
