"""The client's methods that read and change tasks. `client.py` submits them."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Literal, TypeVar, Unpack, overload

from quorate.client.calls import SEARCH_SECONDS, Calls, page_body
from quorate.client.errors import readable
from quorate.client.filters import (
    FailureFilters,
    ListFilters,
    ResumeOptions,
    SignalChoice,
    as_parameters,
    resume_fields,
)
from quorate.client.large_values import download
from quorate.client.signals import Signal, signal_request
from quorate.protocol import types
from quorate.protocol.wire.timestamps import (
    Duration,
)

if TYPE_CHECKING:
    from quorate.client.sendable import Sendable

T = TypeVar("T")


class Tasks(Calls):
    """Operations on tasks, except submitting."""

    async def task(self, task_id: str, *, wait: Duration = 0) -> types.Task:
        """Return a task with all its fields.

        Args:
            task_id: the task's id.
            wait: wait up to this long, at most 60 seconds, until the task has ended.

        Raises:
            TaskUnknown: there is no task with this id, or it is no longer kept.
        """
        return await self._with_result(await self.call("task", {"id": task_id}, wait=wait))

    async def _with_result(self, task: types.Task) -> types.Task:
        """Fetch a large result, for which the frames of a WebSocket have no room."""
        if "result_bytes" in task and "content_hidden" not in task:
            task["result"] = await download(self._caller, task["id"], "result")
            del task["result_bytes"]
        return task

    async def data(self, task_id: str) -> Any:
        """Return the data of a task. `task` shows data over 1 MiB only as `data_bytes`.

        Args:
            task_id: the task's id.

        Raises:
            TaskUnknown: there is no task with this id, or it is no longer kept.
        """
        return await download(self._caller, task_id, "data")

    async def result(self, task_id: str, *, step: str | None = None) -> Any:
        """Return the result of a completed task or *step*, of any size. It does not wait.

        Args:
            task_id: the task's id.
            step: the full name of a step, such as "reserve#1".

        Raises:
            TaskUnknown: there is no task with this id, or it is no longer kept.
            RequestRefused: there is no result, or none yet (`result_unknown`).
        """
        return readable(await download(self._caller, task_id, "result", step))

    async def tasks_page(
        self, *, limit: int = 50, cursor: str | None = None, **filters: Unpack[ListFilters]
    ) -> types.TaskPage:
        """Return a page of tasks, newest first. Its `next` is the *cursor* for the next page.

        Args:
            limit: the most entries on the page, up to 1,000.
            cursor: the `next` of the page before, or None for the first page.
            **filters: as in `tasks`.
        """
        return await self.call("tasks", page_body(limit, cursor, as_parameters(filters)))

    async def tasks(self, **filters: Unpack[ListFilters]) -> AsyncGenerator[types.Task, None]:
        """Yield every task, newest first. Each page is requested when it is needed.

        Args:
            **filters: the `ListFilters` that a task must match, all of them.

        Examples:
            ```python
            async for failed in client.tasks(status="failed", meta={"customer": "42"}):
                print(failed["id"], failed["error"])
            ```
        """
        async for task in self._all("tasks", "tasks", as_parameters(filters)):
            yield task

    async def error_groups(
        self,
        *,
        sort: Literal["count", "first", "last"] = "count",
        limit: int = 50,
        children: bool = False,
        **filters: Unpack[FailureFilters],
    ) -> types.ErrorGroups:
        """Return failed tasks in groups by error, each with its variants, types and tenants.

        With `paused=True`, it groups the paused tasks instead. Otherwise `paused` counts those.

        Args:
            sort: the largest group first, the one that began last, or the one that occurred last.
            limit: the most groups to return, up to 1,000. `others` counts the tasks of the rest.
            children: instead of dead letters, the failed children of workflows that are unfinished
                or have failed, and those that owe a compensation.
            **filters: the `FailureFilters` that a task must match.

        Examples:
            ```python
            for group in (await client.error_groups())["groups"]:
                print(group["count"], group["error_group"])
            ```
        """
        body = {"sort": sort, "limit": limit, "children": children, **as_parameters(filters)}
        return await self.call("error_groups", body, answer_seconds=SEARCH_SECONDS)

    async def waits(
        self,
        *,
        queue: str | None = None,
        type: str | None = None,  # noqa: A002 - The field's own name.
        limit: int = 50,
    ) -> types.Waits:
        """Return how many blocked tasks wait at which step, by type, the largest group first.

        Args:
            queue: count only the tasks of this queue.
            type: count only the tasks of this type.
            limit: the most groups to return, up to 1,000. `others` counts the tasks of the rest.
        """
        body = {"queue": queue, "type": type, "limit": limit}
        return await self.call("waits", body, answer_seconds=SEARCH_SECONDS)

    async def task_events(self, task_id: str) -> list[types.TaskEvent]:
        """Return the task's history, one event for each change of state.

        Of a long history, the cluster keeps only the first event and the newest ones.

        Args:
            task_id: the task's id.

        Raises:
            TaskUnknown: there is no task with this id, or it is no longer kept.
        """
        return (await self.call("task_events", {"id": task_id}))["events"]

    async def cancel(self, task_id: str, *, force: bool = False) -> types.CancelledTask:
        """Cancel a waiting task, or ask the worker of a running one to stop. Returns the task.

        If compensations continue, the field `spared` names them. A failed workflow wakes, and may
        compensate. If it has begun to compensate already, or a shielded step has failed, its
        handler does not get the cancel. Its `status` then stays `failed`, and the cancel holds
        against later resumes.

        Args:
            task_id: the task's id.
            force: end the task and its descendants at once. No compensation runs.

        Raises:
            TaskEnded: the task has completed or expired (`not_cancellable`).
            TaskUnknown: there is no task with this id, or it is no longer kept.
        """
        return await self.call("cancel", {"id": task_id, **({"force": True} if force else {})})

    async def resume(
        self,
        task_id: str,
        *,
        from_step: str | None = None,
        keep_keys: bool = True,
        signals: SignalChoice | None = None,
        alone: bool = False,
        overtaken: bool = False,
        from_start: bool = False,
        results: Mapping[str, Any] | None = None,
        past: Sequence[str] = (),
        accept: Sequence[str] = (),
        fail: Sequence[str] = (),
    ) -> types.RetriedTask:
        """Continue a failed, cancelled, expired or paused task. Returns the task.

        A task keeps its checkpoint, steps their keys, and children their ids. No completed step
        runs again, and a workflow that somebody has cancelled only finishes its cancellation.

        Args:
            task_id: the task's id.
            from_step: go forward from this step: drop the failures, the unfinished compensations
                and a cancel. It is refused once a compensation has completed that is not in *past*.
            keep_keys: if false, go back to *from_step* instead. It and all later steps run again
                with new keys, so they repeat each effect that was not undone.
            signals: with new keys, "keep" reuses the signals that arrived after that step.
            alone: run a child even if its parent cannot wait for it again, and never learns of it.
            overtaken: run the task even if a later task of its ordering key has overtaken it. It
                may then write old data over new.
            from_start: discard the task's checkpoint. It is refused for a workflow.
            results: give these steps their results, so that they do not run again. A process with
                an encryption key encrypts them.
            past: go on past these completed compensations, which have undone nothing.
            accept: let the replay give these steps other inputs than they were saved with.
            fail: let these paused steps fail with their last errors. The handler may then undo the
                earlier steps.

        Raises:
            RequestRefused: the task cannot be resumed in this way (`not_retryable`).
            OutcomeUnknown: the response was lost. The client does not repeat the call.
            TaskUnknown: there is no task with this id, or it is no longer kept.
            ValueError: *keep_keys* is false without *from_step*.
        """
        options = {"from_step": from_step, "keep_keys": keep_keys, "signals": signals}
        settled = {"results": results, "past": past, "accept": accept, "fail": fail}
        flags = {"alone": alone, "overtaken": overtaken, "from_start": from_start}
        fields = resume_fields({**options, **settled, **flags})
        return await self.call("resume", {"id": task_id, **fields})

    async def retry(self, task_id: str, **options: Unpack[ResumeOptions]) -> types.RetriedTask:
        """Another name of `resume`.

        Args:
            task_id: the task's id.
            **options: those of `resume`.
        """
        return await self.resume(task_id, **options)

    async def later_signals(self, task_id: str, from_step: str) -> list[str]:
        """Return the step names of the signals that arrived after this step.

        Args:
            task_id: the task's id.
            from_step: the step, such as "reserve#1".

        Raises:
            TaskUnknown: there is no task with this id, or it is no longer kept.
        """
        reply = await self.call("later_signals", {"id": task_id, "from": from_step})
        return list(reply["signals"])

    async def wake(self, task_id: str) -> types.MovedTask:
        """Let a blocked workflow replay, so that changed code can wait for something else.

        Returns the task. Any other unfinished task stays as it is.

        Args:
            task_id: the task's id.

        Raises:
            TaskEnded: the task has ended.
            TaskUnknown: there is no task with this id, or it is no longer kept.
        """
        return await self.call("wake", {"id": task_id})

    async def run_now(self, task_id: str) -> types.MovedTask:
        """End the backoff of a retrying task or of its steps, or the delay of a scheduled task.

        Returns the task. Any other unfinished task stays as it is.

        Args:
            task_id: the task's id.

        Raises:
            TaskEnded: the task has ended.
            TaskUnknown: there is no task with this id, or it is no longer kept.
        """
        return await self.call("run_now", {"id": task_id})

    async def delete_task(self, task_id: str) -> types.Reach | None:
        """Delete a task permanently, with its descendants, unless it is running.

        Returns how many descendants it had, or None if it had none.

        Args:
            task_id: the task's id.

        Raises:
            RequestRefused: the task cannot be deleted now (`not_removable`).
            TaskUnknown: there is no task with this id, or it is no longer kept.
        """
        reply: types.Deleted = await self.call("delete_task", {"id": task_id})
        return reply.get("reach")

    @overload
    async def signal(
        self, task_id: str, name: str, data: Sendable = None, *, id: str | None = None
    ) -> types.Signalled: ...
    @overload
    async def signal(
        self, task_id: str, name: Signal[None], *, id: str | None = None
    ) -> types.Signalled: ...
    @overload
    async def signal(
        self, task_id: str, name: Signal[T], data: T, *, id: str | None = None
    ) -> types.Signalled: ...
    async def signal(
        self,
        task_id: str,
        name: Signal[Any] | str,
        data: Any = None,
        *,
        id: str | None = None,  # noqa: A002 - The field's own name.
    ) -> types.Signalled:
        """Send a signal to a task. The response names its `step`, and may say `duplicate`.

        Args:
            task_id: the task's id.
            name: a `Signal`, or the signal's name.
            data: what the workflow's `context.signal` returns.
            id: a signal with the name and id of one of the task's newest 1,000 is not stored again.

        Raises:
            TypeError: *name* is a `Signal`, and *data* is not valid for its type.
            TaskEnded, StepsFull: the signal was not stored.
            TaskUnknown: there is no task with this id, or it is no longer kept.
        """
        return await self.call("signal", signal_request(task_id, name, data, id))

    async def steps_page(
        self, task_id: str, *, cursor: str | None = None, wait: Duration = 0
    ) -> types.StepPage:
        """Return the steps that were added or ended after *cursor*, or *wait* for a change.

        Args:
            task_id: the task's id.
            cursor: the `next` of the page before, or None for the first page.
            wait: how long to wait if there is no such step.

        Raises:
            TaskUnknown: there is no task with this id, or it is no longer kept.
        """
        return await self.call("steps", {"id": task_id, "cursor": cursor}, wait=wait)

    async def steps(self, task_id: str) -> list[types.Step]:
        """Return all steps of a task, in the order in which they were added.

        Args:
            task_id: the task's id.

        Raises:
            TaskUnknown: there is no task with this id, or it is no longer kept.
        """
        by_name: dict[str, types.Step] = {}
        cursor, has_more = None, True
        while has_more:
            page = await self.steps_page(task_id, cursor=cursor)
            cursor, has_more = page["next"], page["more"]
            if page["after"] is None:  # A retry or a restart may have discarded steps meanwhile.
                by_name.clear()
            by_name.update((step["name"], step) for step in page["steps"])
        return sorted(by_name.values(), key=lambda step: step["added"])
