"""The client's methods for the statistics of the last week."""

from __future__ import annotations

from typing import Any, TypedDict, Unpack

from quorate.client.calls import SEARCH_SECONDS, Calls
from quorate.client.submissions import without_none
from quorate.protocol import types


class Selection(TypedDict, total=False):
    """Which statistics to return."""

    range: types.Range  # The default is an hour.
    queue: str | None
    limit: int | None  # How many of the busiest queues, types or tenants to list.


class Statistics(Calls):
    """Each method returns the whole response of its route under `/statistics`."""

    async def statistics(self, **selection: Unpack[Selection]) -> types.Statistics:
        """Return how many tasks came, waited, ran and ended over time, and the busiest queues.

        Args:
            **selection: `range` (an hour by default), `queue` and `limit`.
        """
        return await self._statistics("statistics", **selection)

    async def type_statistics(
        self, name: str | None = None, **selection: Unpack[Selection]
    ) -> types.TypeStatistics:
        """Return the failures and durations of the busiest types or of one, by code version.

        Args:
            name: only this task type.
            **selection: `range` (an hour by default), `queue` and `limit`.
        """
        return await self._statistics("type_statistics", **{"type": name, **selection})

    async def tenant_statistics(
        self, name: str | None = None, **selection: Unpack[Selection]
    ) -> types.TenantStatistics:
        """Return the failures and durations of the busiest tenants, or of one.

        Args:
            name: only this tenant.
            **selection: `range` (an hour by default), `queue` and `limit`.
        """
        return await self._statistics("tenant_statistics", **{"tenant": name, **selection})

    async def queue_statistics(
        self, name: str | None = None, **selection: Unpack[Selection]
    ) -> types.QueueStatistics:
        """Return the failures and durations of the busiest queues, or of one.

        Args:
            name: only this queue.
            **selection: `range` (an hour by default), `queue` and `limit`.
        """
        return await self._statistics("queue_statistics", **{"queue": name, **selection})

    async def symptoms(self) -> types.Symptoms:
        """Count the work that was not done: failed and expired tasks, and skipped occurrences."""
        return await self._statistics("symptoms")

    async def problems(self, *, limit: int | None = None) -> types.WorkProblems:
        """List the problems of tasks, queues, schedules and workers, the most serious first.

        Args:
            limit: the most problems of each kind, 10 by default. `omitted` counts the others.
        """
        return await self._count("work_problems", limit=limit)

    async def waiting_tasks(
        self, *, queue: str | None = None, limit: int | None = None
    ) -> types.WaitingTasks:
        """Count the pending tasks by what they wait for, and by tenant.

        Args:
            queue: only the tasks of this queue.
            limit: the most reasons and the most tenants to list, 10 by default.
        """
        return await self._count("waiting_tasks", queue=queue, limit=limit)

    async def _count(self, route: str, /, **query: object) -> Any:
        return await self.call(route, without_none(query), answer_seconds=SEARCH_SECONDS)

    async def _statistics(self, route: str, /, **query: object) -> Any:
        return await self.call(route, without_none(query))
