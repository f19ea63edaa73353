"""One worker session that leases tasks for a kombu consumer. It runs on the I/O thread."""

from __future__ import annotations

import asyncio
import logging
import os
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any

from celery.exceptions import WorkerShutdown
from kombu.exceptions import OperationalError

from quorate.base.values.constants import CELERY_CANCELLED
from quorate.celery.deliveries import RETURNED, REVOKED, STARTED, Delivery, Obstacle
from quorate.celery.inbox import Inbox
from quorate.celery.link import OUTAGES, Link
from quorate.celery.messages import RUNS_AS, envelope_of
from quorate.celery.revocations import Revocations
from quorate.client.errors import RequestRefused, TaskUnknown
from quorate.worker.outcomes import Completed, Failed, Outcome
from quorate.worker.session.description import Description
from quorate.worker.session.session_driver import SessionDriver

MARK_SECONDS = 0.02  # A task is marked as started after this time. Shorter ones save the write.
GATHER_SECONDS = 0.02  # Outcomes that nothing waits for are gathered, to share one write.
CLOSE_SECONDS = 5.0

log = logging.getLogger(__name__)


class ConsumerSession(SessionDriver):
    """Puts leased tasks into an inbox. Celery sees nothing of changing nodes or registrations."""

    def __init__(
        self,
        link: Link,
        description: Description,
        *,
        queues: Mapping[str, str],
        reserve: int,
        inbox: Inbox,
        deliver: Callable[[Delivery], None],
    ) -> None:
        """*queues* has Celery's name for each of Quorate's queues.

        *reserve* is the number of slots for tasks that wait for the pool.
        """
        super().__init__(description, link.address.urls, link.credentials)
        self.deliveries: dict[int, Delivery] = {}
        self._client = link.client
        self._revocations = Revocations(link)
        self._queues = queues
        self._reserve = reserve
        self._inbox = inbox
        self._deliver = deliver
        self._pid = os.getpid()
        self._arrived: asyncio.Queue[Delivery] = asyncio.Queue()
        self._unmarked: deque[tuple[float, Delivery]] = deque()
        self._ended: deque[tuple[Delivery, Outcome]] = deque()
        self._will_mark = False  # `_mark` is scheduled.
        self._will_report = False  # `_report` is scheduled to run at once.
        self._is_gathering = False  # `_report` is scheduled to run after `GATHER_SECONDS`.
        self._is_retired = False

    async def start(self) -> None:
        self._loop = asyncio.get_running_loop()
        self.running = asyncio.create_task(self._run())

    async def retire(self) -> None:
        """Take no more tasks, and deregister after the last outcome."""
        self._is_retired = True
        self._session.drain()
        self._act()

    def stop_soon(self) -> None:
        """Retire because of a stop signal. It does not block, so a signal handler may call it."""
        if os.getpid() == self._pid and not self.running.done():
            self._loop.call_soon_threadsafe(self._stop_for_signal)

    def _stop_for_signal(self) -> None:
        self._is_retired = True
        self._session.stop()
        self._act()

    async def close(self) -> None:
        """Wait until a retired session has ended, but not for the end of an outage."""
        await asyncio.wait([self.running], timeout=CLOSE_SECONDS)

    # Any thread may call these two methods (`Holder`). They wake the loop once for many tasks.

    def mark_soon(self, delivery: Delivery) -> None:
        self._unmarked.append((self._loop.time() + MARK_SECONDS, delivery))
        if not self._will_mark:
            self._will_mark = True
            self._loop.call_soon_threadsafe(self._mark)

    def report(self, delivery: Delivery, outcome: Outcome) -> None:
        self._ended.append((delivery, outcome))
        if self._will_report or os.getpid() != self._pid:
            return
        if delivery.holds_up_others or self._needs_slots():
            self._will_report = True
            self._loop.call_soon_threadsafe(self._report)
        elif not self._is_gathering:
            self._is_gathering = True
            self._loop.call_soon_threadsafe(self._loop.call_later, GATHER_SECONDS, self._report)

    def _needs_slots(self) -> bool:
        """Whether the pool could run out of tasks while more outcomes are gathered."""
        is_full = len(self.deliveries) >= self._slots
        return is_full and len(self._ended) > self._reserve // 3  # A third of the reserve is used.

    def _mark(self) -> None:
        self._will_mark = False
        while self._unmarked:
            due, delivery = self._unmarked[0]
            if not delivery.has_ended:
                if due > self._loop.time():
                    self._will_mark = True
                    self._loop.call_at(due, self._mark)
                    break
                self._session.progressed(delivery.lease["lease_token"], STARTED)
            self._unmarked.popleft()
        self._act()

    def _report(self) -> None:
        self._will_report = self._is_gathering = False
        while self._ended:
            delivery, outcome = self._ended.popleft()
            token = delivery.lease["lease_token"]
            if self.deliveries.pop(token, None) is None:
                continue
            is_final = isinstance(outcome, Failed) and not outcome.retry
            if is_final and delivery.lease["type"] == CELERY_CANCELLED:
                # Also if the worker rejects the message, or a dead letter would follow each cancel.
                self._session.finished(token, Completed("revoked"))
            elif outcome is not REVOKED:
                self._session.finished(token, outcome)
            else:  # A failure after a cancellation is no dead letter.
                body = {"id": delivery.lease["id"]}
                self._link.call("cancel", body, {}, partial(self._on_cancelled, token))
        self._act()

    def _on_cancelled(self, token: int, _status: int, _response: object) -> None:
        self._finish(token, REVOKED)

    # The hooks of `SessionDriver`.

    async def _run(self) -> None:
        try:
            async with asyncio.TaskGroup() as group:
                admitting = group.create_task(self._admit())
                await self._work()
                admitting.cancel()
        except ExceptionGroup as errors:
            failure = OperationalError(f"cannot take tasks: {errors.exceptions[0]}")
            failure.__cause__ = errors.exceptions[0]
            self._inbox.put_urgent(partial(_throw, failure))

    async def _drain(self) -> None:
        if not self._is_retired:
            log.warning("the cluster has asked this worker to shut down")
            self._inbox.put_urgent(partial(_throw, WorkerShutdown(0)))
        await self._until(lambda: self._session.is_idle)

    def _start(self, lease: Mapping[str, Any]) -> None:
        delivery = Delivery(self, dict(lease), self._queues[lease["queue"]])
        if lease["progress"] == STARTED:
            delivery.obstacle = Obstacle.STARTED_BEFORE
        self.deliveries[lease["lease_token"]] = delivery
        self._arrived.put_nowait(delivery)
        if self._needs_slots():
            self._report()

    def _stop(self, token: int) -> None:
        if (delivery := self.deliveries.get(token)) and not delivery.has_ended:
            is_cancelled = self._session.stop_reason(token) == "cancelled"
            delivery.obstacle = Obstacle.REVOKED if is_cancelled else Obstacle.LEASE_ENDED

    # From a lease to a message.

    async def _admit(self) -> None:
        while True:
            batch = [await self._arrived.get()]
            batch += [self._arrived.get_nowait() for _ in range(self._arrived.qsize())]
            for delivery in batch:
                await self._open(delivery)
            opened = {item: item.envelope for item in batch if item.envelope is not None}
            try:
                revoked = await self._revocations.find(list(opened.values()))
            except OUTAGES:
                for delivery in opened:
                    delivery.end(RETURNED)
                continue
            for (delivery, envelope), is_revoked in zip(opened.items(), revoked, strict=True):
                if is_revoked:
                    delivery.obstacle = delivery.obstacle or Obstacle.REVOKED
                if delivery.obstacle is not None:  # It will not run, so it need not wait.
                    envelope.headers["eta"] = None
                self._inbox.tasks.append(partial(self._deliver, delivery))
            self._inbox.signal()

    async def _open(self, delivery: Delivery) -> None:
        """Find the message of a lease, or else end the lease."""
        task: dict[str, Any] | None = delivery.lease
        try:
            # This lease is the notification about a cancelled task. Celery gets that task's message
            # as revoked, so that it records the revocation.
            if delivery.lease["type"] == CELERY_CANCELLED:
                delivery.obstacle = Obstacle.REVOKED
                task = await self._unreported_task(delivery.lease["data"]["id"])
            if task is None:
                delivery.end(Completed(None))
                return
            if task.get("data_bytes"):
                task["data"] = await self._client.data(task["id"])
            delivery.envelope = envelope_of(task, delivery.queue)
            delivery.envelope.properties[RUNS_AS] = task["id"]
        except (*OUTAGES, RequestRefused) as error:
            delivery.end(Failed(str(error), started=False))
        except (ValueError, TypeError, KeyError) as error:
            delivery.end(Failed(str(error), retry=False))

    async def _unreported_task(self, task_id: str) -> dict[str, Any] | None:
        """A cancelled task, unless a worker has reported its end to Celery."""
        with suppress(TaskUnknown):
            task = await self._client.task(task_id)
            has_failed = any(
                failure["lease_token"] == task["lease_token"]
                for failure in task["exceptions"] or ()
            )
            if task["status"] == "cancelled" and task["error"] != REVOKED.error and not has_failed:
                return dict(task)
        return None


def _throw(error: BaseException) -> None:
    raise error
