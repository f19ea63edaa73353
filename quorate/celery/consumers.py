"""The consumers of one kombu channel.

Messages of a stored queue are Quorate tasks, which the channel's sessions lease (`leasing.py`).
Messages of other queues arrive through topics (`listeners.py`).
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

from kombu.message import Message
from kombu.serialization import prepare_accept_content

from quorate.base.values.constants import WORKER_QUEUES_MAX
from quorate.celery import requests
from quorate.celery.bindings import Binding
from quorate.celery.deliveries import REJECTED, RETURNED, Delivery
from quorate.celery.inbox import Inbox
from quorate.celery.leasing import Leasing
from quorate.celery.link import Link
from quorate.celery.listeners import Listener
from quorate.celery.messages import Envelope, due_at
from quorate.worker.outcomes import Completed, Failed
from quorate.worker.retry import SECONDS_MAX, Retry

EARLY_SECONDS_MAX = 1.0  # How long a task may wait for its eta in a worker's slot.


class Consumer(NamedTuple):
    tag: str
    callback: Callable[[Any], object]
    no_ack: bool


class Consumers:
    """Use it on the thread that drains the connection. A delivery tag is a `Delivery`, or None."""

    def __init__(self, channel: object, link: Link, inbox: Inbox, stored: set[str]) -> None:
        """The queues in *stored* get tasks even if they have a listener too."""
        self.listeners: dict[str, Listener] = {}
        self._channel = channel
        self._link = link
        self._inbox = inbox
        self._stored = stored
        self._by_queue: dict[str, Consumer] = {}
        self._leasing = Leasing(link, inbox, self._deliver)
        self._pid = os.getpid()

    def listen(self, binding: Binding) -> None:
        listener = self.listeners.setdefault(binding.queue, Listener(self._link, self._inbox))
        self._link.run(listener.bind, binding)

    def stop_listening(self, queue: str) -> None:
        if listener := self.listeners.pop(queue, None):
            self._by_queue.pop(queue, None)
            self._link.run(listener.close)

    def add(self, queue: str, consumer: Consumer) -> None:
        """Add a consumer. It gets tasks after the next `adjust`.

        Raises:
            ValueError: the channel has too many queues.
        """
        if self._gets_tasks(queue):
            if len({queue, *filter(self._gets_tasks, self._by_queue)}) > WORKER_QUEUES_MAX:
                raise ValueError(
                    f"cannot consume {queue!r}: a worker may have {WORKER_QUEUES_MAX:,} queues; "
                    "divide them among several workers"
                )
            self._leasing.worker = self._leasing.worker or requests.worker_of(consumer.callback)
        self._by_queue[queue] = consumer
        if queue in self.listeners:
            self._link.run(self.listeners[queue].consume, partial(self._deliver_broadcast, queue))

    def cancel(self, tag: str) -> None:
        for queue in [queue for queue, consumer in self._by_queue.items() if consumer.tag == tag]:
            got_tasks = self._gets_tasks(queue)
            del self._by_queue[queue]
            self.stop_listening(queue)
            if not got_tasks:
                continue
            self._leasing.retire()
            if self._leasing.worker is not None:  # Others need not wait for its running tasks.
                self._give_back(lambda task: not (task.queue in self._by_queue or task.may_run))
            if self._by_queue:  # Later, because a shutdown cancels the other queues too.
                self._inbox.put_urgent(self.adjust)

    def set_prefetch_count(self, count: int) -> None:
        self._leasing.set_prefetch_count(count)
        self.adjust()

    def adjust(self) -> None:
        self._leasing.serve(filter(self._gets_tasks, self._by_queue))

    def acknowledge(self, delivery: Delivery | None) -> None:
        """End the lease, unless Celery has made a request, which reports the outcome itself."""
        if delivery is None or delivery.has_request or delivery.envelope is None:
            return
        if not delivery.is_for_worker:
            delivery.end(Completed(None))
        else:
            is_readable = self._payload_of(delivery.envelope) is not None
            delivery.end(requests.outcome_without_request(delivery, is_readable=is_readable))

    def reject(self, delivery: Delivery | None, *, requeue: bool) -> None:
        if delivery is not None and not delivery.has_request:
            delivery.end(RETURNED if requeue else REJECTED)

    def close(self) -> None:
        if os.getpid() != self._pid:  # A fork must leave its parent's sessions and tasks alone.
            return
        for queue in list(self.listeners):
            self.stop_listening(queue)
        self._by_queue.clear()
        self._leasing.retire()
        is_reconnecting = requests.is_reconnecting(self._leasing.worker)
        self._give_back(lambda delivery: not (is_reconnecting and delivery.has_started))
        if not is_reconnecting:
            self._leasing.close()

    def _gets_tasks(self, queue: str) -> bool:
        return queue not in self.listeners or queue in self._stored

    def _give_back(self, predicate: Callable[[Delivery], bool]) -> None:
        for delivery in filter(predicate, self._leasing.deliveries()):
            delivery.end(RETURNED)

    def _deliver(self, delivery: Delivery) -> None:
        consumer = self._by_queue.get(delivery.queue)
        envelope = delivery.envelope
        if consumer is None or delivery.has_ended or envelope is None:
            delivery.end(RETURNED)
            return
        delivery.is_delivered = True
        if consumer.no_ack:
            consumer.callback(self._message(envelope, None))
            delivery.end(Completed(None))
        elif worker := requests.worker_of(consumer.callback):
            delivery.is_for_worker = True
            self._deliver_task(worker, consumer, envelope, delivery)
        else:
            consumer.callback(self._message(envelope, delivery))
        self._leasing.grow()

    def _deliver_task(
        self, worker: Any, consumer: Consumer, envelope: Envelope, delivery: Delivery
    ) -> None:
        """Pass a task to Celery. If it is not due, let it wait in the cluster instead."""
        fields = envelope.headers
        if "task" not in fields and isinstance(body := self._payload_of(envelope), Mapping):
            fields = {**body, **fields}  # Version 1 of Celery's protocol has them in the body.
        due = due_at(fields)
        if due is not None and (seconds := due.timestamp() - time.time()) > EARLY_SECONDS_MAX:
            later = Retry(after=min(seconds, SECONDS_MAX), counts=False)
            delivery.end(Failed("waits for its eta", choice=later.choice))
            return
        delivery.has_eta = bool(fields.get("eta"))
        receive = partial(consumer.callback, self._message(envelope, delivery))
        requests.hand_over(worker, str(fields.get("task")), delivery, receive)

    def _deliver_broadcast(self, queue: str, envelope: Envelope) -> None:
        if consumer := self._by_queue.get(queue):
            consumer.callback(self._message(envelope, None))

    def _payload_of(self, envelope: Envelope) -> object:
        """The body, or None unless the worker accepts its serializer and can decode it."""
        with suppress(Exception):  # The worker reports it.
            message = self._message(envelope, None)
            message.accept = prepare_accept_content(self._leasing.worker.app.conf.accept_content)
            return None if message.errors else message.decode()
        return None

    def _message(self, envelope: Envelope, delivery: Delivery | None) -> Any:
        return Message(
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
