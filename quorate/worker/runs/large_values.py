"""Fetches and uploads a worker's large values, on a separate connection."""

from __future__ import annotations

import asyncio
import contextvars
from collections.abc import Coroutine
from typing import Any

from quorate.base.errors import NotCommitted, OutcomeUnknown, QuorateError
from quorate.base.values.constants import PAYLOAD_BYTES_MAX
from quorate.client.credentials import Credentials
from quorate.client.errors import RequestRefused
from quorate.client.failover import PATIENCE_SECONDS, Caller
from quorate.client.large_values import Uploads, download, uploaded
from quorate.client.rotation import Rotation
from quorate.protocol.wire.encoding import pack
from quorate.worker.outcomes import Completed, UnreportableError
from quorate.worker.session.actions import Object, OnReply
from quorate.worker.steps.running.saving import Pending, Reply, StartCall, await_reply

_RETRY_STATUS = 429  # A run repeats a call about its steps after this status.


class LargeValues:
    """The transfers of one worker. *call* makes a call on its main connection."""

    def __init__(self, urls: tuple[str, ...], credentials: Credentials, call: StartCall) -> None:
        self._caller = Caller(
            urls, Rotation(urls), patience_seconds=PATIENCE_SECONDS, credentials=credentials
        )
        self._call = call
        self._tasks: set[asyncio.Task[Any]] = set()

    async def close(self) -> None:
        """Stop all transfers, and close the connection."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self._caller.close()

    def fetch_data(self, task_id: str) -> asyncio.Task[Any]:
        return self._start(download(self._caller, task_id, "data"))

    def upload_result(self, task_id: str, completed: Completed) -> asyncio.Task[Completed]:
        """Start to upload a validated result. The outcome refers to the upload, not the value."""
        return self._start(self._upload_result(task_id, completed))

    def call(self, name: str, body: Object, extras: Object, on_reply: OnReply) -> Pending:
        """Make a call about steps: upload large values first, and fetch large results."""
        exchange = _Exchange()

        def on_page(status: int, page: Object) -> None:
            if status < 400 and has_large_results(page):
                exchange.pending = self._reply_later(self._with_results(body["id"], page), on_reply)
            else:
                exchange.pending = None  # Break the cycle: the pending call refers to `on_page`.
                on_reply(status, page)

        if any(map(_has_large_data, body.get("steps", ()))):
            exchange.pending = self._reply_later(self._with_uploads(name, body, extras), on_page)
        else:
            exchange.pending = self._call(name, body, extras, on_page)
        return exchange

    async def _upload_result(self, task_id: str, completed: Completed) -> Completed:
        packed, uploads = await asyncio.to_thread(pack, completed.result), Uploads(self._caller)
        while True:
            try:
                upload = await uploads.send(packed, result_of=task_id)
                return Completed(None, len(packed), completed.unset, upload)
            except (NotCommitted, OutcomeUnknown):
                # Keep trying: the lease survives an outage, so the result is still needed.
                await uploads.drop()
            except RequestRefused as error:
                if error.code == "too_large":
                    raise UnreportableError(error.detail) from None
                raise

    async def _with_uploads(self, name: str, body: Object, extras: Object) -> Reply:
        async with uploaded(self._caller, name, body) as rest:
            return await await_reply(self._call, name, rest, extras)

    async def _with_results(self, task_id: str, page: Object) -> Reply:
        for step in page["steps"]:
            if "result_bytes" in step:
                step["result"] = await download(self._caller, task_id, "result", step["name"])
        return 200, page

    def _reply_later(self, work: Coroutine[Any, Any, Reply], on_reply: OnReply) -> Pending:
        async def report() -> None:
            try:
                reply = await work
            except RequestRefused as error:
                reply = error.status, {"code": error.code, "detail": error.detail}
            except QuorateError as error:
                reply = _RETRY_STATUS, {"detail": str(error)}
            on_reply(*reply)

        task = self._start(report())
        task.add_done_callback(lambda _task: work.close())  # It may never have started.
        return task

    def _start(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        task = asyncio.create_task(work, context=contextvars.Context())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task


class _Exchange:
    """A call, or the transfer before or after it."""

    pending: Pending | None = None

    def cancel(self) -> None:
        if self.pending is not None:
            self.pending.cancel()
            self.pending = None


def has_large_results(page: Object) -> bool:
    """Whether a page of steps leaves out a result."""
    return any("result_bytes" in step for step in page["steps"])


def without_steps(lease: Object) -> Object:
    """*lease* with an empty first page. The run then reads the steps only if it needs them."""
    page = lease["steps"]
    return {**lease, "steps": {**page, "steps": [], "more": True, "next": page["after"]}}


def _has_large_data(step: Object) -> bool:
    value = step["task"]["data"] if "task" in step else step.get("result")
    return isinstance(value, str | bytes | list | dict) and len(pack(value)) > PAYLOAD_BYTES_MAX
