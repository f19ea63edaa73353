"""The client's methods for the maintenance mode and for refused task types."""

from __future__ import annotations

from typing import Any

from quorate.client.calls import Calls
from quorate.client.signals import Signal, as_sent
from quorate.protocol import types
from quorate.protocol.wire.ids import new_id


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

    async def signal_in_maintenance(
        self,
        task_id: str,
        name: Signal[Any] | str,
        data: Any = None,
        *,
        id: str | None = None,  # noqa: A002 - The field's own name.
    ) -> types.Signalled:
        """Deliver a signal that a restore has lost, while `signal` is still refused.

        It wins over a timeout that is overdue, because no timer runs in maintenance mode.

        Args:
            task_id: the task's id.
            name: a `Signal`, or the signal's name.
            data: what the workflow's `context.signal` returns.
            id: the id of the lost signal, so that the task ignores a further delivery of it.

        Raises:
            Forbidden: the token lacks the role `admin`.
            TaskEnded, StepsFull: the signal was not stored.
            TaskUnknown: there is no task with this id, or it is no longer kept.
        """
        name, data = as_sent(name, data)
        signal = {"name": name, "data": data, "id": new_id() if id is None else id}
        return await self.call("signal", {"task_id": task_id, "in_maintenance": True, **signal})
