"""The client's methods for workers: register, lease tasks, and report their outcomes."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import TypedDict, Unpack

from quorate.client.calls import Calls
from quorate.client.errors import WorkerUnknown
from quorate.client.large_values import download
from quorate.protocol import types
from quorate.protocol.wire.ids import new_id
from quorate.protocol.wire.timestamps import Duration, in_seconds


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
        """Register a worker. The response has its `worker_id`, and how often to send heartbeats.

        Args:
            **session: its queues, types, slots and the other fields of `WorkerSession`.
        """
        return await self.call("register", {"id": new_id(), **session})

    async def lease(
        self, worker_id: str, *, slots: int = 1, wait: Duration = 0
    ) -> list[types.LeasedTask]:
        """Lease tasks for a worker. The list may be empty.

        Args:
            worker_id: the worker's id.
            slots: the most tasks to lease.
            wait: how long to wait if there is no task.

        Raises:
            RequestRefused: the worker's session has ended (`worker_unknown`, `worker_lost`).
        """
        body = {"id": worker_id, "max": slots, "request_id": new_id()}
        leased: list[types.LeasedTask] = (await self.call("lease", body, wait=wait))["tasks"]
        for task in leased:
            if "data_bytes" in task:
                task["data"] = await download(self._caller, task["id"], "data")
        return leased

    async def heartbeat(
        self,
        worker_id: str,
        lease_tokens: Iterable[int],
        *,
        blocked_slots: int = 0,
        overrun_seconds: int = 0,
    ) -> types.Orders:
        """Renew the session and the given leases. Returns lost leases and the tasks to cancel.

        Args:
            worker_id: the worker's id.
            lease_tokens: those of all leases that the worker holds.
            blocked_slots: the number of slots whose handlers keep running after they were cancelled
                or timed out. These slots get no new tasks.
            overrun_seconds: how long a lease may go on after its timeout, listed in `overdue`.

        Raises:
            RequestRefused: the worker's session has ended (`worker_unknown`, `worker_lost`).
        """
        body: dict[str, object] = {"id": worker_id, "lease_tokens": list(lease_tokens)}
        if blocked_slots:
            body["blocked_slots"] = blocked_slots
        if overrun_seconds:
            body["overrun_seconds"] = overrun_seconds
        return await self.call("heartbeat", body)

    async def complete(
        self, task_id: str, lease_token: int, result: object = None
    ) -> types.Settled:
        """Report the result of a task.

        Args:
            task_id: the task's id.
            lease_token: that of the task's lease.
            result: what the handler has returned.

        Raises:
            RequestRefused: the task is no longer this worker's (`lease_lost`, `task_unknown`).
        """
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
        """Report that a task failed.

        Args:
            task_id: the task's id.
            lease_token: that of the task's lease.
            error: the message.
            retry: if false, the task is not tried again.
            exception: shown with the task. It may have a `type`, a `traceback` and `attributes`.
            retry_after: a delay that replaces the task's backoff.
            counts: if false, the run uses no attempt and is no failure.
            pause: a limit under which no task starts until the delay is over.
            cancelled: end a task with steps whose cancellation was requested.

        Raises:
            RequestRefused: the task is no longer this worker's (`lease_lost`, `task_unknown`).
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
        """Return an unfinished task to its queue. This does not count as an attempt.

        Args:
            task_id: the task's id.
            lease_token: that of the task's lease.

        Raises:
            RequestRefused: the task is no longer this worker's (`lease_lost`, `task_unknown`).
        """
        return await self.call("release", {"id": task_id, "lease_token": lease_token})

    async def progress(self, task_id: str, lease_token: int, progress: object) -> types.Settled:
        """Report the progress of a running task.

        Args:
            task_id: the task's id.
            lease_token: that of the task's lease.
            progress: a value that replaces the previous one.

        Raises:
            RequestRefused: the task is no longer this worker's (`lease_lost`, `task_unknown`).
        """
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

        Args:
            task_id: the task's id.
            lease_token: that of the task's lease.
            steps: the steps, with the fields that they have over HTTP.
            cursor: the `next` of the page before, or None for the first page.
            continues: whether the steps were decided together with those of an earlier call.

        Raises:
            RequestRefused: the task is no longer this worker's (`lease_lost`, `task_unknown`).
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

        Args:
            task_id: the task's id.
            lease_token: that of the task's lease.
            until: lists of the names of steps.
            cursor: this worker's next lease of the task has only the steps after it.

        Raises:
            RequestRefused: the task is no longer this worker's (`lease_lost`, `task_unknown`).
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

        Args:
            task_id: the task's id.
            lease_token: that of the task's lease.
            checkpoint: what the next run starts from.
            read: how many signals of each name the handler has read. The others stay.

        Raises:
            RequestRefused: the task is no longer this worker's (`lease_lost`, `task_unknown`).
        """
        body = {"id": task_id, "lease_token": lease_token, "checkpoint": checkpoint}
        return await self.call("restart", body | {"read": dict(read or {})})

    async def leave(self, worker_id: str) -> None:
        """Deregister the worker. Does nothing if its session has already ended.

        Args:
            worker_id: the worker's id.
        """
        try:
            await self.call("leave", {"id": worker_id})
        except WorkerUnknown:
            return
