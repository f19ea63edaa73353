"""The kombu transport: translates AMQP's methods, as far as Celery uses them."""

from __future__ import annotations

import time
from dataclasses import replace
from functools import cached_property
from importlib.metadata import version
from typing import Any, Self

from amqp.protocol import queue_declare_ok_t
from kombu.exceptions import OperationalError
from kombu.transport import base

from quorate.base.errors import ConfigurationError
from quorate.celery.address import parse_address, without_token
from quorate.celery.bindings import Binding, Bindings
from quorate.celery.broadcasts import CONTROL, is_for_events
from quorate.celery.consumers import Consumer, Consumers
from quorate.celery.flower import extend_flower
from quorate.celery.inbox import Inbox
from quorate.celery.link import ClusterUnavailable, link_to
from quorate.celery.messages import SENT, Envelope, Object
from quorate.celery.patience import broker_timeouts, call_options
from quorate.celery.publisher import Publisher
from quorate.celery.settings import report_for_broker
from quorate.client.errors import RequestRefused
from quorate.protocol.wire.ids import new_id

PURGE_POLL_SECONDS = 0.05
EXCHANGE_TYPES = frozenset({"direct", "topic", "fanout"})


class _Unreadable(queue_declare_ok_t):
    """A queue that the token may declare, but not read. Most callers never ask for its counts."""

    @property
    def message_count(self) -> int:
        raise OperationalError(
            f"the counts of the queue {self.queue} are unknown: the token needs the role read"
        )

    consumer_count = message_count


class Channel(base.StdChannel):
    """An AMQP channel. Parameters have kombu's names, because kombu passes many by keyword."""

    def __init__(self, connection: Transport) -> None:
        self.connection = connection
        self.channel_id = len(connection.channels) + 1
        self._link = connection.link.with_timeouts(broker_timeouts(connection.client))
        self._bindings = Bindings(self._link)
        self._publisher = Publisher(self._link)
        self._temporary: set[str] = set()  # The queues that end with their consumer.
        self._stored: set[str] = set()  # The queues with a binding that makes tasks.
        self._consumed: set[str] = set()

    @cached_property
    def _consumers(self) -> Consumers:
        return Consumers(self, self.connection.link, self.connection.inbox, self._stored)

    def close(self) -> None:
        if self in self.connection.channels:
            self.connection.channels.remove(self)
            self._publisher.flush()
            if self._bindings.holds_any:
                self.connection.link.run(self._bindings.release, self._consumed)
            if "_consumers" in vars(self):  # Reading the property would create them.
                self._consumers.close()

    # Exchanges and queues.

    def exchange_declare(self, exchange: str, **options: Any) -> None:
        kind = options.get("type") or "direct"
        if kind not in EXCHANGE_TYPES:
            raise ValueError(f"the exchange {exchange} must be direct, topic or fanout, not {kind}")
        self.connection.exchange_types[exchange] = kind

    def exchange_delete(self, exchange: str, if_unused: bool = False, **_: object) -> None:
        if not if_unused:  # An exchange is nothing but its bindings.
            self._link.run(self._bindings.remove, lambda binding: binding.exchange == exchange)

    def queue_declare(self, queue: str = "", passive: bool = False, **options: Any) -> Any:
        queue = queue or new_id()
        if not passive and (options.get("auto_delete") or options.get("exclusive")):
            self._temporary.add(queue)
        if queue.endswith(CONTROL):  # It stores nothing, and works without a quorum.
            return queue_declare_ok_t(queue, 0, 0)
        return self._link.run(self._counts, queue, is_needed=passive)

    def queue_bind(self, queue: str, exchange: str, routing_key: str = "", **_: object) -> None:
        binding = self._binding(queue, exchange, routing_key)
        if self._needs_listener(binding):
            self._consumers.listen(binding)
            return
        # A temporary topic binding expires, so that a dead subscriber's queue does not fill up.
        # A direct binding is only an address, so it stays.
        is_held = queue in self._temporary and binding.type == "topic"
        if is_held:
            self._link.keep_running()
        self._link.run(self._bindings.hold if is_held else self._bindings.add, binding)
        self._stored.add(queue)

    def queue_unbind(self, queue: str, exchange: str, routing_key: str = "", **_: object) -> None:
        binding = self._binding(queue, exchange, routing_key)
        if not self._needs_listener(binding):
            self._link.run(self._bindings.remove, lambda stored: stored.key == binding.key)
        elif listener := self._consumers.listeners.get(queue):
            self._link.run(listener.unbind, binding)

    def queue_purge(self, queue: str, **_: object) -> int:
        link = self._link
        operation = link.run(link.client.purge_queue, link.address.queue(queue))
        while not (progress := link.run(link.client.operation, operation))["finished"]:
            time.sleep(PURGE_POLL_SECONDS)
        return int(progress["done"])

    def queue_delete(self, queue: str, **options: object) -> None:
        if queue in self._consumers.listeners:
            self._consumers.stop_listening(queue)
            return
        if options.get("if_empty") or options.get("if_unused"):
            _, messages, consumers = self.queue_declare(queue, passive=True)
            if options.get("if_empty") and messages:
                return
            if options.get("if_unused") and consumers != 0:
                return
        self._link.run(self._bindings.remove, lambda binding: binding.queue == queue)
        if not options.get("if_empty"):  # A message may have arrived meanwhile.
            self.queue_purge(queue)

    async def _counts(self, queue: str, *, is_needed: bool) -> Any:
        """The reply to `queue_declare`, with the queue's counts of messages and consumers."""
        try:
            status = await self._link.client.queue(self._link.address.queue(queue))
        except RequestRefused as error:
            if is_needed or error.code != "forbidden":
                raise
            return _Unreadable(queue, None, None)
        return queue_declare_ok_t(queue, status["depth"]["pending"], status["workers"])

    def _needs_listener(self, binding: Binding) -> bool:
        """Whether its messages go through a topic, as they go through a channel of Redis."""
        is_broadcast = binding.queue in self._temporary and binding.type == "fanout"
        return is_broadcast or binding.exchange.endswith(CONTROL) or is_for_events(binding.exchange)

    def _binding(self, queue: str, exchange: str, routing_key: str | None) -> Binding:
        kind = self.connection.exchange_types.get(exchange, "direct")
        return Binding(exchange, kind, routing_key or "", queue)

    # Publishing.

    def prepare_message(
        self,
        body: str | bytes,
        priority: int | None,
        content_type: str,
        content_encoding: str,
        headers: Object | None,
        properties: Object,
    ) -> Envelope:
        properties.setdefault(SENT, new_id())  # kombu passes the same object when it tries again.
        properties["priority"] = priority or 0
        return Envelope(body, content_type, content_encoding, headers or {}, properties)

    def basic_publish(
        self, message: Envelope, exchange: str | None, routing_key: str | None, **_: object
    ) -> None:
        # The exchange and the routing key are the last two fields, and are known only now.
        self._publisher.publish(Envelope(*message[:5], exchange or "", routing_key or ""))

    # Consuming.

    def basic_consume(
        self, queue: str, no_ack: bool, callback: Any, consumer_tag: str, **options: object
    ) -> str:
        self._consumers.add(queue, Consumer(consumer_tag, callback, no_ack))
        self._consumed.add(queue)
        if options.get("nowait"):  # More queues may follow.
            self.connection.inbox.put_urgent(self._consumers.adjust)
        else:
            self._consumers.adjust()
        return consumer_tag

    def basic_cancel(self, consumer_tag: str) -> None:
        self._consumers.cancel(consumer_tag)

    def basic_qos(self, _size: int = 0, prefetch_count: int = 0, *_: object, **__: object) -> None:
        self._consumers.set_prefetch_count(prefetch_count)

    def message_to_python(self, message: Any) -> Any:
        return message

    def basic_ack(self, delivery_tag: Any, **_: object) -> None:
        self._consumers.acknowledge(delivery_tag)

    def basic_reject(self, delivery_tag: Any, requeue: bool = False) -> None:
        self._consumers.reject(delivery_tag, requeue=requeue)

    def basic_get(self, *_: object, **__: object) -> None:
        raise NotImplementedError(
            "Quorate has no basic_get: use a consumer, and the result backend quorate:// for rpc://"
        )


class Transport(base.Transport):
    """One kombu connection. It owns no socket to a node: see `link.py`."""

    driver_type = driver_name = "quorate"
    can_parse_url = True
    implements = base.Transport.implements.extend(asynchronous=True, exchange_type=EXCHANGE_TYPES)
    connection_errors = (ClusterUnavailable, *base.Transport.connection_errors)
    recoverable_connection_errors = connection_errors

    def __init__(self, client: Any, **options: object) -> None:
        super().__init__(client, **options)
        if client.transport_options.get("global_keyprefix"):
            # If it were ignored, applications that it has kept apart would run each other's tasks.
            raise ConfigurationError(
                "Quorate does not support global_keyprefix: remove it from"
                " broker_transport_options, and give each application its own path in the URL,"
                " as in quorate://HOST:5000/shop"
            )
        address = parse_address(";".join([*client.alt, client.hostname]))
        # `celery inspect stats` shows all fields of the connection except the password.
        client.password = address.token or client.password
        client.hostname = without_token(client.hostname)
        client.alt, client.cycle = list(map(without_token, client.alt)), None
        self.link = link_to(replace(address, token=client.password))
        self.channels: list[Channel] = []
        self.exchange_types: dict[str, str] = {}
        self._hub: Any = None
        extend_flower()

    @cached_property
    def inbox(self) -> Inbox:
        self.link.keep_running()
        return Inbox()

    def as_uri(self, uri: str, include_password: bool = False, mask: str = "**") -> str:
        token = self.link.address.token
        if not token:
            return uri
        return uri.replace("://", f"://:{token if include_password else mask}@", 1)

    def driver_version(self) -> str:
        return version("quorate")

    def establish_connection(self) -> Self:
        report_for_broker()
        if call_options.get().seconds and call_options.get().retry_policy is None:
            return self  # kombu would try again, and pause for seconds. The publish connects.
        timeouts = broker_timeouts(self.client)
        link = self.link.with_timeouts(timeouts)
        link.run(link.client.call, "access", patience_seconds=timeouts.connect_seconds)
        return self

    def close_connection(self, _connection: object) -> None:
        for channel in list(self.channels):
            channel.close()
        if self._hub is not None:
            self._hub.remove(self.inbox.fileno())
            self._hub = None

    def create_channel(self, _connection: object) -> Channel:
        self.channels.append(Channel(self))
        return self.channels[-1]

    def close_channel(self, channel: Channel) -> None:
        channel.close()

    def drain_events(self, _connection: object, timeout: float | None = None) -> None:
        self.inbox.run_one(timeout)

    def register_with_event_loop(self, _connection: object, hub: Any) -> None:
        self._hub = hub
        hub.add_reader(self.inbox.fileno(), self.inbox.run_some)
