"""The client's methods that act on all tasks that match filters."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Literal, Unpack

from quorate.client.calls import (
    SEARCH_SECONDS,
    ActionFilters,
    Calls,
    DeletionFilters,
    PreviewFilters,
    RetryFilters,
    as_members,
)
from quorate.protocol import types
from quorate.protocol.wire.ids import new_id


class BulkActions(Calls):
    """Operations on many tasks."""

    async def retry_tasks(self, **filters: Unpack[RetryFilters]) -> str:
        """Start an operation that retries all matching failed tasks. Returns the operation's id.

        To retry cancelled or expired tasks instead, set *status* to "cancelled" or "expired". To
        retry children, give their *parent* or `children=True`. For workflows, first try
        `keep_keys=True`, because a new `step_key` can repeat a step's side effect.

        Args:
            **filters: the `RetryFilters` that a task must match, or `all=True`.

        Raises:
            InvalidRequest: there is neither a filter nor `all=True`.
            RequestRefused: too many operations are in progress (`operations_full`).

        Examples:
            ```python
            operation_id = await client.retry_tasks(type="shop.charge", keep_keys=True)
            print((await client.operation(operation_id))["done"])
            ```
        """
        return await self._act_on_tasks("retry_tasks", filters)

    async def cancel_tasks(self, **filters: Unpack[ActionFilters]) -> str:
        """Start cancelling all unfinished tasks that match. Returns the operation's id.

        Args:
            **filters: the `ActionFilters` that a task must match, or `all=True`.

        Raises:
            InvalidRequest: there is neither a filter nor `all=True`.
            RequestRefused: too many operations are in progress (`operations_full`).
        """
        return await self._act_on_tasks("cancel_tasks", filters)

    async def delete_tasks(self, **filters: Unpack[DeletionFilters]) -> str:
        """Start deleting all tasks that match, except running ones. Returns the operation's id.

        Args:
            **filters: the `DeletionFilters` that a task must match, or `all=True`.

        Raises:
            InvalidRequest: there is neither a filter nor `all=True`.
            RequestRefused: too many operations are in progress (`operations_full`).
        """
        return await self._act_on_tasks("delete_tasks", filters)

    async def wake_tasks(self, **filters: Unpack[ActionFilters]) -> str:
        """Start waking all blocked workflows that match. Returns the operation's id.

        Args:
            **filters: the `ActionFilters` that a task must match, or `all=True`.

        Raises:
            InvalidRequest: there is neither a filter nor `all=True`.
            RequestRefused: too many operations are in progress (`operations_full`).
        """
        return await self._act_on_tasks("wake_tasks", filters)

    async def run_tasks_now(self, **filters: Unpack[ActionFilters]) -> str:
        """Start ending the backoff of all matching tasks and steps. Returns the operation's id.

        Args:
            **filters: the `ActionFilters` that a task must match, or `all=True`.

        Raises:
            InvalidRequest: there is neither a filter nor `all=True`.
            RequestRefused: too many operations are in progress (`operations_full`).
        """
        return await self._act_on_tasks("run_tasks_now", filters)

    async def count_tasks(
        self,
        action: Literal["retry", "cancel", "delete", "wake", "run_now"],
        **filters: Unpack[PreviewFilters],
    ) -> int:
        """Return how many tasks the *action*, such as that of `retry_tasks`, would change.

        Args:
            action: "retry", "cancel", "delete", "wake" or "run_now".
            **filters: those that you would give to the action.

        Raises:
            InvalidRequest: there is neither a filter nor `all=True`.
        """
        return (await self.preview(action, **filters))["matching"]

    async def preview(
        self,
        action: Literal["retry", "cancel", "delete", "wake", "run_now"],
        *task_ids: str,
        **filters: Unpack[PreviewFilters],
    ) -> types.Matching:
        """Return what the *action* would reach, including the children of workflows.

        Args:
            action: "retry", "cancel" or "delete"; with filters also "wake" and "run_now".
            *task_ids: up to 100 ids.
            **filters: instead of ids, those that you would give to the action.

        Raises:
            InvalidRequest: there are neither ids, nor a filter, nor `all=True`.
        """
        name = "run_tasks_now" if action == "run_now" else f"{action}_tasks"
        body = {"dry_run": True, "id": new_id()}
        if task_ids:
            name, body = "preview", {"action": action, "ids": ",".join(task_ids)}
        answer: types.Matching = await self._action(
            name, {**as_members(filters), **body}, answer_seconds=SEARCH_SECONDS
        )
        return answer

    async def _act_on_tasks(self, name: str, filters: Mapping[str, Any]) -> str:
        # The id makes the request safe to repeat on another node.
        return str((await self._action(name, {**as_members(filters), "id": new_id()}))["operation"])
