"""The client's methods for workers: register, lease tasks, and report their outcomes."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import TypedDict, Unpack

from quorate.gateway import types
from quorate.gateway.client.calls import Calls
from quorate.gateway.client.errors import WorkerUnknown
from quorate.gateway.client.large_values import download
from quorate.gateway.wire.ids import new_id
from quorate.gateway.wire.timestamps import Duration, in_seconds


class WorkerSession(TypedDict, total=False):
    """How a worker describes itself when it registers."""

    name: str
    queues: Sequence[str]
    types: Sequence[str]  # Default: all types.
    tags: Sequence[str]
    slots: int
    code_version: str
    child_processes: bool  # Whether all handlers run in child processes.
    round_robin: bool  # Whether its queues take turns.
    steps: bool  # Whether the worker continues a task from its saved steps.
    large: bool  # Whether the worker takes tasks with more than 1 MiB of data.


class Work(Calls):
    """Operations for programs that implement their own worker instead of using `quorate.Worker`."""

    async def register(self, **session: Unpack[WorkerSession]) -> types.Session:
        """Register a worker, described by its name, queues, types, tags and slots."""
        return await self.call("register", {"id": new_id(), **session})

    async def lease(
        self, worker_id: str, *, slots: int = 1, wait: Duration = 0
    ) -> list[types.LeasedTask]:
        """Lease up to *slots* tasks. Waits up to *wait* seconds; the list may be empty."""
        body = {"id": worker_id, "max": slots, "request_id": new_id()}
        leased: list[types.LeasedTask] = (await self.call("lease", body, wait=wait))["tasks"]
        for each in leased:
            if "data_bytes" in each:
                each["data"] = await download(self._caller, each["id"], "data")
        return leased

    async def heartbeat(
        self, worker_id: str, lease_tokens: Iterable[int], *, blocked_slots: int = 0
    ) -> types.Orders:
        """Renew the session and the given leases. Returns lost leases and the tasks to cancel.

        *blocked_slots* is the number of slots whose handlers keep running after they were cancelled
        or timed out. These slots get no new tasks.
        """
        body: dict[str, object] = {"id": worker_id, "lease_tokens": list(lease_tokens)}
        if blocked_slots:
            body["blocked_slots"] = blocked_slots
        return await self.call("heartbeat", body)

    async def complete(
        self, task_id: str, lease_token: int, result: object = None
    ) -> types.Settled:
        """Report the result of a task."""
        body = {"id": task_id, "lease_token": lease_token, "result": result}
        return await self.call("complete", body)

    async def fail(
        self,
        task_id: str,
        lease_token: int,
        error: str,
        *,
        retry: bool = True,
        exception: Mapping[str, object] | None = None,
        retry_after: Duration | None = None,
        counts: bool = True,
        pause: str | None = None,
        cancelled: bool = False,
    ) -> types.Settled:
        """Report that a task failed. With *retry* false, it is not tried again.

        *exception* is shown with the task; it may have a `type`, a `traceback` and `attributes`.
        *retry_after* replaces the task's backoff. With *counts* false, the run uses no attempt and
        is no failure. No task starts under the limit *pause* until that delay is over. *cancelled*
        ends a task with steps whose cancellation was requested.
        """
        body = {"id": task_id, "lease_token": lease_token, "error": error, "retry": retry}
        if exception is not None:
            body["exception"] = exception
        if retry_after is not None:
            body["retry_after"] = in_seconds(retry_after)
        if not counts:
            body["counts"] = False
        if pause is not None:
            body["pause"] = pause
        if cancelled:
            body["cancelled"] = True
        return await self.call("fail", body)

    async def release(self, task_id: str, lease_token: int) -> types.Settled:
        """Return an unfinished task to its queue. This does not count as an attempt."""
        return await self.call("release", {"id": task_id, "lease_token": lease_token})

    async def progress(self, task_id: str, lease_token: int, progress: object) -> types.Settled:
        """Report the progress of a running task."""
        body = {"id": task_id, "lease_token": lease_token, "progress": progress}
        return await self.call("progress", body)

    async def add_steps(
        self,
        task_id: str,
        lease_token: int,
        steps: Iterable[Mapping[str, object]],
        *,
        cursor: str | None = None,
        continues: bool = False,
    ) -> types.StepPage:
        """Add up to 1,000 steps to a running task. Returns the page of steps after *cursor*.

        *continues* says that the steps were decided together with those of an earlier call.
        """
        body = {"id": task_id, "lease_token": lease_token, "steps": list(steps)}
        return await self.call("add_steps", body | {"cursor": cursor, "continues": continues})

    async def suspend(
        self,
        task_id: str,
        lease_token: int,
        until: Sequence[Sequence[str]],
        *,
        cursor: str | None = None,
    ) -> types.Settled:
        """End the run. The task is blocked until all steps of one list in *until* have ended.

        With *cursor*, this worker's next lease of the task has only the steps after it.
        """
        body = {"id": task_id, "lease_token": lease_token, "until": until, "cursor": cursor}
        return await self.call("suspend", body)

    async def restart(
        self,
        task_id: str,
        lease_token: int,
        checkpoint: object = None,
        *,
        read: Mapping[str, int] | None = None,
    ) -> types.Settled:
        """End the run, discard the steps, and start the task again with *checkpoint*.

        *read* says how many signals of each name the handler has read. The others stay.
        """
        body = {"id": task_id, "lease_token": lease_token, "checkpoint": checkpoint}
        return await self.call("restart", body | {"read": dict(read or {})})

    async def leave(self, worker_id: str) -> None:
        """Deregister the worker. Does nothing if its session has already ended."""
        try:
            await self.call("leave", {"id": worker_id})
        except WorkerUnknown:
            return
