"""`/topics`: publish messages, and subscribe to them. Nothing here uses the log or the state."""

from __future__ import annotations

from contextlib import suppress
from typing import NamedTuple

from aiohttp import web
from prometheus_client.core import Metric

from quorate.cluster.topics.buffer import Message
from quorate.cluster.topics.relay import MESSAGE_BYTES_MAX
from quorate.gateway import time_slices
from quorate.gateway.access.callers import Caller
from quorate.gateway.access.permits import renewed_caller, while_allowed
from quorate.gateway.access.roles import READ, TOPICS
from quorate.gateway.resources.polls import WAIT, cursor_field
from quorate.gateway.routing.calls import Body, BodyParser, Call, HttpCall
from quorate.gateway.routing.resource import OWN_QUEUES, PATH_NAME, Resource
from quorate.gateway.schema import metrics, problems, queries
from quorate.gateway.schema.problems import Problem
from quorate.gateway.schema.responses import Reply
from quorate.gateway.server import streams
from quorate.gateway.server.service import Service
from quorate.gateway.submitting.submissions import bounded
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.fields import Field, FieldValues, Shape
from quorate.protocol.wire.encoding import Format, Stored, pack, serialize
from quorate.protocol.wire.retry_safety import RetrySafety

resource = Resource("/topics", key=PATH_NAME)

# Publishing.

DATA = Field("data", field_types.anything, "Any value; null if omitted; 1 MiB at most.")
PUBLICATION = Shape("Publication", DATA)


def _content_of(body: Body) -> bytes:
    fields = problems.parse(PUBLICATION, body.value)
    return bounded(pack(fields[DATA]), "data", bytes_max=MESSAGE_BYTES_MAX)


@resource.route(
    "POST",
    "/{name}",
    roles=TOPICS,
    scope=OWN_QUEUES,
    retry=RetrySafety.NEVER,
    is_audited=False,
    body=BodyParser(PUBLICATION, _content_of),
)
async def publish(call: Call, name: str, content: bytes) -> Reply[types.Success]:
    """Send a message to the present subscribers of a topic, at most once. It is not stored."""
    if caller := renewed_caller():
        caller.check_queue(name)
    call.service.replica.topics.publish(Message(name, content))
    return Reply({"success": True})


# Subscribing.

PREFIX = Field("prefix", field_types.name(), "Only topics whose names begin with this text.")
CURSOR = cursor_field(
    "m[0-9a-f]{8}-[0-9a-f]{1,15}",
    "The `next` value of the previous response. Without it, the subscription begins now. For "
    f"server-sent events, the header {streams.LAST_SEEN} takes precedence.",
)
KEEP_ALIVE_SECONDS = 15.0


class _Subscriber(NamedTuple):
    prefix: str
    cursor: str | None
    wait_seconds: float

    def check(self, caller: Caller | None) -> None:
        if caller is not None:
            caller.check_prefix(self.prefix)


def _subscriber_of(fields: FieldValues) -> _Subscriber:
    seconds = min(fields[WAIT] / 1000, queries.WAIT_SECONDS_MAX)
    return _Subscriber(fields.get(PREFIX, ""), fields.get(CURSOR, None), seconds)


_QUERY = queries.query_of(_subscriber_of, PREFIX, CURSOR, WAIT)


async def _stream_messages(request: web.Request, service: Service) -> web.StreamResponse:
    query = dict(HttpCall(service, request).query)
    if last_id := request.headers.get(streams.LAST_SEEN):
        query[CURSOR.name] = last_id
    subscriber = _QUERY.parse(query)
    page = await _read_page(service, subscriber._replace(wait_seconds=0))
    response = web.StreamResponse(headers=streams.EVENT_HEADERS)
    await response.prepare(request)
    if request.method != "HEAD":
        with suppress(Problem):  # The subscriber gets the error when it reconnects.
            await streams.send(request, response, f"retry: {streams.RETRY_MS}\n\n".encode())
            while not service.is_stopping:
                await streams.send(request, response, await _frames(page))
                subscriber = _Subscriber(subscriber.prefix, page["next"], KEEP_ALIVE_SECONDS)
                page = await _read_page(service, subscriber)
    async with streams.unless_stalled(request, streams.STALLED_SECONDS):
        await response.write_eof()
    return response


@resource.get("", roles=TOPICS + READ, scope=OWN_QUEUES, query=_QUERY, events=_stream_messages)
async def subscribe(call: Call, subscriber: _Subscriber) -> Reply[types.Messages]:
    """Get the messages after a cursor, or wait for the next ones.

    With `Accept: text/event-stream`, the messages are streamed.
    """
    return Reply(await _read_page(call.service, subscriber))


async def _read_page(service: Service, subscriber: _Subscriber) -> types.Messages:
    """Wait for the next messages. A cursor from another node or an earlier start gives a gap."""
    buffer = service.replica.topics.buffer
    prefix, cursor, seconds = subscriber
    cursor_prefix = f"m{service.start_id}-"
    if cursor is not None and cursor.startswith(cursor_prefix):
        position, is_gap = int(cursor.removeprefix(cursor_prefix), 16), False
    else:
        position, is_gap = buffer.end, cursor is not None
    until = service.now() + seconds
    while True:
        await time_slices.next_step()
        caller = renewed_caller()
        subscriber.check(caller)
        page = buffer.page(prefix, position)
        messages: list[types.Message] = [
            {"topic": topic, "data": Stored(content, Format.MSGPACK)}
            for topic, content in page.messages
            if caller is None or caller.may_use(topic)
        ]
        is_gap |= page.follows_gap
        if messages or is_gap or service.is_stopping or service.now() >= until:
            return {"messages": messages, "next": f"{cursor_prefix}{page.next:x}", "gap": is_gap}
        async with while_allowed(subscriber.check):
            position = await buffer.wait(prefix, page.next, until - service.now())


async def _frames(page: types.Messages) -> bytes:
    """A page as server-sent events.

    The page begins with an id that no node accepts, and ends with its real cursor. So a subscriber
    that has received only a part of the page continues with a gap, and gets no message twice.
    """
    frames = [b"id: m00000000-0\n\n"] if page["messages"] else []
    if page["gap"]:
        frames.append(b"event: gap\ndata: {}\n\n")
    for message in page["messages"]:
        await time_slices.next_step()
        frames.append(b"data: %b\n\n" % await serialize(message, Format.JSON))
    return b"".join((*frames, f"id: {page['next']}\n\n".encode()))


@resource.metrics
def _metrics(service: Service) -> list[Metric]:
    topics = service.replica.topics
    return [
        metrics.counter("topic_messages", "Messages published on this node.", topics.published),
        metrics.counter(
            "topic_messages_dropped",
            "Messages that a congested link did not take to another node.",
            topics.dropped,
        ),
        metrics.gauge(
            "topic_subscribers", "Subscribers that wait on this node.", topics.buffer.waiting
        ),
        metrics.gauge("topic_bytes", "Memory that recent and unsent messages use.", topics.size),
    ]
