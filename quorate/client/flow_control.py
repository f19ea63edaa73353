"""The client's methods for limits and the settings of queues."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Literal, Unpack

from quorate.client.calls import Calls
from quorate.client.declarations import QueueSettings, Rate, parse_rate
from quorate.client.submissions import requested, without_none
from quorate.protocol import types


class FlowControl(Calls):
    """Operations on limits and on the settings of queues."""

    async def set_queue(self, name: str, **settings: Unpack[QueueSettings]) -> types.Queue:
        """Replace all settings of a queue. Returns the queue.

        Args:
            name: the queue's name.
            **settings: its `QueueSettings`. Those that you omit are turned off.

        Raises:
            ValueError: the text of a rate is invalid.
            InvalidRequest: a setting is unknown, or out of range.

        Examples:
            ```python
            await client.set_queue("images", max_concurrency=5, rate="10/minute")
            ```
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

        Each task states how many units of the limit it uses. Returns the limit.

        Args:
            name: the limit's name.
            concurrency: how many units all running tasks together may use.
            rate: how many units they may use in a period: a text such as "10/minute", or a `Rate`.
            per: with "tenant", each tenant has a separate limit.

        Raises:
            ValueError: the text of the rate is invalid.
            RequestRefused: a value is out of range, or there are too many limits (`limits_full`).

        Examples:
            ```python
            await client.set_limit("crm", rate="10/minute", per="tenant")
            ```
        """
        settings = {"concurrency": concurrency, "rate": rate, "per": per}
        return await self.call("set_limit", {"name": name, **_requested(settings)})

    async def limits(self) -> list[types.Limit]:
        """Return every limit, sorted by name."""
        return [limit async for limit in self._all("limits", "limits", {})]

    async def limit(self, name: str) -> types.Limit:
        """Return one limit. Its `in_use` is the number of units that running tasks use.

        Args:
            name: the limit's name.

        Raises:
            LimitUnknown: there is no limit with this name.
        """
        return await self.call("limit", {"name": name})

    async def delete_limit(self, name: str) -> None:
        """Delete a limit. Tasks that list it in their `limits` are no longer restricted by it.

        Args:
            name: the limit's name.

        Raises:
            LimitUnknown: there is no limit with this name.
        """
        await self.call("delete_limit", {"name": name})

    async def resume_limit(self, name: str, *, tenant: str | None = None) -> types.Limit:
        """End the pauses that handlers have asked for. Returns the limit.

        Args:
            name: the limit's name.
            tenant: end only the pause of this tenant.

        Raises:
            LimitUnknown: there is no limit with this name.
        """
        body = {"name": name} if tenant is None else {"name": name, "tenant": tenant}
        return await self.call("resume_limit", body)


def _requested(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return *settings* as fields of a request, with durations in seconds."""
    plain = without_none(dict(settings))
    for name in plain.keys() & {"rate", "tenant_rate"}:
        if isinstance(plain[name], str):
            try:
                plain[name] = parse_rate(plain[name])
            except ValueError as error:
                raise ValueError(f"{name} {error}") from None
        elif isinstance(plain[name], dict):
            plain[name] = requested(plain[name])
    return plain
