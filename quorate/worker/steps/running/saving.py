"""The requests of one run: reading its steps, adding steps, and waiting for steps to end.

One request that changes the journal is in flight at a time, so the journal is always a state that
the cluster has had.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, Literal, Protocol

from quorate.base.values.frozen_texts import REJECTED
from quorate.base.values.step_values import CLEANUP
from quorate.tracing.active import carried
from quorate.worker.context import found_mistake
from quorate.worker.retry import Retry
from quorate.worker.session.actions import Object, OnReply
from quorate.worker.steps.core.journal import JournalCache
from quorate.worker.steps.core.replay import Replay
from quorate.worker.steps.core.unsaved import Unsaved

if TYPE_CHECKING:
    from quorate.worker.steps.running.engine import Engine

POLL_SECONDS = 20
RETRY_SECONDS = 0.5  # The pause after the cluster has refused a request with a 429.
GIVE_BACK_SECONDS = 2.0  # That pause if the task gives up its slot meanwhile.
_FULL = 429

Reply = tuple[int, Object]
# What a run reports to its worker:
# - `use`: the handler starts steps, so a cancellation must not stop it.
# - `spare`: it is compensating, so its process must not be killed either.
# - `retire`: that process must end with the run.
# - `blame`: the run fails because of a function. The value has fields for `fail`.
# - `read`: the value says how many signals of each name the handler has read.
# - `warning`: the value is a warning for the task.
ReportKind = Literal["use", "spare", "retire", "blame", "read", "warning"]

log = logging.getLogger("quorate.worker.steps.saving")


class Pending(Protocol):
    """A call in flight."""

    def cancel(self) -> object:
        """Give up the call. No reply is reported."""


StartCall = Callable[[str, Object, Object, OnReply], Pending]


class Link(Protocol):
    """A run's connection to its worker, and through the worker to the cluster."""

    def tell(self, kind: ReportKind, value: Any = None) -> None:
        """Tell the worker something about the run. Only the first value of each kind counts."""

    def call(self, name: str, body: Object, extras: Object, on_reply: OnReply) -> Pending:
        """Repeat a call about the task until it gets a reply. A lost lease stops the run."""


async def await_reply(call: StartCall, name: str, body: Object, extras: Object) -> Reply:
    """Make a call, and wait for its reply."""
    reply: asyncio.Future[Reply] = asyncio.get_running_loop().create_future()

    def on_reply(status: int, value: Object) -> None:
        if not reply.done():
            reply.set_result((status, value))

    pending = call(name, body, extras, on_reply)
    try:
        return await reply
    finally:
        pending.cancel()


@dataclass(slots=True)
class Shared:
    """What the runs of one worker, or of one handler process, have in common."""

    loop: asyncio.AbstractEventLoop
    replays: int = 0  # For tests: after how many first steps to replay. True means after all.
    refusal: str | None = None  # Why no workflow may run here: see `self_check.py`.
    cache: JournalCache = field(default_factory=JournalCache)
    branching_types: set[str] = field(default_factory=set)  # Their branches may appear late.
    # Whether a handler has used steps. Until its first run has ended, it may.
    uses_steps: dict[str, bool] = field(default_factory=dict)
    has_free_slot: Callable[[], bool] = bool  # Only a worker knows. The default returns False.
    has_stalled: Callable[[], bool] | None = None  # Set if the worker has slots for async handlers.
    new_replay: Callable[..., Replay] = Replay  # `cli/checking` has one that starts no steps.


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
        self._pending = self._link.call(name, body, extras, self._on_reply)

    def _on_reply(self, status: int, value: Object) -> None:
        # 1. A reply says that the lease is lost, so the link stops the run.
        # 2. That cancels this exchange, but the link still passes the reply on.
        if self._pending is None:
            return
        self._pending = None
        if status < 400:
            self._pages.append(value)
            if value["more"]:
                self._call = ("steps", {"cursor": value["next"]}, {})
                self._has_children = False
                self._send()
            else:
                self._on_end(self._pages)
        # Parents that waited for memory in their slots would keep children from freeing it.
        elif status != _FULL or (self._has_children and value.get("code") == "cluster_full"):
            self._on_end(_failure(status, value))
        else:
            self._pending = asyncio.get_running_loop().call_later(RETRY_SECONDS, self._send)


def _failure(status: int, problem: Object) -> Exception:
    detail = problem.get("detail", f"HTTP status {status}")
    if status == _FULL:
        return Retry(detail, after=GIVE_BACK_SECONDS, counts=False)
    return found_mistake(REJECTED.message(detail))


class Saver:
    """Sends the requests of one run. Call its methods on the loop, holding the engine's lock."""

    def __init__(self, engine: Engine) -> None:
        self.must_read = engine.phases.steps == "loading"
        self.has_added = False  # Then the cluster counts the attempts anew.
        self._context, self._link, self._shared = engine.context, engine.link, engine.shared
        self._replay, self._backlog, self._lock = engine.replay, engine.replay.backlog, engine.lock
        self._untimed_seconds, self._stay = engine.attempts.untimed_seconds, engine.stay
        self._on_reply = engine.advance
        self._trace = carried()  # Children appear under the span of this run.
        self._has_said_more = False  # Whether the last `add_steps` had the field `more`.
        self._must_extend = False  # Whether the cluster has yet to hear of a stay.
        self._request: Pending | None = None
        self._poll: Pending | None = None

    @property
    def is_busy(self) -> bool:
        """Whether a request is needed or in flight. A long poll does not count."""
        has_unsent = self._backlog.steps or self._backlog.warnings or self._backlog.accepted
        return bool(has_unsent) or self._must_extend or self._request is not None or self.must_read

    def send(self, must_poll: Callable[[], bool]) -> None:
        """Start the next request, if one is needed and none is in flight."""
        if self._request is not None:
            return
        replay = self._replay
        if self._stay.is_due:
            self._must_extend = self._stay.begin()
        # 1. A poll is in flight when the run has steps to save. Both replies bring pages.
        # 2. If the poll's older reply came last, it would set the journal back. So the poll ends.
        if self.is_busy:
            self._end_poll()
            self.must_read = False
            self._request = self._exchange()
        elif not must_poll():
            self._end_poll()
        elif self._poll is None:
            body = {"wait": POLL_SECONDS, "cursor": replay.journal.cursor}
            self._poll = _Exchange(self._link, ("steps", body, {}), self._on_polled)

    def send_last_warnings(self) -> None:
        """Send the warnings of a run that may end now, without waiting for the reply."""
        if "warnings" in (fields := self._take_newer_fields()):
            body = {"steps": [], "cursor": self._replay.journal.cursor, **fields}
            self._link.call("add_steps", body, {}, lambda _status, _page: None)

    def close(self) -> None:
        """Give up the requests in flight."""
        self._on_reply = lambda: None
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
        batch, continues = self._backlog.take_batch()
        on_end = partial(self._on_exchanged, batch, continues)
        cursor = self._replay.journal.cursor
        must_extend, self._must_extend = self._must_extend, False
        has_warnings = self._backlog.warnings and self._replay.rules.is_versioned
        if not (batch or must_extend or has_warnings or self._backlog.accepted):
            self._take_newer_fields()  # The first version only logs its warnings.
            return _Exchange(self._link, ("steps", {"cursor": cursor}, {}), on_end)
        steps, has_children = [], False
        for step, fields, *_ in batch:
            sent = {"name": step.name, **fields}
            steps.append(sent)
            if step.inputs or step.suffix:
                sent["inputs"] = step.sent_inputs
            if not step.may_pause and self._replay.rules.pauses_steps:
                sent["may_pause"] = False
            if step.compensates is not None:
                # The handler goes on after a restart, so these steps undo nothing.
                sent["compensates"] = CLEANUP if self._replay.restart else step.compensates
            if "task" in fields:
                has_children = True
                if self._replay.rules.proposes_ids:
                    matching = self._replay.matching
                    sent["task_id"] = matching.id_of_child(self._context.task_id, step.name)
        body = {"steps": steps, "continues": continues, "cursor": cursor}
        body |= self._take_newer_fields()
        self._has_said_more = has_children and self._backlog.has_children_to_resume
        if self._has_said_more:
            body["more"] = True
        call = "add_steps", body, self._trace if has_children else {}
        return _Exchange(self._link, call, on_end, has_children=has_children)

    def _take_newer_fields(self) -> Object:
        """Take and log the queued warnings, and return the fields that version 1 lacks."""
        fields: dict[str, Any] = {"replay": self._replay.rules.version}
        if self._backlog.warnings:
            fields["warnings"], self._backlog.warnings = self._backlog.warnings, []
            for text in fields["warnings"]:
                log.warning(
                    "task %s of type %s: %s", self._context.task_id, self._context.type, text
                )
        if self._backlog.accepted:
            fields["accepted"], self._backlog.accepted = self._backlog.accepted, {}
        # The time that must not count towards the task's timeout.
        stay_seconds = self._stay.seconds_left if self._stay.until else 0
        if seconds := max(self._untimed_seconds(), stay_seconds):
            fields["untimed"] = round(seconds, 3)
        return fields if self._replay.rules.is_versioned else {}

    def _on_exchanged(
        self, batch: list[Unsaved], continues: bool, pages: list[Object] | Exception
    ) -> None:
        with self._lock:
            if isinstance(pages, Exception):
                self._replay.refused(batch, pages, continues=continues)
            else:
                self._replay.load(pages)
                if self._has_said_more:
                    batch = self._replay.put_off_unsaved(batch, continues=continues)
                for entry in batch:
                    if "attempt" not in entry.fields:
                        self.has_added |= entry.wait is not None  # Notes and cancels have no wait.
                    elif entry.is_beginning:
                        self._replay.to_begin.append(entry.step)
                replays, before = self._shared.replays, len(self._replay.saved) - len(batch)
                if self.has_added and replays and (replays is True or before < replays):
                    # A running function may end only when its branch learns of another step.
                    self._replay.phases.take("leave" if self._replay.running else "freeze")
            self._request = None
            self._on_reply()

    def _on_polled(self, pages: list[Object] | Exception) -> None:
        with self._lock:
            if isinstance(pages, Exception):  # After a pause, an empty reply starts the next poll.
                self._poll = self._shared.loop.call_later(RETRY_SECONDS, self._on_polled, [])
                return
            self._replay.load(pages)
            self._poll = None
            self._on_reply()
