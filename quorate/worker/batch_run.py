"""Runs a batch handler on several leases, as one `HandlerRun`, and gives each lease its outcome.

It does not choose the leases, and does not report the outcomes: the worker's session does both.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

from quorate.base.values.constants import PAYLOAD_BYTES_MAX
from quorate.client.submissions import ALL_ARGUMENTS
from quorate.worker.batches import Rows
from quorate.worker.cancellation import StopReason
from quorate.worker.context import NotStarted
from quorate.worker.executor import HandlerRun
from quorate.worker.outcomes import (
    CANCELLED,
    STOPPED,
    TIMED_OUT,
    Completed,
    Failed,
    Outcome,
    failure,
)
from quorate.worker.runs.contexts import RunListener
from quorate.worker.runs.failed_starts import judge_start
from quorate.worker.runs.large_values import LargeValues
from quorate.worker.runs.traces import span_of_item
from quorate.worker.session.actions import Object

# The fields of a lease that make up one row of `Rows`.
_ITEM_FIELDS = ("id", "attempt", "lease_token", "tenant", "key", "parent", "meta")
_ROW_FIELDS = ("data", "argument", "max_attempts", "pauses", *_ITEM_FIELDS)


class BatchRun:
    """One call of a batch handler. *new_run* creates its run from the merged lease of all items."""

    def __init__(
        self,
        leases: Sequence[Object],
        new_run: Callable[[Object, RunListener], HandlerRun],
        listener: RunListener,
        large: LargeValues,
    ) -> None:
        self._leases = {lease["lease_token"]: lease for lease in leases}  # Those without outcome.
        # Held back until the call ends, because the cluster treats any outcome as the batch's end.
        self._left_out: dict[int, Outcome] = {}
        self._cancelled = {lease["lease_token"] for lease in leases if lease["cancel_requested"]}
        self._active_tokens = set(self._leases) - self._cancelled  # Neither stopped nor left out.
        self._overdue: set[int] = set()
        self._new_run = new_run
        self._listener = listener
        self._large = large
        self.run: HandlerRun | None = None
        self._ended: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        self._work = asyncio.create_task(self._serve())
        self._work.add_done_callback(self._on_end)

    def stop(self, token: int, reason: StopReason) -> None:
        """Mark an item as stopped. The handler itself is stopped once all its items are."""
        self._active_tokens.discard(token)
        if reason == "cancelled":
            self._cancelled.add(token)
        if self._active_tokens:
            return
        if self.run is None:
            self._work.cancel()
        else:
            self.run.stop(reason)

    def time_out(self, token: int) -> None:
        """Like `stop`, for an item that keeps its lease."""
        self._overdue.add(token)
        if not self._active_tokens <= self._overdue:
            return
        if self.run is not None:
            self.run.time_out()
        elif not self._ended.done():  # The data is still being fetched.
            self._work.cancel()

    async def abandon(self) -> None:
        """Stop the handler, and wait as `HandlerRun.abandon` does."""
        if self.run is not None:
            await self.run.abandon()
        self._work.cancel()
        await asyncio.wait([self._work])

    def on_progress(self, token: int, value: Any) -> None:
        """Ignore what middleware reports, because it belongs to no item."""

    def on_outcome(self, token: int, outcome: Outcome) -> None:  # noqa: ARG002 - There is one run.
        """Receive the outcome of the run, which `_serve` splits into those of the items."""
        self.run = None
        if not self._ended.done():
            self._ended.set_result(outcome)

    async def _serve(self) -> None:
        await self._fetch_data()
        leases = [lease for token, lease in self._leases.items() if token in self._active_tokens]
        if not leases:
            return
        # The run itself is recorded in the trace of the first item.
        spans = [None, *map(span_of_item, leases[1:])]
        merged = _merge_leases(leases)
        self.run = self._new_run(merged, self)
        # Otherwise, erasing the first item's tenant would delete what was submitted for others.
        has_one_tenant = bool(merged["tenant"] or merged.get("origin_tenant"))
        self.run.context._is_origin = len(leases) == 1 or has_one_tenant
        self.run.start()
        outcomes = _split_outcome(await self._ended, leases)
        for lease, outcome, span in zip(leases, outcomes, spans, strict=True):
            if span is not None:
                failed = outcome if isinstance(outcome, Failed) and not outcome.is_snooze else None
                span.end(failed.error if failed else None, failed.exception if failed else None)
            if isinstance(outcome, Completed) and outcome.size > PAYLOAD_BYTES_MAX:
                self._finish(lease["lease_token"], await self._upload_result(lease, outcome))
            else:
                self._finish(lease["lease_token"], outcome)

    async def _fetch_data(self) -> None:
        for token, lease in list(self._leases.items()):
            if "data_bytes" not in lease:
                continue
            try:
                self._leases[token] = {**lease, "data": await self._large.fetch_data(lease["id"])}
            except Exception as error:  # noqa: BLE001 - The other items go on.
                reason = NotStarted(f"the data could not be fetched: {error}")
                self._left_out[token] = failure(reason)
                self._active_tokens.discard(token)

    async def _upload_result(self, lease: Object, completed: Completed) -> Outcome:
        try:
            return await self._large.upload_result(lease["id"], completed)
        except Exception as error:  # noqa: BLE001 - The other items go on.
            return failure(error)

    def _finish(self, token: int, outcome: Outcome) -> None:
        lease = self._leases.pop(token)
        if lease.get("steps") and outcome is STOPPED and token in self._cancelled:
            outcome = CANCELLED  # It began as a workflow, and this handler has nothing to undo.
        self._active_tokens.discard(token)
        self._listener.on_outcome(token, outcome)

    def _on_end(self, work: asyncio.Task[None]) -> None:
        for token in list(self._leases):
            self._finish(
                token, self._left_out.get(token, TIMED_OUT if token in self._overdue else STOPPED)
            )
        if not work.cancelled():
            work.result()  # Raises if `_serve` has failed, so that the event loop logs the error.


def _merge_leases(leases: Sequence[Object]) -> Object:
    """The first item's lease with the data of all items. Fields that may differ are cleared."""
    first = leases[0]
    rows = Rows([list(map(lease.get, _ROW_FIELDS)) for lease in leases])
    merged = {**first, "data": rows, "argument": ALL_ARGUMENTS}
    merged["parent"] = merged["steps"] = merged["progress"] = None
    if len(leases) > 1:
        merged["batch_size"] = len(leases)
        merged["key"] = merged["scheduled_for"] = None
        # A batch that fails is split, so it is no last attempt if any item allows retries.
        if any(lease["max_attempts"] > 1 for lease in leases):
            merged["max_attempts"] = max(first["max_attempts"], first["attempt"] + 1)
        for name in ("tenant", "origin_tenant"):
            if any(lease.get(name) != first.get(name) for lease in leases):
                merged[name] = None
        if any(lease["meta"] != first["meta"] for lease in leases):
            merged["meta"] = {}
    return merged


def _split_outcome(outcome: Outcome, leases: Sequence[Object]) -> list[Outcome]:
    """Derive each item's outcome from the run's, whose result is a list of `PlainOutcome`."""
    if isinstance(outcome, Completed):  # A list has the fields of `Completed`, a dict of `Failed`.
        return [
            Completed(*plain) if isinstance(plain, list) else judge_start(lease, Failed(**plain))
            for lease, plain in zip(leases, outcome.result, strict=True)
        ]
    if isinstance(outcome, Failed) and len(leases) > 1:
        outcome = replace(outcome, cause={"batch": True})
    return [outcome] * len(leases)
