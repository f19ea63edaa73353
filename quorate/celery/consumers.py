"""The consumers of one channel. Task queues share a session; other queues have listeners."""

from __future__ import annotations

import os
import socket
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from celery.concurrency.prefork import TaskPool as PreforkPool
from kombu.message import Message

from quorate.celery import requests
from quorate.celery.address import NAME_CHARACTERS_MAX
from quorate.celery.bindings import Binding
from quorate.celery.deliveries import RETURNED, Delivery
from quorate.celery.inbox import Inbox
from quorate.celery.link import Link
from quorate.celery.listeners import Listener
from quorate.celery.messages import Envelope
from quorate.celery.session import ConsumerSession
from quorate.cluster.state_machine.model import SLOTS_MAX
from quorate.node.worker.outcomes import Completed, Failed
from quorate.node.worker.session.description import Description

REJECTED = Failed("rejected by the worker, which may not know this task; see its log", retry=False)


class Consumer(NamedTuple):
    tag: str
    callback: Callable[[Any], object]
    no_ack: bool


class Consumers:
    """Use it on the thread that drains the connection. A delivery tag is a `Delivery`, or None."""

    def __init__(self, channel: object, link: Link, inbox: Inbox) -> None:
        self.listeners: dict[str, Listener] = {}
        self._channel = channel
        self._link = link
        self._inbox = inbox
        self._by_queue: dict[str, Consumer] = {}
        self._worker: Any = None
        self._prefetch_count = 0
        self._description: Description | None = None  # Of the last session, unless it is retired.
        self._sessions: list[ConsumerSession] = []
        self._pid = os.getpid()

    def listen(self, binding: Binding) -> None:
        listener = self.listeners.setdefault(binding.queue, Listener(self._link, self._inbox))
        self._link.run(listener.bind, binding)

    def stop_listening(self, queue: str) -> None:
        if listener := self.listeners.pop(queue, None):
            self._by_queue.pop(queue, None)
            self._link.run(listener.close)

    def add(self, queue: str, consumer: Consumer) -> None:
        """Add a consumer. It gets tasks after the next `adjust`."""
        self._by_queue[queue] = consumer
        if queue in self.listeners:
            self._link.run(self.listeners[queue].consume, partial(self._deliver_broadcast, queue))
        else:
            self._worker = self._worker or requests.worker_of(consumer.callback)

    def cancel(self, tag: str) -> None:
        for queue in [queue for queue, each in self._by_queue.items() if each.tag == tag]:
            del self._by_queue[queue]
            if queue in self.listeners:
                self.stop_listening(queue)
                continue
            self._retire()
            if self._worker is not None:  # Other workers need not wait for its running tasks.
                self._give_back(lambda each: not (each.queue in self._by_queue or each.is_in_pool))
            if self._by_queue:  # Later, because a shutdown cancels the other queues too.
                self._inbox.put_urgent(self.adjust)

    def set_prefetch_count(self, count: int) -> None:
        self._prefetch_count = count
        self.adjust()

    def adjust(self) -> None:
        """Replace the session if the queues or the slots have changed."""
        names = sorted(self._by_queue.keys() - self.listeners.keys())
        queues = {self._link.address.queue(name): name for name in names}
        if not queues or (description := self._describe(tuple(queues))) == self._description:
            return
        self._retire()
        session = ConsumerSession(
            self._link,
            description,
            queues=queues,
            reserve=max(description.slots - self._concurrency(), 0),
            inbox=self._inbox,
            deliver=self._deliver,
        )
        self._link.run(session.start)
        self._sessions = [*(each for each in self._sessions if not each.running.done()), session]
        self._description = description

    def acknowledge(self, delivery: Delivery | None) -> None:
        if delivery is not None and not delivery.has_request:
            is_plain = self._worker is None
            delivery.end(
                Completed(None) if is_plain else requests.outcome_without_request(delivery)
            )

    def reject(self, delivery: Delivery | None, *, requeue: bool) -> None:
        if delivery is not None and not delivery.has_request:
            delivery.end(RETURNED if requeue else REJECTED)

    def close(self) -> None:
        if os.getpid() != self._pid:
            return
        for queue in list(self.listeners):
            self.stop_listening(queue)
        self._by_queue.clear()
        self._retire()
        goes_on = requests.is_reconnecting(self._worker)
        self._give_back(lambda each: not (goes_on and each.has_started))
        for session in () if goes_on else self._sessions:
            self._link.run(session.close)

    def _describe(self, queues: tuple[str, ...]) -> Description:
        worker = self._worker
        # A worker's prefetch count also grows for a moment with each task that has an eta.
        count = worker.initial_prefetch_count if worker else self._prefetch_count
        name = worker.hostname if worker else f"{socket.gethostname()}-{self._pid}"
        return Description(
            name=name[:NAME_CHARACTERS_MAX],
            slots=min(count or SLOTS_MAX, SLOTS_MAX),
            queues=queues,
            types=(),
            has_child_processes=bool(worker) and isinstance(worker.pool, PreforkPool),
            lease_ahead=False,
            takes_large=True,
        )

    def _concurrency(self) -> int:
        """How many tasks may run at once. A pool's `limit` does not follow the autoscaler."""
        worker = self._worker
        if worker is None or not worker.prefetch_multiplier:
            return SLOTS_MAX
        return int(worker.initial_prefetch_count // worker.prefetch_multiplier)

    def _retire(self) -> None:
        if self._description is not None:
            self._description = None
            self._link.run(self._sessions[-1].retire)

    def _give_back(self, is_meant: Callable[[Delivery], bool]) -> None:
        for session in self._sessions:
            for delivery in filter(is_meant, session.deliveries.copy().values()):
                delivery.end(RETURNED)

    def _deliver(self, delivery: Delivery) -> None:
        consumer = self._by_queue.get(delivery.queue)
        if consumer is None or delivery.has_ended or delivery.envelope is None:
            delivery.end(RETURNED)
            return
        if consumer.no_ack:
            self._call(consumer, delivery.envelope, None)
            delivery.end(Completed(None))
        else:
            self._call(consumer, delivery.envelope, delivery)

    def _deliver_broadcast(self, queue: str, envelope: Envelope) -> None:
        if consumer := self._by_queue.get(queue):
            self._call(consumer, envelope, None)

    def _call(self, consumer: Consumer, envelope: Envelope, delivery: Delivery | None) -> None:
        message = Message(
            envelope.body,
            delivery_tag=delivery,
            content_type=envelope.content_type,
            content_encoding=envelope.content_encoding,
            headers=envelope.headers,
            properties=envelope.properties,
            delivery_info={
                "exchange": envelope.exchange,
                "routing_key": envelope.routing_key,
                "redelivered": delivery is not None and delivery.lease["deliveries"] > 1,
            },
            postencode="utf-8",
            channel=self._channel,
        )
        consumer.callback(message)
