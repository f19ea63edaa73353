"""Programs that use kombu's exchanges and queues themselves.

With Redis, a process remembers the names of fanout queues, so no other queue here has such a name.
"""

from contextlib import suppress

import pytest
from kombu import Connection, Exchange, Queue, binding

from tests.waiting import until

pytestmark = pytest.mark.long

NEWS = Exchange("news", "topic")
ALL = Exchange("all", "fanout")


class Reader:
    """Consumes a queue on a connection of its own."""

    def __init__(self, site, queue):
        self.bodies = []
        self.connection = site.enter_context(Connection(site.url))
        self.consumer = self.connection.Consumer([queue], callbacks=[self.take])
        self.consumer.consume()
        for _ in range(3):  # With Redis, this subscribes.
            self.poll()

    def take(self, body, message):
        self.bodies.append(body)
        message.ack()

    def poll(self):
        with suppress(TimeoutError):
            self.connection.drain_events(timeout=0.05)
        return self.bodies

    def before_the_end(self):
        until(lambda: "end" in self.poll())
        return self.bodies[: self.bodies.index("end")]


def publish(site, exchange, key, *bodies, **options):
    with Connection(site.url) as connection:
        for body in bodies:
            connection.Producer().publish(
                body, key, exchange=exchange, declare=[exchange], **options
            )


@pytest.mark.parametrize("exchange", [NEWS, ALL, Exchange("one", "direct")], ids=lambda e: e.type)
@pytest.mark.parametrize("headers", [{}, {"hostname": "web"}], ids=["plain", "hostname"])
def test_each_bound_queue_gets_one_copy(on_both, exchange, headers):
    def scenario(site):
        kinds = {"durable": {}, "temporary": {"auto_delete": True}, "own": {"exclusive": True}}
        readers = [
            Reader(site, Queue(f"{name} {exchange.type}", exchange, "eu", **kinds[name]))
            for name in kinds
        ]
        publish(site, exchange, "eu", 1, 2, "end", headers=headers)
        return [each.before_the_end() for each in readers]

    assert on_both(scenario) == [[1, 2]] * 3


@pytest.mark.parametrize("exchange", [NEWS, ALL], ids=lambda each: each.type)
def test_a_queue_with_two_matching_bindings_gets_one_copy(on_both, exchange):
    def scenario(site):
        bindings = [binding(exchange, "eu.#"), binding(exchange, "*.de")]
        reader = Reader(site, Queue(f"both {exchange.type}", bindings=bindings, auto_delete=True))
        publish(site, exchange, "eu.de", 1, 2, "end")
        return reader.before_the_end()

    assert on_both(scenario) == [1, 2]


def test_a_temporary_queue_gets_the_messages_of_two_kinds_of_exchanges(make_site):
    """With Redis, a queue on a fanout exchange gets nothing else."""
    site, bindings = make_site(), [binding(NEWS, "#"), binding(ALL)]
    reader = Reader(site, Queue("mixed", bindings=bindings, auto_delete=True))

    publish(site, NEWS, "eu", 1)
    publish(site, ALL, "", 2)

    assert until(lambda: sorted(reader.poll()) == [1, 2])


def test_two_consumers_share_a_temporary_queue_and_one_may_leave(on_both):
    def scenario(site):
        one, other = (Reader(site, Queue("shared", NEWS, "#", auto_delete=True)) for _ in range(2))
        publish(site, NEWS, "eu", *range(10))
        until(lambda: len(one.poll() + other.poll()) >= 10)
        one.connection.close()
        publish(site, NEWS, "eu", "end")
        return sorted(one.bodies + other.before_the_end())

    assert on_both(scenario) == list(range(10))


def test_a_temporary_queue_is_reached_by_its_name(on_both):
    def scenario(site):
        reader = Reader(site, Queue("named", NEWS, "eu.#", auto_delete=True))
        publish(site, Exchange(""), "named", 1, "end")
        return reader.before_the_end()

    assert on_both(scenario) == [1]


@pytest.mark.parametrize("exchange", [NEWS, ALL], ids=lambda each: each.type)
def test_a_temporary_queue_can_be_unbound(make_site, exchange):
    """With Redis, the binding stays."""
    site = make_site()
    reader = Reader(site, Queue("unbound", exchange, "eu", auto_delete=True))

    reader.consumer.queues[0].unbind_from(exchange, "eu")
    publish(site, exchange, "eu", 1)
    reader.consumer.queues[0].bind_to(exchange, "eu")
    publish(site, exchange, "eu", "end")

    assert reader.before_the_end() == []


def test_a_broadcast_may_have_megabytes(on_both):
    def scenario(site):
        reader = Reader(site, Queue("large", ALL, auto_delete=True))
        publish(site, ALL, "", "é" * 1_500_000, "end")
        return list(map(len, reader.before_the_end()))

    assert on_both(scenario) == [1_500_000]


def test_a_declaration_counts_the_messages(on_both):
    def scenario(site):
        queue = Queue("counted", NEWS, "#")(site.enter_context(Connection(site.url)))
        queue.declare()
        publish(site, NEWS, "eu", *range(5))
        return [tuple(queue.queue_declare(passive=each)) for each in (False, True)], queue.purge()

    assert on_both(scenario) == ([("counted", 5, 0)] * 2, 5)


def test_only_an_empty_queue_is_deleted_if_empty(on_both):
    def scenario(site):
        connection = site.enter_context(Connection(site.url))
        queues = [Queue(name, NEWS, name)(connection) for name in ("full", "empty")]
        for queue in queues:
            queue.declare()
        publish(site, NEWS, "full", 1)
        for queue in queues:
            queue.delete(if_empty=True)
            publish(site, NEWS, queue.name, 2)
        return [each.purge() for each in queues]

    assert on_both(scenario) == [2, 0]


def test_a_deleted_exchange_routes_nothing(on_both):
    def scenario(site):
        queue = Queue("orphan", NEWS, "#")(site.enter_context(Connection(site.url)))
        queue.declare()
        queue.exchange.delete()
        publish(site, NEWS, "eu", 1)
        return queue.purge()

    assert on_both(scenario) == 0


def test_a_simple_queue_passes_on_a_requeued_message(on_both):
    def scenario(site):
        queue = site.enter_context(Connection(site.url)).SimpleQueue("simple")
        queue.put({"n": 1})
        size = len(queue)
        queue.get(timeout=60).requeue()
        again = queue.get(timeout=60)
        again.ack()
        return size, again.payload, again.delivery_info["redelivered"]

    assert on_both(scenario) == (1, {"n": 1}, True)
