"""Connects the steps of a run to its worker: calls go out, and notices come in."""

from __future__ import annotations

import asyncio
import contextvars
import threading
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, NamedTuple

from quorate.base.values.step_values import CANCEL, WARNING_CHARACTERS_MAX
from quorate.worker.cancellation import StopReason
from quorate.worker.session.actions import Object, OnReply
from quorate.worker.session.output import RunOutput
from quorate.worker.steps.running.engine import Notice
from quorate.worker.steps.running.saving import Pending, ReportKind, Shared, StartCall, await_reply

_LEASE_OVER = frozenset({"lease_lost", "task_unknown"})


class WorkerSteps(NamedTuple):
    """What a worker provides for the steps of all its runs."""

    call: StartCall
    shared: Shared

    async def warn(self, lease: Object, texts: Iterable[str]) -> None:
        """Give a task warnings, without making it a workflow."""
        texts = [text[:WARNING_CHARACTERS_MAX] for text in texts]
        page = lease.get("steps") or {}
        if not set(texts).issubset(page.get("warnings", ())):
            body = {"id": lease["id"], "lease_token": lease["lease_token"], "steps": []}
            await await_reply(self.call, "add_steps", {**body, "warnings": texts}, {})


class RunLink:
    """The link of one run. *stop* stops the run as it would stop one without steps."""

    def __init__(
        self,
        worker: WorkerSteps,
        lease: Object,
        output: RunOutput | None,
        stop: Callable[[StopReason], None],
    ) -> None:
        self.shared = worker.shared
        self.lease = lease
        self.reports: dict[ReportKind, Any] = {}  # The first value of each kind.
        self._call = worker.call
        self._output = output
        self._stop: Callable[[StopReason], None] | None = stop
        self._lock = threading.RLock()
        self._listener: Callable[[Notice], None] | None = None
        self._notices: list[Notice] = []
        self._checking: asyncio.Task[None] | None = None

    @property
    def is_used(self) -> bool:
        """Whether the handler has started a step."""
        return "use" in self.reports

    def tell(self, kind: ReportKind, value: Any = None) -> None:
        """Record a report about the run. Only the first value of each kind counts."""
        self.reports.setdefault(kind, value)

    def call(self, name: str, body: Object, extras: Object, on_reply: OnReply) -> Pending:
        """Make a call about the task. If the lease turns out to be lost, stop the run."""
        fields = {**body, "id": self.lease["id"]}
        checked = partial(self._check_lease, on_reply)
        if name == "add_steps":
            fields["lease_token"] = self.lease["lease_token"]
            if self._output is not None and self._output.has_emitted:
                return asyncio.create_task(self._add_after(self._output, fields, extras, checked))
        return self._call(name, fields, extras, checked)

    async def _add_after(
        self, output: RunOutput, fields: Object, extras: Object, on_reply: OnReply
    ) -> None:
        # 1. A function emits values and returns. They go to the cluster apart from its result.
        # 2. If the result were saved first, a crash could lose the values.
        # 3. No replay would emit them again, because a saved function does not run.
        await output.wait_until_stored()
        on_reply(*await await_reply(self._call, "add_steps", fields, extras))

    def _check_lease(self, on_reply: OnReply, status: int, value: Object) -> None:
        if status < 400:
            is_over = value["status"] != "processing"
        else:
            is_over = value.get("code") in _LEASE_OVER
        if is_over and self._stop is not None:
            self._stop("lease lost")
        on_reply(status, value)

    def listen(self, listener: Callable[[Notice], None]) -> None:
        """Pass all notices to *listener*, also the earlier ones. Any thread may call this."""
        with self._lock:
            self._listener = listener
            # 1. A notice comes before the handler's first step, so the run has no engine yet.
            # 2. `notify` passes each notice only once, so the new engine must get it here.
            for notice in self._notices:
                listener(notice)

    def notify(self, notice: Notice) -> None:
        """Pass a notice to the run's steps, once."""
        with self._lock:
            if notice not in self._notices:
                self._notices.append(notice)
                if self._listener is not None:
                    self._listener(notice)

    def cancel(self) -> None:
        """Let the handler compensate if the task is a workflow, and otherwise stop it."""
        self.notify("cancel")
        # 1. The task is cancelled while a replay has not come to an open step yet.
        # 2. So far it looks like an ordinary task, but a stop would skip its compensation.
        # 3. Only the saved steps tell which it is, and the lease may have just a part of them.
        if not self.is_used and self._checking is None:
            checking = self._stop_unless_workflow()
            self._checking = asyncio.create_task(checking, context=contextvars.Context())

    def close(self) -> None:
        """Drop all references to the run, which has ended."""
        self._stop = self._listener = None
        if self._checking is not None:
            self._checking.cancel()

    async def _stop_unless_workflow(self) -> None:
        """An ordinary task may have signals and dependencies, but never gets the step `cancel`."""
        page, has_more = self.lease["steps"], True
        if page["after"] is not None:
            return  # Only a task that was suspended gets a part of its steps.
        while not self.is_used and all(step["name"] != CANCEL for step in page["steps"]):
            if not has_more and self._stop is not None:
                self._stop("cancelled")
                return
            status, page = await await_reply(self.call, "steps", {"cursor": page["next"]}, {})
            if status >= 400:
                self._checking = None  # The next heartbeat repeats the notice.
                return
            has_more = page["more"]
