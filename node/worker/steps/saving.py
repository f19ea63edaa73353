"""The requests of one run: reading its steps, adding steps, and waiting for steps to end.

One request that changes the journal is in flight at a time, so the journal is always a state that
the cluster has had.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Protocol

from quorate.gateway.tracing.active import carried
from quorate.node.worker.actions import Object
from quorate.node.worker.context import GiveUp
from quorate.node.worker.retry import Retry
from quorate.node.worker.steps.journal import JournalCache
from quorate.node.worker.steps.replay import Replay, Unsaved

POLL_SECONDS = 20
AGAIN_SECONDS = 0.5  # The pause after the cluster had no room for a request.
GIVE_BACK_SECONDS = 2.0  # The same if the task gives up its slot meanwhile.
_FULL = 429

Answer = tuple[int, Object]


class Link(Protocol):
    """A run's way to the cluster."""

    def use(self) -> None:
        """Note that the handler starts steps, so that a cancellation must not stop it."""

    async def call(self, name: str, body: Object, extras: Object) -> Answer:
        """Repeat a call about the task until it is answered. A lost lease stops the run."""


@dataclass(slots=True)
class Shared:
    """What the runs of one worker, or of one handler process, have in common."""

    loop: asyncio.AbstractEventLoop
    replays: bool = False  # Whether to replay after each step, as tests may ask.
    cache: JournalCache = field(default_factory=JournalCache)
    is_upgraded: bool = False  # Whether the cluster is known to store steps.
    branching_types: set[str] = field(default_factory=set)  # Their branches may appear late.


class _Refused(Exception):
    def __init__(self, status: int, problem: Object) -> None:
        super().__init__(problem.get("detail", f"HTTP status {status}"))
        self.is_temporary = status == _FULL or problem.get("code") == "upgrade_pending"

    def as_failure(self) -> Exception:
        if self.is_temporary:
            return Retry(str(self), after=GIVE_BACK_SECONDS, counts=False)
        return GiveUp(f"the cluster rejected a step: {self}")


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
        self._request: asyncio.Task[None] | None = None
        self._poll: asyncio.Task[None] | None = None

    @property
    def is_busy(self) -> bool:
        """Whether an answer is due that does not depend on others."""
        return self._request is not None or self.must_read or bool(self._replay.unsaved)

    def send(self) -> None:
        """Start the next request, if one is needed and none is in flight."""
        if self._request is not None:
            return
        replay, start = self._replay, self._shared.loop.create_task
        if self.is_busy:
            self._end_poll()
            self.must_read = False
            batch, continues = replay.take_batch()
            self._request = start(self._exchange(batch, continues=continues))
        elif not (replay.running and any(wait.is_remote for wait in replay.waits)):
            self._end_poll()
        elif self._poll is None:
            self._poll = start(self._watch())

    def close(self) -> None:
        """Give up the requests in flight."""
        self._on_answer = None
        self._end_poll()
        if self._request is not None:
            self._request.cancel()

    def _end_poll(self) -> None:
        if self._poll is not None:
            self._poll.cancel()
            self._poll = None

    async def _exchange(self, batch: list[Unsaved], *, continues: bool) -> None:
        """Add the steps of *batch*, if it has any, and read all that is new."""
        steps = [{"name": each.step.name, **each.fields} for each in batch]
        body = {"steps": steps, "continues": continues} if batch else {}
        has_children = any("task" in each for each in steps)
        try:
            pages = await self._pages(
                "add_steps" if batch else "steps", body, has_children=has_children
            )
        except _Refused as refused:
            with self._lock:
                self._replay.refused(batch, refused.as_failure(), continues=continues)
                self._request = None
                self._announce()
        else:
            self._shared.is_upgraded = True
            with self._lock:
                self._replay.load(pages)
                self.has_added = self.has_added or any(each.wait for each in batch)
                if self._shared.replays and self.has_added:
                    self._replay.is_leaving = self._replay.is_frozen = True
                self._request = None
                self._announce()

    async def _watch(self) -> None:
        """Wait for a step to end, while a running function keeps the task from being suspended."""
        try:
            pages = await self._pages("steps", {"wait": POLL_SECONDS})
        except _Refused:
            pages = []
            await asyncio.sleep(AGAIN_SECONDS)
        with self._lock:
            self._replay.load(pages)
            self._poll = None
            self._announce()

    def _announce(self) -> None:
        if self._on_answer is not None:
            self._on_answer()

    async def _pages(self, name: str, body: Object, *, has_children: bool = False) -> list[Object]:
        pages: list[Object] = []
        cursor = self._replay.journal.cursor
        while not pages or pages[-1]["more"]:
            fields = body if cursor is None else {**body, "cursor": cursor}
            status, value = await self._link.call(name, fields, self._trace if has_children else {})
            if status < 400:
                pages.append(value)
                name, body, cursor, has_children = "steps", {}, value["next"], False
            # Parents that waited for memory in their slots would keep children from freeing it.
            elif status != _FULL or (has_children and value.get("code") == "cluster_full"):
                raise _Refused(status, value)
            else:
                await asyncio.sleep(AGAIN_SECONDS)
        return pages
