"""The requests of one run: reading its steps, adding steps, and waiting for steps to end.

One request that changes the journal is in flight at a time, so the journal is always a state that
the cluster has had.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Protocol

from quorate.gateway.tracing.active import carried
from quorate.node.worker.actions import Object, OnAnswer
from quorate.node.worker.context import GiveUp
from quorate.node.worker.retry import Retry
from quorate.node.worker.steps.journal import JournalCache
from quorate.node.worker.steps.replay import Replay, Unsaved

POLL_SECONDS = 20
AGAIN_SECONDS = 0.5  # The pause after the cluster had no room for a request.
GIVE_BACK_SECONDS = 2.0  # The same if the task gives up its slot meanwhile.
_FULL = 429

Answer = tuple[int, Object]


class Pending(Protocol):
    """A call in flight."""

    def cancel(self) -> object:
        """Give up the call. No answer is reported."""


StartCall = Callable[[str, Object, Object, OnAnswer], Pending]


class Link(Protocol):
    """A run's way to the cluster."""

    def use(self) -> None:
        """Note that the handler starts steps, so that a cancellation must not stop it."""

    def call(self, name: str, body: Object, extras: Object, on_answer: OnAnswer) -> Pending:
        """Repeat a call about the task until it is answered. A lost lease stops the run."""


async def answer_to(call: StartCall, name: str, body: Object, extras: Object) -> Answer:
    """Make a call, and wait for its answer."""
    answered: asyncio.Future[Answer] = asyncio.get_running_loop().create_future()

    def on_answer(status: int, value: Object) -> None:
        if not answered.done():
            answered.set_result((status, value))

    pending = call(name, body, extras, on_answer)
    try:
        return await answered
    finally:
        pending.cancel()


@dataclass(slots=True)
class Shared:
    """What the runs of one worker, or of one handler process, have in common."""

    loop: asyncio.AbstractEventLoop
    replays: bool = False  # Whether to replay after each step, as tests may ask.
    cache: JournalCache = field(default_factory=JournalCache)
    is_upgraded: bool = False  # Whether the cluster is known to store steps.
    branching_types: set[str] = field(default_factory=set)  # Their branches may appear late.


class _Exchange:
    """Makes a call, and then reads pages until no more follow. It repeats calls that got a 429."""

    __slots__ = ("_call", "_has_children", "_link", "_on_end", "_pages", "_pending")

    def __init__(
        self,
        link: Link,
        call: tuple[str, Object, Object],
        on_end: Callable[[list[Object] | Exception], None],
        *,
        has_children: bool = False,
    ) -> None:
        """*on_end* gets the pages, or the error with which a refusal fails the attempt."""
        self._link = link
        self._call = call
        self._on_end = on_end
        self._has_children = has_children
        self._pages: list[Object] = []
        self._pending: Pending | None = None
        self._send()

    def cancel(self) -> None:
        if self._pending is not None:
            self._pending.cancel()
            self._pending = None

    def _send(self) -> None:
        name, body, extras = self._call
        self._pending = self._link.call(name, body, extras, self._on_answer)

    def _on_answer(self, status: int, value: Object) -> None:
        if self._pending is None:
            return  # This very answer has stopped the run.
        self._pending = None
        if status < 400:
            self._pages.append(value)
            if value["more"]:
                self._call, self._has_children = ("steps", {"cursor": value["next"]}, {}), False
                self._send()
            else:
                self._on_end(self._pages)
        # Parents that waited for memory in their slots would keep children from freeing it.
        elif status != _FULL or (self._has_children and value.get("code") == "cluster_full"):
            self._on_end(_failure(status, value))
        else:
            self._pending = asyncio.get_running_loop().call_later(AGAIN_SECONDS, self._send)


def _failure(status: int, problem: Object) -> Exception:
    detail = problem.get("detail", f"HTTP status {status}")
    if status == _FULL or problem.get("code") == "upgrade_pending":
        return Retry(detail, after=GIVE_BACK_SECONDS, counts=False)
    return GiveUp(f"the cluster rejected a step: {detail}")


class Saver:
    """Sends the requests that *replay* needs. Call its methods on the loop, holding *lock*."""

    def __init__(
        self,
        replay: Replay,
        link: Link,
        shared: Shared,
        lock: threading.RLock,
        on_answer: Callable[[], None],
    ) -> None:
        self.must_read = not replay.is_loaded
        self.has_added = False  # Then the cluster counts the attempts anew.
        self._replay = replay
        self._link = link
        self._shared = shared
        self._lock = lock
        self._on_answer: Callable[[], None] | None = on_answer
        self._trace = carried()  # Children appear under the span of this run.
        self._request: Pending | None = None
        self._poll: Pending | None = None

    @property
    def is_busy(self) -> bool:
        """Whether an answer is due that does not depend on others."""
        return self._request is not None or self.must_read or bool(self._replay.unsaved)

    def send(self) -> None:
        """Start the next request, if one is needed and none is in flight."""
        if self._request is not None:
            return
        replay = self._replay
        if self.is_busy:
            self._end_poll()
            self.must_read = False
            self._request = self._exchange()
        elif not (replay.running and any(wait.is_remote for wait in replay.waits)):
            self._end_poll()
        elif self._poll is None:
            # A running function keeps the task from being suspended, so wait for the others here.
            body = {"wait": POLL_SECONDS, "cursor": replay.journal.cursor}
            self._poll = _Exchange(self._link, ("steps", body, {}), self._on_polled)

    def close(self) -> None:
        """Give up the requests in flight."""
        self._on_answer = None
        self._end_poll()
        if self._request is not None:
            self._request.cancel()
            self._request = None

    def _end_poll(self) -> None:
        if self._poll is not None:
            self._poll.cancel()
            self._poll = None

    def _exchange(self) -> _Exchange:
        """Add the next batch of steps, if there is one, and read all that is new."""
        batch, continues = self._replay.take_batch()
        on_end = partial(self._on_exchanged, batch, continues)
        cursor = self._replay.journal.cursor
        if not batch:
            return _Exchange(self._link, ("steps", {"cursor": cursor}, {}), on_end)
        steps, has_children = [], False
        for each in batch:
            steps.append({"name": each.step.name, **each.fields})
            has_children |= "task" in each.fields
        body = {"steps": steps, "continues": continues, "cursor": cursor}
        call = "add_steps", body, self._trace if has_children else {}
        return _Exchange(self._link, call, on_end, has_children=has_children)

    def _on_exchanged(
        self, batch: list[Unsaved], continues: bool, read: list[Object] | Exception
    ) -> None:
        with self._lock:
            if isinstance(read, Exception):
                self._replay.refused(batch, read, continues=continues)
            else:
                self._shared.is_upgraded = True
                self._replay.load(read)
                self.has_added = self.has_added or any(each.wait for each in batch)
                if self._shared.replays and self.has_added:
                    self._replay.is_leaving = self._replay.is_frozen = True
            self._request = None
            self._announce()

    def _on_polled(self, read: list[Object] | Exception) -> None:
        with self._lock:
            if isinstance(read, Exception):
                self._poll = self._shared.loop.call_later(AGAIN_SECONDS, self._on_polled, [])
                return
            self._replay.load(read)
            self._poll = None
            self._announce()

    def _announce(self) -> None:
        if self._on_answer is not None:
            self._on_answer()
