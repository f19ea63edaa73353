"""Publishes a kombu message: as a task to each bound queue, or to a topic."""

from __future__ import annotations

import asyncio
import logging
from contextlib import nullcontext, suppress
from contextvars import ContextVar
from functools import partial
from uuid import UUID, uuid5

from celery._state import get_current_worker_task

from quorate.base.errors import QuorateError
from quorate.celery.bindings import Bindings
from quorate.celery.broadcasts import CONTROL, broadcast, is_for_events
from quorate.celery.groups import open_pipeline
from quorate.celery.link import ClusterUnavailable, Link
from quorate.celery.messages import RUNS_AS, SENT, Envelope, Object, submission_of, usable_task_id
from quorate.celery.revocations import Revocations, revoked_by
from quorate.client.blocking_submissions import DirectCall
from quorate.client.current_run import begin_effect
from quorate.client.errors import RequestRefused
from quorate.logs import Rarely
from quorate.protocol.wire.preferences import MINIMAL
from quorate.runtime import forks

META_CHARACTERS_MAX = 1_024
EVENTS_MAX = 1_000  # While this many events are unsent, new ones are dropped.
FLUSH_SECONDS = 2.0
_EXTRAS = {"prefer": MINIMAL}

log = logging.getLogger(__name__)
# The task for which a worker's main process submits a retry. No task is running there.
retried_task_id: ContextVar[str | None] = ContextVar("retried", default=None)


class Publisher:
    """Publishes for one channel."""

    def __init__(self, link: Link) -> None:
        self._link = link
        self._events: set[asyncio.Task[None]] = set()
        self._rarely = Rarely(log)

    def publish(self, envelope: Envelope) -> None:
        """Return once a task is stored. Events are not waited for, so they never stall a worker."""
        link = self._link
        if not envelope.exchange:
            self._submit(envelope, envelope.routing_key, envelope.properties[SENT])
        elif envelope.exchange.endswith(CONTROL):
            link.run(self._control, envelope)
        elif is_for_events(envelope.exchange):
            link.run(self._start_event if forks.allows_threads() else self._send_event, envelope)
        else:
            self._route(envelope)

    def flush(self) -> None:
        """Wait briefly for the unsent events."""
        if self._events:
            with suppress(ClusterUnavailable):
                self._link.run(self._flush)

    def _route(self, envelope: Envelope) -> None:
        link = self._link
        bindings = link.run(Bindings(link).matching, envelope.exchange, envelope.routing_key)
        # Each queue's copy needs its own id, which must be the same if kombu publishes again.
        for queue in sorted({binding.queue for binding in bindings}):
            self._submit(envelope, queue, str(uuid5(UUID(envelope.properties[SENT]), queue)))
        # Listeners store no bindings. So they may exist if this is, or might be, a fanout exchange.
        if not bindings or bindings[0].type == "fanout":
            link.run(broadcast, link, envelope)

    def _submit(self, envelope: Envelope, queue: str, spare_id: str) -> None:
        task = submission_of(envelope, queue, self._link.address)
        begin_effect("task", task["type"])
        running = get_current_worker_task()
        properties = None if running is None else running.request.properties
        if origin := retried_task_id.get() or (properties or {}).get(RUNS_AS):
            task["origin"] = origin
        link, headers = self._link, envelope.headers
        # A task with an ordering key is not pipelined: a node's failure may reorder the requests.
        if "key" not in task and (pipeline := open_pipeline()):
            pipeline.add(link, partial(self._store, task, headers, spare_id))
            return
        # Try the fast path on this thread. If that fails, `_store` continues with the same request.
        task_id = usable_task_id(headers)
        sent = link.submit_directly(task | {"id": task_id}, _EXTRAS) if task_id else None
        if sent is None or not sent.success:
            with sent or nullcontext():
                link.run(self._store, task, headers, spare_id, sent)

    async def _store(
        self, task: Object, headers: Object, spare_id: str, sent: DirectCall | None = None
    ) -> None:
        """Submit *task* with Celery's id if possible, and otherwise with *spare_id*."""
        call = partial(self._link.client._caller.call, "submit", extras=_EXTRAS)
        if task_id := usable_task_id(headers):
            try:
                await call(task | {"id": task_id}, sent=sent)
            except RequestRefused as error:
                if error.code != "id_conflict":
                    raise
            else:
                return
        if "id" in headers:
            celery_id = str(headers["id"])[:META_CHARACTERS_MAX]
            task = task | {"meta": {**task.get("meta", {}), "celery_id": celery_id}}
        await call(task | {"id": spare_id})

    async def _control(self, envelope: Envelope) -> None:
        link = self._link
        if task_ids := revoked_by(envelope):
            # A refused call must revoke nothing, so an empty message checks permissions first.
            # The real message comes last, because a worker that misses it must find the ids.
            await link.client.publish(link.address.topic(envelope.exchange, envelope.routing_key))
            await Revocations(link).keep(task_ids)
        await broadcast(link, envelope)

    async def _start_event(self, envelope: Envelope) -> None:
        if len(self._events) < EVENTS_MAX:
            sending = asyncio.create_task(self._send_event(envelope))
            self._events.add(sending)
            sending.add_done_callback(self._events.discard)

    async def _send_event(self, envelope: Envelope) -> None:
        try:
            await broadcast(self._link, envelope)
        except QuorateError as error:
            self._rarely.warn("an event was not sent", error)

    async def _flush(self) -> None:
        loop = asyncio.get_running_loop()
        # After a fork, the set may also have tasks of the parent's loop.
        if pending := [task for task in self._events if task.get_loop() is loop]:
            await asyncio.wait(pending, timeout=FLUSH_SECONDS)
