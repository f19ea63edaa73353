"""Calls: what a handler gets and returns. They are the same for HTTP and WebSockets.

An HTTP request and a frame on a WebSocket become the same call of the same handler, so each
operation is written once.

Over HTTP, `negotiation.py` selects the formats. A frame has all parameters in one map; the route
determines which of them belong to path, query and body.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from aiohttp import web
from msgspec import Struct

from quorate.gateway.access.permits import renewed_caller
from quorate.gateway.routing.negotiation import (
    BODY_FORMATS,
    accept_header,
    accepted_format,
    media_of,
)
from quorate.gateway.schema.bulk import decode_bulk
from quorate.gateway.schema.problems import FieldError, Problem, invalid, too_large
from quorate.gateway.schema.responses import Reply
from quorate.gateway.server.bodies import HEAD_BYTES, Reader, bodies
from quorate.gateway.server.service import Service, limited_to
from quorate.gateway.server.uploads import RequestUpload
from quorate.protocol.validation.fields import Shape
from quorate.protocol.validation.tickets import UPLOAD
from quorate.protocol.wire.encoding import Format, Undecodable, decode, json_bytes_min, serialize
from quorate.protocol.wire.frames import HEADERS, CallFrame
from quorate.protocol.wire.headers import HEADER_CHARACTERS_MAX, listed
from quorate.protocol.wire.ids import normalized
from quorate.protocol.wire.offload import INLINE_BYTES_MAX, free_gradually, run_on_thread
from quorate.protocol.wire.preferences import preferred_wait
from quorate.protocol.wire.send_buffer import SendBuffer

if TYPE_CHECKING:
    from quorate.gateway.routing.resource import Route

T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)

# The size limit of each body except batches. Whitespace and escapes in JSON do not count.
CONTENT_BYTES_MAX = 2 << 20
PARAMETERS_MAX = 1_000  # In a call's query. The options of a frame count too.
# A batch with more tasks is parsed on the thread, however few bytes it has. If its tasks all
# differ, parsing it would hold the event loop for more than 10 ms.
INLINE_TASKS_MAX = 250

_MSGPACK = Format.MSGPACK


class Body(Struct, frozen=True):
    """A decoded body, the format that it had, and the call that brought it."""

    value: object
    format: Format
    call: Call


@dataclass(frozen=True, slots=True)
class BodyParser(Generic[T_co]):
    """The fields of a route's body, and the function that turns it into the handler's argument.

    For a large body, *parse* runs on a thread, so it must not read the replicated state.
    """

    shape: Shape
    parse: Callable[[Body], T_co]
    # For a batch, the field with the list of tasks or steps. It may be larger than other bodies.
    batch_field: str | None = None
    payload_field: str | None = None  # The field that becomes a payload: see `decode`.
    takes_large: bool = False  # Whether that field is replaced by an upload if it is large.
    is_slow: bool = False  # If true, even a small body is parsed on the thread.
    # If true, an omitted body is parsed as an empty object, even if the shape does not allow one.
    reads_empty: bool = False
    uses_rules: bool = False  # Whether the request must wait for `Service.learn_rules`.
    # Decodes a JSON body that the strict rules have refused.
    decode_refused: Callable[[bytes], object] | None = None

    @property
    def takes_lines(self) -> bool:
        """Whether the body may have one item per line, because it has no other field."""
        return self.batch_field is not None and len(self.shape.fields) == 1


class Call(ABC):
    """A request over HTTP or a WebSocket, with the service that executes it."""

    __slots__ = ("headers", "path", "service")

    service: Service
    path: Mapping[str, str]  # The parameters in the route's path.
    # The HTTP headers, or the options of a WebSocket call that have the same names.
    headers: Mapping[str, str]

    @property
    @abstractmethod
    def query(self) -> Mapping[str, object]:
        """The query parameters; every value is a string.

        Raises:
            Problem: 422 if there are too many parameters, or naming those given twice.
        """

    @abstractmethod
    async def parse(self, parser: BodyParser[T]) -> T:
        """Decode the body, and convert it with *parser*.

        Raises:
            Problem: 400, 408, 413 or 415 if the body cannot be read, or any error of *parser*.
        """


Handler = Callable[[Call], Awaitable[Reply[Any]]]


def run_handler(handler: Handler, call: Call) -> Awaitable[Reply[Any]]:
    """Run the handler, with the time limit from the client's `Prefer: wait` if there is one."""
    preferences = listed(call.headers, "prefer")
    seconds = preferred_wait(preferences) if "wait" in preferences.lower() else None
    return handler(call) if seconds is None else _run_within(seconds, handler, call)


async def _run_within(seconds: float, handler: Handler, call: Call) -> Reply[Any]:
    with limited_to(seconds):
        return await handler(call)


class HttpCall(Call):
    """A call that arrived as an HTTP request."""

    __slots__ = ("_request", "upload")

    def __init__(self, service: Service, request: web.Request) -> None:
        self.service = service
        self.path = request.match_info
        self.headers = request.headers
        self._request = request
        self.upload: RequestUpload | None = None

    @property
    def query(self) -> Mapping[str, object]:
        if not self._request.query_string:
            return {}
        query = self._request.query
        if len(query) > PARAMETERS_MAX:
            raise _too_many_parameters(len(query))
        counts = Counter(name for name, _ in query.items())  # `keys` may omit the repetitions.
        repeated = sorted(name for name, count in counts.items() if count > 1)
        if repeated:
            raise invalid([FieldError(name[:64], "is given more than once") for name in repeated])
        return query

    async def parse(self, parser: BodyParser[T]) -> T:
        parse, field = parser.parse, parser.batch_field
        may_be_omitted = parser.reads_empty or parser.shape.allows_empty
        if may_be_omitted and not self._request.can_read_body:
            return parse(Body({}, Format.JSON, self))  # Content-Type does not matter then.
        media = media_of(self._request, takes_lines=parser.takes_lines)
        with bodies.reading(self._request) as reader:
            if parser.takes_large:
                content = await reader.head()
                if len(content) > HEAD_BYTES:
                    content = await self._without_large(content, reader, media, parser)
            else:
                content = await reader.content()
            renewed_caller()  # A body can take minutes to arrive.
            if not content and may_be_omitted:
                return parse(Body({}, BODY_FORMATS[media], self))
            if len(content) > INLINE_BYTES_MAX or parser.is_slow:
                return await run_on_thread(self._parse_content, content, media, parser)
            body = self._body_of(content, media, parser)
            return await run_on_thread(parse, body) if _is_long(body, field) else parse(body)

    async def _without_large(
        self, head: bytes, reader: Reader, media: str, parser: BodyParser[T]
    ) -> bytes:
        """Upload the large field while the body arrives, and return the rest of the body."""
        assert parser.payload_field is not None, "only a payload can be large"
        task_id = normalized(self.path.get("id", ""))
        self.upload = RequestUpload(
            self.service, parser.payload_field, BODY_FORMATS[media], result_of=task_id
        )
        unread = [head]

        async def read() -> bytes:
            return unread.pop() if unread else await reader.more()

        return await self.upload.rest_of(read, CONTENT_BYTES_MAX)

    def _parse_content(self, content: bytes, media: str, parser: BodyParser[T]) -> T:
        body = self._body_of(content, media, parser)
        try:
            return parser.parse(body)
        except Problem as problem:
            free_gradually(body.value, problem)
            raise

    def _body_of(self, content: bytes, media: str, parser: BodyParser[T]) -> Body:
        try:
            value = _decoded(content, media, parser)
        except Undecodable as error:
            raise Problem("undecodable", str(error)) from None
        if self.upload is not None and self.upload.ticket and isinstance(value, dict):
            value[UPLOAD.name] = self.upload.ticket
        return Body(value, BODY_FORMATS[media], self)


# Sends a reply itself, in the accepted format if it can. It returns None if it has not.
Streaming = Callable[
    [web.Request, "Service", Reply[Any], Format], Awaitable[web.StreamResponse | None]
]


async def exchange(
    request: web.Request, handler: Handler, service: Service, streaming: Streaming | None
) -> web.StreamResponse:
    """Run *handler* for *request*, after checking that the client accepts one of our formats."""
    accepted = accepted_format(accept_header(request))
    call = HttpCall(service, request)
    try:
        reply = await run_handler(handler, call)
    finally:
        if call.upload is not None:
            call.upload.close()
    if streaming and (sent := await streaming(request, service, reply, accepted)) is not None:
        return sent
    return web.Response(
        status=reply.status,
        body=await serialize(reply.value, accepted),
        content_type=str(accepted),
        headers=reply.headers,
    )


def _is_long(body: Body, field: str | None) -> bool:
    """Whether *body* is a batch with too many tasks to be parsed on the event loop."""
    tasks = body.value.get(field) if field is not None and isinstance(body.value, dict) else None
    return isinstance(tasks, list) and len(tasks) > INLINE_TASKS_MAX


def _decoded(content: bytes, media: str, parser: BodyParser[T]) -> object:
    if parser.batch_field is not None:
        return decode_bulk(content, media, parser.batch_field)
    # Check the size first: decoding five million empty lists would block the event loop. Decoding
    # on another thread would not prevent that.
    if len(content) > CONTENT_BYTES_MAX and (
        media != Format.JSON or json_bytes_min(content) > CONTENT_BYTES_MAX
    ):
        raise too_large(CONTENT_BYTES_MAX)
    try:
        return decode(content, BODY_FORMATS[media], stored=parser.payload_field)
    except Undecodable:
        if parser.decode_refused is None or media != Format.JSON:
            raise
    return parser.decode_refused(content)


class FrameCall(Call):
    """A call that arrived as a frame."""

    __slots__ = ("_body", "_is_large", "buffer", "query")

    query: Mapping[str, object]

    def __init__(
        self,
        service: Service,
        route: Route,
        called: CallFrame,
        buffer: SendBuffer,
        *,
        is_large: bool,
    ) -> None:
        """Separate the frame's parameters into path, query, body and headers.

        This removes the path's parameters from `called.fields`, so that a large body need not be
        copied. *buffer* sends frames on the call's connection.

        Raises:
            Problem: 422 if there are too many parameters, or naming each missing or invalid one.
        """
        fields = called.fields
        has_body = route.body is not None
        count = len(called.extras) + (0 if has_body else len(fields))
        if count > PARAMETERS_MAX:
            raise _too_many_parameters(count)
        errors: list[FieldError] = []
        path = {}
        for name in route.path_names:
            path[name] = _text(name, fields.pop(name, None), errors)
        query = {name: value for name, value in called.extras.items() if name not in HEADERS}
        if not has_body:
            query.update(fields)
            fields = {}
        self.service = service
        self.path = path
        self.headers = headers_of(called.extras)
        self.query = _texts(query, errors) if query else query
        self.buffer = buffer
        self._body = fields
        self._is_large = is_large
        if errors:
            raise invalid(errors)

    async def parse(self, parser: BodyParser[T]) -> T:
        body = Body(self._body, _MSGPACK, self)
        field = parser.batch_field
        if self._is_large or parser.is_slow or (field and _is_long(body, field)):
            return await run_on_thread(parser.parse, body)
        return parser.parse(body)


def headers_of(extras: Mapping[str, object]) -> dict[str, str]:
    """The options of a frame that stand for HTTP headers."""
    return {
        name: value[:HEADER_CHARACTERS_MAX]
        for name, value in extras.items()
        if type(value) is str and name in HEADERS
    }


def _too_many_parameters(count: int) -> Problem:
    message = f"the call has {count:,} parameters, the limit is {PARAMETERS_MAX:,}"
    return invalid([FieldError("", message)])


def _texts(query: Mapping[str, object], errors: list[FieldError]) -> dict[str, str]:
    """Convert the parameters of a query to strings. Null counts as an omitted parameter."""
    return {name: _text(name, value, errors) for name, value in query.items() if value is not None}


def _text(name: str, value: object, errors: list[FieldError]) -> str:
    """Convert a parameter to a string, as in a URL. Add an error if it is missing or invalid."""
    if isinstance(value, str):
        return value
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, int):
        return str(value)
    if isinstance(value, float):
        return f"{value:.9f}"
    message = "is required" if value is None else "must be a string or a number"
    errors.append(FieldError(name[:64], message))
    return ""
