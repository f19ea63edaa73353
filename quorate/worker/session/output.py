"""Sends the values that handlers emit, and the lines that they log, to the cluster in batches.

A run has one batch of each kind in flight, and repeats it until a node has answered. Batches are
numbered, so the cluster stores each value once. They use a separate connection, which is opened
when it is first needed, so that they delay no other task's outcome.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import logging
import threading
from collections import deque
from collections.abc import Coroutine, Mapping
from http import HTTPStatus
from typing import Any, NamedTuple

from quorate.base.errors import NotCommitted, OutcomeUnknown
from quorate.base.values.constants import (
    BATCH_VALUES_MAX,
    LOGS_BYTES_MAX,
    OUTPUT_BYTES_MAX,
    VALUE_BYTES,
)
from quorate.client.credentials import Credentials
from quorate.client.errors import LeaseLost, RequestRefused, TaskUnknown
from quorate.client.failover import PATIENCE_SECONDS, Caller
from quorate.client.rotation import Rotation
from quorate.logs import Rarely
from quorate.worker.kept_values import kept_with_size

BATCH_BYTES_MAX = 256 << 10  # A larger value is sent alone.
# While more than this is unsent, a handler that is not on the worker's event loop waits in `emit`.
WAITING_BYTES_MAX = 256 << 10
# A handler on the event loop cannot wait. Beyond this, its oldest unsent values are dropped.
UNSENT_BYTES_MAX = 16 << 20
_LINE_BYTES = 24  # A line without its texts.
_FAILURES_MAX = 5  # How often a batch is sent to nodes that fail on it.
_FAILURE_PAUSE_SECONDS = 1.0

log = logging.getLogger(__name__)


class _Kind(NamedTuple):
    what: str
    call: str
    field: str  # The field of the request that has the items.
    delay_seconds: float  # How long the first item waits for others.
    pause_seconds: float  # The pause between two batches that are not full.
    unsent_bytes_max: int


_VALUES = _Kind(
    what="output", call="emit", field="values",
    delay_seconds=0, pause_seconds=0.02, unsent_bytes_max=UNSENT_BYTES_MAX,
)  # fmt: skip
_LINES = _Kind(
    what="logs", call="keep_logs", field="lines",
    delay_seconds=0.25, pause_seconds=0.25, unsent_bytes_max=2 * LOGS_BYTES_MAX,
)  # fmt: skip


class OfStep(NamedTuple):
    """A value that the function of a step has emitted."""

    step: str
    value: Any


def step_and_value(item: Any) -> tuple[str, Any]:
    """The step that has emitted a value, or else an empty name, and the value itself."""
    return item if type(item) is OfStep else ("", item)


def emitted(value: Any) -> tuple[Any, int]:
    """Return a copy of *value* as the cluster will store it, and the bytes that it takes there.

    Raises:
        TypeError, ValueError, OverflowError: the value cannot be serialized, or is too large.
    """
    (copy,), size = kept_with_size([value])  # A batch nests it one level deeper than a result.
    size += VALUE_BYTES - 1  # The list's header has one byte.
    if size > OUTPUT_BYTES_MAX:
        raise ValueError(f"the value takes {size:,} bytes, the limit is {OUTPUT_BYTES_MAX:,}")
    return copy, size


class OutputSender:
    """A worker's connection for output and logs. Create it on the worker's event loop."""

    def __init__(
        self, urls: tuple[str, ...], credentials: Credentials, *, keeps_logs: bool
    ) -> None:
        self.keeps_logs = keeps_logs
        self.loop = asyncio.get_running_loop()
        self.thread = threading.get_ident()
        self.lock = threading.RLock()  # Reentrant, because a finalizer may log at any time.
        self.rarely = Rarely(log)
        self.caller = Caller(
            urls, Rotation(urls), patience_seconds=PATIENCE_SECONDS, credentials=credentials
        )
        self._tasks: set[asyncio.Task[Any]] = set()

    def start(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        """Run *work* in the background, as no part of any run, until `close` at the latest."""
        task = self.loop.create_task(work, context=contextvars.Context())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def close(self) -> None:
        """Stop sending, and close the connection."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self.caller.close()


class RunOutput:
    """What one run emits and logs. `emit` and `keep_line` can be called from any thread."""

    __slots__ = (
        "_is_closed",
        "_is_lost",
        "_lines",
        "_replayed",
        "_sender",
        "_task_id",
        "_token",
        "_values",
        "keeps_logs",
    )

    def __init__(
        self, sender: OutputSender, task_id: str, token: int, steps: Mapping[str, Any] | None = None
    ) -> None:
        # How many of the next values from outside steps the earlier runs have stored.
        self._replayed = 0 if steps is None else steps["emitted"]
        self.keeps_logs = sender.keeps_logs
        self._sender = sender
        self._task_id = task_id
        self._token = token
        self._is_closed = self._is_lost = False
        # Each is created when it is first used, because most runs use neither.
        self._values: _Batches | None = None
        self._lines: _Batches | None = None

    def emit(self, value: Any) -> None:
        """Queue *value*. Off the event loop, wait while too much is unsent."""
        step, value = step_and_value(value)
        with self._sender.lock:
            if self._replayed and not step:
                self._replayed -= 1
                return
        copy, size = emitted(value)
        with self._sender.lock:
            if self._is_closed and not self._is_lost:
                return
            values = self._values = self._values or self._open(_VALUES)
            values.is_discarded |= self._is_lost
            values.add(OfStep(step, copy) if step else copy, size)
            if threading.get_ident() != self._sender.thread:
                values.block_while_full()

    def keep_line(self, line: Mapping[str, Any]) -> None:
        """Queue a line of the logs. This never waits."""
        size = _LINE_BYTES + len(f"{line['level']}{line['logger']}{line['message']}".encode())
        with self._sender.lock:
            if self._is_closed:
                return
            self._lines = self._lines or self._open(_LINES)
            self._lines.add(line, size)

    async def wait_while_full(self) -> None:
        """Wait as `emit` does on a thread. The wait for a handler's process calls this."""
        if self._values is not None:
            await self._values.wait_while_full()

    @property
    def has_emitted(self) -> bool:
        """Whether the run has queued any value."""
        return self._values is not None

    @property
    def is_incomplete(self) -> bool:
        """Whether the cluster may lack a value that the run has emitted."""
        return self._values is not None and self._values.is_discarded

    async def wait_until_stored(self) -> None:
        """Wait until the values that were emitted so far are stored or discarded."""
        if self._values is not None:
            await self._values.flush()

    def close_if_empty(self) -> bool:
        """Like `close`, but from any thread. If anything was queued, it only returns False."""
        with self._sender.lock:
            is_empty = self._values is None and self._lines is None
            self._is_closed |= is_empty
            return is_empty

    def close(self) -> asyncio.Task[str | None] | None:
        """Take no more. If anything was queued, return the task that waits until it is stored.

        That task's result says why the cluster has rejected the output, if it has.
        """
        # No lock is needed: what a thread adds at this very moment may or may not be stored.
        self._is_closed = True
        if self._values is None and self._lines is None:
            return None
        return self._sender.start(self._stored())

    def discard(self) -> None:
        """Take no more, and drop what is unsent, because the lease is lost."""
        with self._sender.lock:
            self._is_closed = self._is_lost = True
        for batches in filter(None, (self._values, self._lines)):
            batches.discard()

    def _open(self, kind: _Kind) -> _Batches:
        return _Batches(self._sender, kind, self._task_id, self._token)

    async def _stored(self) -> str | None:
        await asyncio.gather(*(kind.flush() for kind in (self._values, self._lines) if kind))
        return self._values.rejection if self._values else None


class _Batches:
    """The unsent items of one kind of one run. The sender's lock guards them."""

    def __init__(self, sender: OutputSender, kind: _Kind, task_id: str, token: int) -> None:
        self.rejection: str | None = None
        self._sender = sender
        self._kind = kind
        self._task_id = task_id
        self._token = token
        self._unsent: deque[tuple[Any, int]] = deque()
        self._unsent_bytes = 0
        self._offset = 0  # How many items were sent or dropped.
        self._stored = 0  # How many of those no longer wait for a reply.
        self._is_sending = False  # From the first item of a batch until nothing is left.
        self.is_discarded = False
        self._task: asyncio.Task[None] | None = None
        # These signal that fewer items are unsent: `_taken` to threads, `_changed` to the loop.
        self._taken = threading.Condition(sender.lock)
        self._changed = asyncio.Event()
        self._hurry = asyncio.Event()  # Set by `flush`, to skip the pauses.

    def add(self, item: Any, size: int) -> None:
        """Queue an item. The caller must hold the lock."""
        if self.is_discarded:
            return
        self._unsent.append((item, size))
        self._unsent_bytes += size
        while self._unsent_bytes > self._kind.unsent_bytes_max:
            self._pop()
        if not self._is_sending:
            self._is_sending = True
            with contextlib.suppress(RuntimeError):  # The event loop is closed.
                self._sender.loop.call_soon_threadsafe(self._start, context=contextvars.Context())

    def block_while_full(self) -> None:
        self._taken.wait_for(lambda: self._unsent_bytes <= WAITING_BYTES_MAX)

    async def wait_while_full(self) -> None:
        while self._unsent_bytes > WAITING_BYTES_MAX:
            await self._wait_for_change()

    async def flush(self) -> None:
        """Send what is queued now without pauses, and wait until it is stored or discarded."""
        with self._taken:
            queued = self._offset + len(self._unsent)
        while self._stored < queued and not self.is_discarded:
            self._hurry.set()
            await self._wait_for_change()
        self._hurry.clear()

    def discard(self) -> None:
        with self._taken:
            self.is_discarded = True
            self._unsent.clear()
            self._unsent_bytes = 0
            self._taken.notify_all()
        self._changed.set()
        if self._task is not None:
            self._task.cancel()

    async def _wait_for_change(self) -> None:
        self._changed.clear()
        await self._changed.wait()

    def _pop(self) -> Any:
        item, size = self._unsent.popleft()
        self._unsent_bytes -= size
        self._offset += 1
        return item

    def _start(self) -> None:
        if not self.is_discarded:
            self._task = self._sender.start(self._send_all())

    async def _send_all(self) -> None:
        await self._pause(self._kind.delay_seconds)
        try:
            while (body := self._take()) is not None:
                await self._send(body)
                self._stored = body["offset"] + len(body[self._kind.field])
                self._changed.set()
                await self._pause(self._kind.pause_seconds)
        except (LeaseLost, TaskUnknown):
            self.discard()
        except Exception as error:  # noqa: BLE001 - The run's outcome must not wait forever.
            self._reject(error)

    async def _pause(self, seconds: float) -> None:
        is_full = len(self._unsent) >= BATCH_VALUES_MAX or self._unsent_bytes >= BATCH_BYTES_MAX
        if seconds and not is_full:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(seconds):
                    await self._hurry.wait()

    def _take(self) -> dict[str, Any] | None:
        """Remove the next batch from the queue, and return its request. None if there is none."""
        self._changed.set()
        items: list[Any] = []
        with self._taken:
            offset, size = self._offset, 0
            while self._unsent and len(items) < BATCH_VALUES_MAX:
                _item, item_size = self._unsent[0]
                size += item_size
                if items and size > BATCH_BYTES_MAX:
                    break
                items.append(self._pop())
            self._is_sending = bool(items)
            self._taken.notify_all()
        body = {"id": self._task_id, "lease_token": self._token, "offset": offset}
        if OfStep in map(type, items):  # Send the steps' names as a list beside the values.
            body["steps"], items = map(list, zip(*map(step_and_value, items), strict=True))
        return {**body, self._kind.field: items} if items else None

    async def _send(self, body: Mapping[str, Any]) -> None:
        failures = 0
        while True:
            try:
                await self._sender.caller.call(self._kind.call, body)
            except (NotCommitted, OutcomeUnknown) as error:
                self._sender.rarely.warn(f"still trying to store a task's {self._kind.what}", error)
            except RequestRefused as error:
                failures += 1
                if error.status != HTTPStatus.INTERNAL_SERVER_ERROR or failures >= _FAILURES_MAX:
                    raise
                await asyncio.sleep(_FAILURE_PAUSE_SECONDS)
            else:
                return

    def _reject(self, error: Exception) -> None:
        self._sender.rarely.warn(f"the cluster rejected a task's {self._kind.what}", error)
        self.rejection = str(error)
        self.discard()
