"""Carries out a worker's session: its connection, its heartbeats and its calls.

It runs no task. Quorate's own worker and the transport for Celery each add that.
"""

from __future__ import annotations

import asyncio
import logging
from _thread import RLock  # gevent does not replace this one.
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from quorate.base.system.clocks import uptime_seconds
from quorate.base.values.constants import ASYNC_SLOTS
from quorate.client.credentials import Credentials
from quorate.client.errors import refusal
from quorate.protocol.wire.frames import PushFrame
from quorate.runtime.child_process import announce
from quorate.worker.outcomes import Outcome
from quorate.worker.session.actions import (
    Action,
    Ask,
    Joined,
    MoveOn,
    Start,
    StartBatch,
    Stop,
    TimeOut,
)
from quorate.worker.session.connection import WorkerConnection
from quorate.worker.session.description import Description, worker_ids
from quorate.worker.session.heartbeat import Beat, HeartbeatSender
from quorate.worker.session.session import TICK_SECONDS, Session

LEAVE_TIMEOUT_SECONDS = 5.0

log = logging.getLogger("quorate.worker.worker")


class SessionDriver(ABC):
    """Passes events to a `Session`, and performs its actions.

    This happens on the event loop, except for `_finish_on_thread`. Each event holds `_lock`.
    """

    _loop: asyncio.AbstractEventLoop  # A subclass sets it before it calls `_work`.
    _overrun_seconds = 0  # As in `Beat`. Without it, the next heartbeat ends an overdue lease.

    def __init__(
        self, description: Description, urls: tuple[str, ...], credentials: Credentials
    ) -> None:
        self._urls = urls
        self._credentials = credentials
        self._slots, self._async_types = description.slots, description.async_types
        self._session = Session(description, worker_ids(), uptime_seconds)
        self._lock = RLock()
        self._link = WorkerConnection(
            urls, name=description.name, listener=self, credentials=credentials
        )
        self._is_acting = self._is_batch_planned = self._has_joined = False
        self._overdue: asyncio.TimerHandle | None = None
        self._heartbeats: HeartbeatSender | None = None
        self._changed = asyncio.Event()

    async def joined(self) -> None:
        """Wait until the worker is registered. If registration is rejected, `run` raises."""
        await self._until(lambda: self._has_joined)

    @abstractmethod
    def _start(self, lease: Mapping[str, Any]) -> None:
        """Run a task, and call `_finish` at its end."""

    def _start_batch(self, leases: Sequence[Mapping[str, Any]]) -> None:
        """Run tasks in one slot. Only a worker whose description has `batches` gets any."""
        raise NotImplementedError

    @abstractmethod
    def _stop(self, token: int) -> None:
        """Ask a task to stop. Its end must still be reported."""

    def _time_out(self, token: int) -> None:  # noqa: B027 - See `_overrun_seconds`.
        """Ask a task to stop because of its timeout. Its outcome must say whether it has."""

    def _give_up(self) -> tuple[int, ...]:
        """See `Session.give_up`. The caller holds the lock."""
        return self._session.give_up()

    @abstractmethod
    async def _drain(self) -> None:
        """Wait for the running tasks, or give them up."""

    async def _close_runs(self) -> None:  # noqa: B027 - It is optional.
        """End what still runs after the session."""

    def _has_stalled(self) -> bool:
        """Whether the event loop has been blocked for so long that no further run should begin."""
        return uptime_seconds() >= self._session.stalls_at

    async def _work(self) -> None:
        """Serve until the session has drained. Raises `RequestRefused` if it cannot register."""
        async with HeartbeatSender(self._urls, self, self._credentials) as self._heartbeats:
            self._session.leases.renewed = self._heartbeats.leases
            self._tick()
            linking = asyncio.create_task(self._link.run())
            serving = asyncio.create_task(self._serve())
            try:
                await asyncio.wait((linking, serving), return_when=asyncio.FIRST_COMPLETED)
                await (serving if serving.done() else linking)
            except asyncio.CancelledError:
                serving.cancel()
                with self._lock:
                    self._give_up()
                await self._leave()
                raise
            finally:
                self._next_tick.cancel()
                # Give the waiting tasks back first, so that none of them starts in a slot that a
                # stopped task frees.
                with self._lock:
                    self._session.leases.return_waiting()
                for task in (linking, serving):
                    task.cancel()
                await asyncio.gather(linking, serving, return_exceptions=True)
                await self._close_runs()

    async def _serve(self) -> None:
        session = self._session
        await self._until(lambda: session.is_draining or session.refused is not None)
        if session.refused is not None:
            raise refusal(*session.refused)
        await self._drain()
        await self._leave()

    async def _leave(self) -> None:
        """Deregister, and wait up to `LEAVE_TIMEOUT_SECONDS` for the confirmation."""
        session = self._session
        with self._lock:
            self._act()
        try:
            async with asyncio.timeout(LEAVE_TIMEOUT_SECONDS):
                await self._until(lambda: session.has_left)
        except TimeoutError:
            log.warning(
                "deregistration failed: no node confirmed it within %g s; the session will expire",
                LEAVE_TIMEOUT_SECONDS,
            )
        else:
            log.info("deregistered")

    async def _until(self, condition: Callable[[], bool]) -> None:
        while not condition():
            self._changed.clear()
            await self._changed.wait()

    # The methods of `ConnectionListener`.

    def on_open(self, url: str) -> None:
        with self._lock:
            if self._heartbeats is not None:
                self._heartbeats.prefer(url)
            self._session.connected()
            self._act()

    def on_closed(self) -> None:
        with self._lock:
            self._session.disconnected()

    def on_pushed(self, pushed: PushFrame) -> None:
        with self._lock:
            self._session.pushed(pushed.kind, pushed.content)
            if self._overdue is None and self._session.leases.waiting:
                self._return_overdue()
            self._act()

    def on_reply(self, ask: Ask, status: int, value: Mapping[str, Any]) -> None:
        with self._lock:
            self._session.replied(ask, status, value)
            self._act()

    # The methods of `HeartbeatListener`.

    def count_blocked_slots(self) -> int:
        """Return how many handlers still run without a lease."""
        with self._lock:
            return len(self._session.blocked)

    def find_places(self) -> dict[str, str]:
        """Return none, because this class does not know the handlers."""
        return {}

    def arriving_after(self) -> int | None:
        with self._lock:
            return self._session.arriving_after(self._link.seconds_since_part)

    def on_orders(self, worker_id: str, orders: Mapping[str, Any]) -> None:
        with self._lock:
            if worker_id == self._session.worker_id:
                self._session.ordered(orders)
                self._act()

    def on_session_over(self, worker_id: str) -> None:
        with self._lock:
            self._session.ended(worker_id)
            self._act()

    def on_silence(self, url: str) -> None:
        """Handle a failed heartbeat to *url*: if connected to that node, switch to another one."""
        self._link.leave(url, "a heartbeat failed")

    def _finish(self, token: int, outcome: Outcome) -> None:
        with self._lock:
            self._session.finished(token, outcome)
            self._act()

    def _finish_on_thread(
        self, token: int, outcome: Outcome, needs_loop: Callable[[Mapping[str, Any]], bool]
    ) -> None:
        """Like `_finish`, but on another thread, which must hold `_lock`.

        The next task starts at once, unless its lease *needs_loop*. All else is left to the loop,
        which is woken only if there is something to send. A trip through the loop would take longer
        than a short task.
        """
        session = self._session
        session.finished(token, outcome)
        self._is_acting = True
        try:
            for action in session.take_actions():
                if type(action) is Start and not needs_loop(action.lease):
                    self._start(action.lease)
                else:
                    session.calls.actions.append(action)
        finally:
            self._is_acting = False
        has_work = session.calls.actions or session.leases.is_batch_due or session.is_draining
        if has_work and not self._is_batch_planned:
            self._is_batch_planned = True
            self._loop.call_soon_threadsafe(self._send_batch)

    def _tick(self) -> None:
        self._next_tick = self._loop.call_later(TICK_SECONDS, self._tick)
        with self._lock:
            self._session.tick()
            self._act()

    def _return_overdue(self) -> None:
        with self._lock:
            seconds = self._session.return_overdue()
            self._overdue = (
                self._loop.call_later(seconds, self._return_overdue) if seconds else None
            )
            self._act()

    def _send_batch(self) -> None:
        with self._lock:
            self._is_batch_planned = False
            if self._session.leases.is_batch_due:  # A thread also calls this for other actions.
                self._session.leases.send_batch()
            self._act()

    def _act(self) -> None:
        """Carry out the session's actions."""
        # If a task ends as soon as it starts, this method is called recursively. The inner call
        # returns at once, and the outer call performs the new actions.
        if self._is_acting:
            return
        session = self._session
        self._is_acting = True
        try:
            while session.calls.actions:
                for action in session.take_actions():
                    self._do(action)
        finally:
            self._is_acting = False
        if not self._is_batch_planned and session.leases.is_batch_due:
            self._is_batch_planned = True
            # Send the batch in the next iteration of the event loop, so that it includes the
            # results of other handlers that end in this iteration.
            self._loop.call_soon(self._send_batch)
        if session.leases.is_draining or session.refused is not None:
            self._changed.set()

    def _do(self, action: Action) -> None:
        match action:
            case Start() | StartBatch() if uptime_seconds() >= self._session.stalls_at:
                self._session.calls.actions.append(action)  # `take_actions` undoes it.
            case Start():
                self._start(action.lease)
            case Ask():
                self._link.ask(action)
            case StartBatch(leases):
                self._start_batch(leases)
            case Stop(token):
                self._stop(token)
            case TimeOut(token):
                self._time_out(token)
            case Joined(worker_id, heartbeat_seconds):
                self._has_joined = True
                self._changed.set()
                more = f", and {ASYNC_SLOTS} more for async handlers" if self._async_types else ""
                log.info("registered as %s with %d slots%s", worker_id, self._slots, more)
                announce(session=worker_id)
                assert self._heartbeats is not None, "a worker registers only while it runs"
                beat = Beat(worker_id, heartbeat_seconds, self._slots, self._overrun_seconds)
                self._heartbeats.keep(beat)
            case MoveOn(why):
                self._link.leave(self._link.url, why)
