"""The client's methods for queues, dead letters and bulk operations."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from typing import TypedDict, Unpack

from quorate.client.calls import Calls, page_body
from quorate.protocol import types
from quorate.protocol.wire.ids import new_id


class DeadFilters(TypedDict, total=False):
    """Filters for dead letters, all optional."""

    type: str
    queue: str


class Queues(Calls):
    """Operations on queues and dead letters."""

    async def queues(self) -> list[types.Queue]:
        """Return every queue that has tasks or settings, or is paused, sorted by name."""
        return [queue async for queue in self._all("queues", "queues", {})]

    async def queue(self, name: str) -> types.Queue:
        """Return one queue. An unused queue name returns an empty queue, not an error.

        Args:
            name: the queue's name.
        """
        return await self.call("queue", {"name": name})

    async def pause_queue(self, name: str) -> None:
        """Stop leasing the queue's tasks. Running tasks continue.

        Args:
            name: the queue's name.
        """
        await self.call("pause_queue", {"name": name})

    async def resume_queue(self, name: str) -> None:
        """Lease the queue's tasks again.

        Args:
            name: the queue's name.
        """
        await self.call("resume_queue", {"name": name})

    async def purge_queue(self, name: str) -> str:
        """Start removing all waiting tasks from the queue. Returns the operation's id.

        Args:
            name: the queue's name.

        Raises:
            OutcomeUnknown: the response was lost. The client does not repeat a purge.
            RequestRefused: too many operations are in progress (`operations_full`).
        """
        return str((await self.call("purge_queue", {"name": name}))["operation"])

    # Dead letters.

    async def dead_letters_page(
        self, *, limit: int = 50, cursor: str | None = None, **filters: Unpack[DeadFilters]
    ) -> types.DeadLetterPage:
        """Return a page of dead letters, oldest first. `total` counts those on all pages.

        Args:
            limit: the most entries on the page, up to 1,000.
            cursor: the `next` of the page before, or None for the first page.
            **filters: only those of this `queue` or `type`.
        """
        return await self.call("dead_letters", page_body(limit, cursor, filters))

    async def dead_letters(
        self, **filters: Unpack[DeadFilters]
    ) -> AsyncGenerator[types.Task, None]:
        """Yield every dead letter, oldest first.

        Args:
            **filters: only those of this `queue` or `type`.
        """
        async for task in self._all("dead_letters", "tasks", filters):
            yield task

    async def delete_dead_letter(self, task_id: str) -> types.Reach | None:
        """Delete one dead letter permanently, with its descendants.

        Returns how many descendants it had, or None if it had none.

        Args:
            task_id: the task's id.

        Raises:
            RequestRefused: the task is no dead letter (`not_removable`).
            TaskUnknown: there is no task with this id, or it is no longer kept.
        """
        reply: types.Deleted = await self.call("delete_dead_letter", {"id": task_id})
        return reply.get("reach")

    async def operation(self, operation_id: str) -> types.Operation:
        """Return an operation's progress: `done`, `total` and `finished`.

        Args:
            operation_id: the id that was returned when the operation started.

        Raises:
            RequestRefused: the id is unknown, or no longer kept (`operation_unknown`).
        """
        return await self.call("operation", {"id": operation_id})

    async def operations(self) -> list[types.Operation]:
        """Return the unfinished operations, the oldest first."""
        return list((await self.call("operations"))["operations"])

    async def cancel_operation(self, operation_id: str) -> types.Operation:
        """Stop an operation, and return it. The tasks that it has changed stay changed.

        Args:
            operation_id: the id that was returned when the operation started.

        Raises:
            RequestRefused: the id is unknown, or no longer kept (`operation_unknown`).
        """
        return await self.call("cancel_operation", {"id": operation_id})

    async def erase_tenant(self, tenant: str) -> str:
        """Start to end and delete all that a tenant has. Returns the id for `erasure`.

        Args:
            tenant: the name that its tasks have in the option `tenant`.

        Raises:
            RequestRefused: too many operations are in progress (`operations_full`).
        """
        reply = await self.call("erase_tenant", {"tenant": tenant, "id": new_id()})
        return str(reply["operation"])

    async def erasure(self, operation_id: str) -> types.Erasure:
        """Return an erasure's progress. Its `stage` is "finished" once every node has erased.

        Args:
            operation_id: the id that was returned when the operation started.

        Raises:
            RequestRefused: the id is unknown, or no longer kept (`operation_unknown`).
        """
        return await self.call("erasure", {"id": operation_id})
