"""The client's methods that act on all tasks that match filters."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Literal, Unpack, cast

from quorate.client.calls import SEARCH_SECONDS
from quorate.client.failover import REPLY_SECONDS
from quorate.client.filters import (
    ActionFilters,
    DeletionFilters,
    PacedFilters,
    PreviewFilters,
    ResumeFilters,
    ResumeOptions,
    as_fields,
    preview_fields,
    resume_fields,
)
from quorate.client.tasks import Tasks
from quorate.protocol import types
from quorate.protocol.wire.ids import new_id


class BulkActions(Tasks):
    """Operations on many tasks."""

    async def resume_tasks(self, **filters: Unpack[ResumeFilters]) -> str:
        """Start resuming the failed and paused tasks that match. Returns the operation's id.

        The operation leaves out the workflows that have compensated, and counts them in
        `compensated`. With *from_step*, it takes only those. Of a schedule that allows no overlap,
        it takes only the oldest run, and counts the others in `skipped`. For cancelled or expired
        tasks, set *status*. For the tasks that it counts in `overtaken`, set *overtaken*. Those in
        `cut_off` have `max_attempts=1` and may have had their effect: resume them by their ids.

        Args:
            **filters: the `ResumeFilters` that a task must match, or `all=True`.

        Raises:
            InvalidRequest: there is neither a filter nor `all=True`.
            RequestRefused: with *from_step*, the workflows are of several groups
                (`compensations_differ`). Or too many operations are in progress.

        Examples:
            ```python
            operation_id = await client.resume_tasks(type="orders.fulfil", over=600)
            print((await client.operation(operation_id))["done"])
            ```
        """
        return await self._act_on_tasks("resume_tasks", resume_fields(filters))

    async def resume_preview(
        self, task_id: str | None = None, **filters: Unpack[ResumeFilters]
    ) -> types.ResumePreview:
        """Return which steps a resume would run again, which stay, and the compensations.

        Args:
            task_id: the id of one task.
            **filters: those of `resume_tasks`. With an id, only the options of `resume`.

        Raises:
            RequestRefused: a resume of this task would be refused.
            TaskUnknown: there is no task with this id, or it is no longer kept.
        """
        if task_id is None:
            name, body = "resume_tasks", resume_fields(filters) | {"dry_run": True, "id": new_id()}
        else:
            name, body = "resume_preview", preview_fields(filters) | {"id": task_id}
        return await self.call(name, body, answer_seconds=SEARCH_SECONDS)

    async def retry_tasks(self, **filters: Unpack[ResumeFilters]) -> str:
        """Another name of `resume_tasks`.

        Args:
            **filters: those of `resume_tasks`.
        """
        return await self.resume_tasks(**filters)

    async def retry_dead_letter(
        self, task_id: str, **options: Unpack[ResumeOptions]
    ) -> types.RetriedTask:
        """Another name of `resume`.

        Args:
            task_id: the task's id.
            **options: those of `resume`.
        """
        return await self.resume(task_id, **options)

    async def retry_dead_letters(self, **filters: Unpack[ResumeFilters]) -> str:
        """Another name of `resume_tasks`, which needs no filter.

        Args:
            **filters: those of `resume_tasks`.
        """
        filters.setdefault("status", "failed")
        return await self.resume_tasks(**filters)

    async def cancel_tasks(self, **filters: Unpack[ActionFilters]) -> str:
        """Start cancelling all unfinished tasks that match. Returns the operation's id.

        With `status="failed"`, it cancels the failed ones.

        Args:
            **filters: the `ActionFilters` that a task must match, or `all=True`.

        Raises:
            InvalidRequest: there is neither a filter nor `all=True`.
            RequestRefused: too many operations are in progress (`operations_full`).
        """
        return await self._act_on_tasks("cancel_tasks", as_fields(filters))

    async def delete_tasks(self, **filters: Unpack[DeletionFilters]) -> str:
        """Start deleting all tasks that match. Returns the operation's id.

        It skips the tasks that run, and the workflows that have not ended.

        Args:
            **filters: the `DeletionFilters` that a task must match, or `all=True`.

        Raises:
            InvalidRequest: there is neither a filter nor `all=True`.
            RequestRefused: too many operations are in progress (`operations_full`).
        """
        return await self._act_on_tasks("delete_tasks", as_fields(filters))

    async def wake_tasks(self, **filters: Unpack[ActionFilters]) -> str:
        """Start waking all blocked workflows that match. Returns the operation's id.

        Args:
            **filters: the `ActionFilters` that a task must match, or `all=True`.

        Raises:
            InvalidRequest: there is neither a filter nor `all=True`.
            RequestRefused: too many operations are in progress (`operations_full`).
        """
        return await self._act_on_tasks("wake_tasks", as_fields(filters))

    async def run_tasks_now(self, **filters: Unpack[PacedFilters]) -> str:
        """Start ending the backoff of all matching tasks and steps. Returns the operation's id.

        Args:
            **filters: the `PacedFilters` that a task must match, or `all=True`.

        Raises:
            InvalidRequest: there is neither a filter nor `all=True`.
            RequestRefused: too many operations are in progress (`operations_full`).
        """
        return await self._act_on_tasks("run_tasks_now", as_fields(filters))

    async def count_tasks(
        self,
        action: Literal["resume", "retry", "cancel", "delete", "wake", "run_now"],
        **filters: Unpack[PreviewFilters],
    ) -> int:
        """Return how many tasks the *action*, such as that of `resume_tasks`, would change.

        Args:
            action: "resume", "retry", "cancel", "delete", "wake" or "run_now".
            **filters: those that you would give to the action.

        Raises:
            InvalidRequest: there is neither a filter nor `all=True`.
        """
        if action == "resume" or action == "retry":
            return (await self.resume_preview(None, **cast("ResumeFilters", filters)))["matching"]
        return (await self.preview(action, **filters))["matching"]

    async def preview(
        self,
        action: Literal["cancel", "delete", "wake", "run_now"],
        *task_ids: str,
        **filters: Unpack[PreviewFilters],
    ) -> types.Matching:
        """Return what the *action* would reach, including the children of workflows.

        Args:
            action: "cancel" or "delete"; with filters also "wake" and "run_now".
            *task_ids: up to 100 ids.
            **filters: instead of ids, those that you would give to the action.

        Raises:
            InvalidRequest: there are neither ids, nor a filter, nor `all=True`.
        """
        name = "run_tasks_now" if action == "run_now" else f"{action}_tasks"
        body = {"dry_run": True, "id": new_id()}
        if task_ids:
            name, body = "preview", {"action": action, "ids": ",".join(task_ids)}
        return await self.call(name, {**as_fields(filters), **body}, answer_seconds=SEARCH_SECONDS)

    async def _act_on_tasks(self, name: str, fields: Mapping[str, Any]) -> str:
        # The id makes the request safe to repeat on another node.
        body = {**fields, "id": new_id()}
        counts_first = name == "resume_tasks" or "over" in body
        seconds = SEARCH_SECONDS if counts_first else REPLY_SECONDS
        reply = await self.call(name, body, answer_seconds=seconds)
        return str(reply["operation"])
