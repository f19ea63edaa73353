"""The client's methods for limits and the settings of queues."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Unpack

from quorate.client.calls import Calls
from quorate.client.declarations import LimitSettings, QueueSettings, parse_rate
from quorate.client.submissions import requested
from quorate.protocol import types


class FlowControl(Calls):
    """Operations on limits and on the settings of queues."""

    async def set_queue(self, name: str, **settings: Unpack[QueueSettings]) -> types.Queue:
        """Change settings of a queue, and keep its others. Returns the queue.

        Args:
            name: the queue's name.
            **settings: its `QueueSettings`. None turns one off. `tenant_weights` are added to
                those that the queue has.

        Raises:
            ValueError: the text of a rate is invalid.
            InvalidRequest: a setting is unknown, or out of range.

        Examples:
            ```python
            await client.set_queue("images", max_concurrency=5, rate="10/minute")
            ```
        """
        changes = _requested(settings)
        keep = [setting for setting in QueueSettings.__annotations__ if setting not in changes]
        if changes.get("tenant_weights") is not None:
            keep.append("tenant_weights")
        return await self.call("set_queue", {"name": name, **changes, "keep": keep})

    async def set_limit(self, name: str, **settings: Unpack[LimitSettings]) -> types.Limit:
        """Create a limit, or change some of its settings. Tasks list it in their `limits`.

        Each task states how many units of the limit it uses. Returns the limit.

        Args:
            name: the limit's name.
            **settings: its `LimitSettings`. None turns one off.

        Raises:
            ValueError: the text of the rate is invalid.
            RequestRefused: a value is out of range, or there are too many limits (`limits_full`).

        Examples:
            ```python
            await client.set_limit("crm", rate="10/minute", per="tenant")
            ```
        """
        changes = _requested(settings)
        keep = [setting for setting in LimitSettings.__annotations__ if setting not in changes]
        return await self.call("set_limit", {"name": name, **changes, "keep": keep})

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
        """Delete a limit.

        Args:
            name: the limit's name.

        Raises:
            LimitUnknown: there is no limit with this name.
            RequestRefused: unfinished tasks name the limit (`limit_in_use`).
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
