"""`GET /events`: streams task and worker events as server-sent events (HTML standard, §9.2).

A reader can resume on any node: the `id:` of an event is its position in the log. The stream shows
this node's own view and needs no quorum. The memory for each client is bounded: a client that reads
nothing is disconnected, and a client that falls too far behind gets a `lost` event.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Collection, Mapping
from contextlib import suppress
from functools import lru_cache
from typing import NamedTuple

from aiohttp import web

from quorate.base.errors import EventsLost
from quorate.base.values.constants import EVENT_KINDS
from quorate.base.values.events import Event, Position
from quorate.cluster.replication.event_stream import From, Watch
from quorate.cluster.state_machine import event_dates
from quorate.cluster.state_machine.queue_patterns import matches
from quorate.cluster.state_machine.read_only.event_queries import GetEventSpan
from quorate.gateway.access.callers import Caller
from quorate.gateway.access.permits import current_caller, unchanged, while_allowed
from quorate.gateway.access.redaction import hides_content, readable_queues, redactor
from quorate.gateway.access.roles import MONITOR
from quorate.gateway.resources.task_filters import QUEUE
from quorate.gateway.responses.events import serialize_event
from quorate.gateway.routing.calls import HttpCall
from quorate.gateway.routing.negotiation import accept_header, weight
from quorate.gateway.routing.resource import OWN_QUEUES, stream
from quorate.gateway.schema import positions, problems
from quorate.gateway.schema.positions import ClusterPosition
from quorate.gateway.schema.problems import Problem
from quorate.gateway.schema.queries import STALE, query_shape
from quorate.gateway.server import streams
from quorate.gateway.server.service import Service
from quorate.gateway.server.streams import EVENT_HEADERS, EVENT_STREAM, LAST_SEEN, RETRY_MS
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.fields import Field
from quorate.protocol.validation.task_options import check_name

# How many encoded events are cached, so that readers can share the encoding work.
FRAMES_REMEMBERED_MAX = 4_096
READERS_MAX = 100  # How many clients may stream events from one node at the same time.
KEEP_ALIVE_SECONDS = 15.0  # Many proxies close connections that are silent for 30 seconds.
BATCH_MAX = 2_000  # The most events sent in one loop iteration. Sending them takes about 15 ms.
PACE_SECONDS = 0.05  # Pause after each batch, so that more events collect for the next one.


class EventFilter(NamedTuple):
    """A reader's filters. Without any, every event passes."""

    values: Mapping[str, str]  # The values that attributes of the event must have.
    kinds: Collection[str] | None = None
    caller: Caller | None = None  # Set if the caller's token is valid for some queues only.

    def has(self, event: Event) -> bool:
        """Whether *event* passes every filter."""
        for name, value in self.values.items():
            if getattr(event, name) != value:
                return False
        is_of_kind = self.kinds is None or event.kind in self.kinds
        return is_of_kind and (self.caller is None or self._concerns_caller(event))

    def _concerns_caller(self, event: Event) -> bool:
        assert self.caller is not None, "a caller that may use all queues gets every event"
        return event.queue is not None and self.caller.may_use(event.queue)


@lru_cache(maxsize=FRAMES_REMEMBERED_MAX)
def frame(
    event: Event, cluster_prefix: str, date_ms: int | None, *, is_redacted: bool = False
) -> bytes:
    """Encode *event* as a server-sent event."""
    fields = serialize_event(event, cluster_prefix, date_ms)
    if is_redacted:
        fields = redactor(types.Event)(fields)
    content = json.dumps(fields, ensure_ascii=False, separators=(",", ":"))
    text = f"id: {fields['position']}\nevent: {event.kind}\ndata: {content}\n\n"
    return text.encode("utf-8", "replace")


def position_frame(position: Position, cluster_prefix: str) -> bytes:
    """Move the reader's `Last-Event-ID` to *position* without showing an event.

    A block without data is not an event, but readers keep its id (HTML standard, §9.2.6).
    """
    return f"id: {positions.format_position(position, cluster_prefix)}\n\n".encode()


def _read_kinds(value: object) -> frozenset[str]:
    kinds = str(value).split(",")
    unknown = [kind for kind in kinds if kind not in EVENT_KINDS]
    if unknown:
        known = ", ".join(EVENT_KINDS)
        raise field_types.refused(f"must be one of {known}, not {unknown[0][:64]!r}")
    return frozenset(kinds)


# The filters that compare one attribute of an event, by the name of that attribute.
_FILTERS = {
    "queue": QUEUE,
    "task_id": Field("task", field_types.uuid, "Only events of this task."),
    "worker_id": Field("worker", field_types.uuid, "Only events of this worker."),
    "schedule": Field("schedule", check_name, "Only events of this schedule and its tasks."),
}
KIND = Field(
    "kind",
    field_types.Check(_read_kinds, {"type": "string"}),
    f"Only events of these kinds, separated by commas: {', '.join(EVENT_KINDS)}.",
)
FROM = Field(
    "from",
    field_types.one_of({"start": From.OLDEST, "now": From.NOW}),
    "Where to begin if no position is given: `start` is the oldest event that is still kept, "
    "`now` is the next event.",
    default="now",
)
LAST_EVENT_ID = Field(
    "last_event_id",
    positions.check,
    f"Resume after this position. If the header {LAST_SEEN} is sent, it takes precedence.",
)
EVENTS = query_shape(*_FILTERS.values(), KIND, FROM, LAST_EVENT_ID)


def parse_request(
    query: Mapping[str, object], headers: Mapping[str, str]
) -> tuple[ClusterPosition | From, EventFilter]:
    """Read the starting point and the filters.

    Raises:
        Problem: 422, naming each invalid parameter.
    """
    fields = EVENTS.read(query)
    after: ClusterPosition | From = fields.get(LAST_EVENT_ID, fields[FROM])
    # The header takes precedence over the query. When a browser reconnects, it reuses the original
    # URL with its outdated position, and sends the current position in the header.
    seen = headers.get(LAST_SEEN, "")
    if seen:
        try:
            after = positions.check(seen)
        except field_types.Invalid as error:
            _, message = error.errors[0]
            fields.refuse(LAST_SEEN, message)
    problems.raise_errors(fields)
    values = {name: fields[field] for name, field in _FILTERS.items() if fields.has(field)}
    return after, EventFilter(values, fields.get(KIND, None))


@stream(
    "/events",
    EVENT_STREAM,
    roles=MONITOR,
    scope=OWN_QUEUES,
    is_audited=False,
    query=EVENTS,
    problems=["events_gone", "overloaded"],
)
async def follow(request: web.Request, service: Service) -> web.StreamResponse:
    """Stream task and worker events as server-sent events.

    The stream ends when the client disconnects, its token changes, or the node stops.
    """
    after, event_filter = parse_request(HttpCall(service, request).query, request.headers)
    caller = current_caller()
    if caller is not None and caller.is_limited:
        if "queue" in event_filter.values:
            caller.check_queue(event_filter.values["queue"])
        event_filter = event_filter._replace(caller=caller)
    header = accept_header(request)
    if header.strip() and not weight(header, EVENT_STREAM):
        raise Problem("not_acceptable", f"Accept: {header[:100]!r} does not match {EVENT_STREAM}")
    if len(service.readers) >= READERS_MAX:
        raise Problem(
            "overloaded",
            f"{READERS_MAX} clients are already reading this node's events, which is the limit: "
            "use another node",
        )
    with service.readers.reading(await _open_watch(service, after)) as watch:
        response = web.StreamResponse(headers=EVENT_HEADERS)
        await response.prepare(request)
        if request.method != "HEAD":
            with suppress(Problem):  # The client learns of a refusal when it reconnects.
                async with while_allowed(unchanged(caller)):
                    await _EventStream(request, response, watch, event_filter, service).run()
        async with streams.unless_stalled(request, streams.STALLED_SECONDS):
            await response.write_eof()
    return response


class _EventStream:
    """One reader's stream."""

    def __init__(
        self,
        request: web.Request,
        response: web.StreamResponse,
        watch: Watch,
        event_filter: EventFilter,
        service: Service,
    ) -> None:
        self._request = request
        self._response = response
        self._watch = watch
        self._filter = event_filter
        self._hides_content = hides_content()
        self._readable = readable_queues()
        self._service = service
        self._loop = asyncio.get_running_loop()
        self._reached = watch.start  # All events up to this position were sent or filtered out.
        self._keep_alive_at = 0.0

    async def run(self) -> None:
        # Send the starting position first, so that a client can resume even if it disconnects
        # before the first event.
        await self._write(f"retry: {RETRY_MS}\n".encode() + self._position_frame())
        while not self._watch.is_closed:
            # Send keep-alives even while events arrive, because the filters may drop them all.
            if self._loop.time() >= self._keep_alive_at:
                await self._write(b": alive\n" + self._position_frame())
            try:
                async with asyncio.timeout_at(self._keep_alive_at):
                    events = await self._watch.batch(BATCH_MAX)
            except TimeoutError:
                continue
            except EventsLost as lost:
                await self._write(_lost_frame(lost, self._service.cluster_prefix))
                return
            if events:
                await self._send_events(events)
                await asyncio.sleep(PACE_SECONDS)

    async def _send_events(self, events: list[Event]) -> None:
        self._reached = events[-1].position
        prefix = self._service.cluster_prefix
        state = self._service.replica.machine.state
        frames = [
            frame(event, prefix, event_dates.date_ms(state, event), is_redacted=self._hides(event))
            for event in events
            if self._filter.has(event)
        ]
        if frames:
            await self._write(b"".join(frames))

    def _hides(self, event: Event) -> bool:
        return self._hides_content and not (event.queue and matches(self._readable, event.queue))

    def _position_frame(self) -> bytes:
        return position_frame(self._reached, self._service.cluster_prefix)

    async def _write(self, frames: bytes) -> None:
        await streams.send(self._request, self._response, frames)
        self._keep_alive_at = self._loop.time() + KEEP_ALIVE_SECONDS


async def _open_watch(service: Service, after: ClusterPosition | From) -> Watch:
    """Start to watch the events after *after*.

    Raises:
        Problem: 410 if these events are no longer kept, or the position is from another cluster.
    """
    if isinstance(after, ClusterPosition) and not after.is_of(service.cluster_prefix):
        span = (await service.read(GetEventSpan(), STALE)).value
        raise _gone("the position belongs to another cluster", span.oldest, service.cluster_prefix)
    start = after.position if isinstance(after, ClusterPosition) else after
    try:
        return service.replica.watch(start)
    except EventsLost as lost:
        raise _lost(lost, service.cluster_prefix) from None


def _lost(lost: EventsLost, cluster_prefix: str) -> Problem:
    return _gone("the requested events are no longer kept", lost.oldest, cluster_prefix)


def _gone(what: str, oldest: Position, cluster_prefix: str) -> Problem:
    place = positions.format_position(oldest, cluster_prefix)
    return Problem(
        "events_gone", f"{what}; events after {place} are available", extra_fields={"oldest": place}
    )


def _lost_frame(lost: EventsLost, cluster_prefix: str) -> bytes:
    """Encode the final event for a client that fell too far behind.

    The event's data is the same as the body of a 410 response.
    """
    body = _lost(lost, cluster_prefix).body()
    content = json.dumps(body, ensure_ascii=False, separators=(",", ":"))
    return f"event: lost\ndata: {content}\n\n".encode()
