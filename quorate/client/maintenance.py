"""The client's methods for the maintenance mode and for refused task types."""

from __future__ import annotations

from quorate.client.calls import Calls
from quorate.protocol import types


class Maintenance(Calls):
    """Operations that stop work. Each returns what `maintenance` returns."""

    async def maintenance(self) -> types.Maintenance:
        """Return `mode`, which is None while the maintenance mode is off, and `refused_types`."""
        return await self.call("maintenance")

    async def begin_maintenance(self, reason: str | None = None) -> types.Maintenance:
        """Hold timers, leases, upkeep and submissions.

        Args:
            reason: a text for the clients that are refused.
        """
        return await self.call("begin_maintenance", {"reason": reason})

    async def end_maintenance(self) -> types.Maintenance:
        """Turn the maintenance mode off. Refused types stay refused."""
        return await self.call("end_maintenance")

    async def refuse_type(self, task_type: str, reason: str | None = None) -> types.Maintenance:
        """Refuse new tasks of a type, until `accept_type`.

        Args:
            task_type: the name of the type.
            reason: a text for the clients that are refused.

        Raises:
            RequestRefused: too many types are refused (`types_full`).
        """
        return await self.call("refuse_type", {"type": task_type, "reason": reason})

    async def accept_type(self, task_type: str) -> types.Maintenance:
        """Accept new tasks of a refused type again.

        Args:
            task_type: the name of the type.
        """
        return await self.call("accept_type", {"type": task_type})
