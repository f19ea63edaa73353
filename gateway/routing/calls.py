"""Calls: what a handler gets and returns. They are the same for HTTP and WebSockets.

An HTTP request and a frame on a WebSocket become the same call of the same handler, so each
operation is written once.

Over HTTP, the Accept header selects the format of the response (RFC 9110, §12.5.1). A frame has all
parameters in one map; the route determines which of them belong to path, query and body.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from aiohttp import web
from msgspec import Struct

from quorate.gateway.access.permits import renewed_caller
from quorate.gateway.schema.bulk import LINES, decode_bulk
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
# Python's parser of media types takes a tenth of a second for a header of 8 KiB.
MEDIA_CHARACTERS_MAX = 256
PARAMETERS_MAX = 1_000  # A call's query with more parameters is refused unread.
# A batch with more tasks is parsed on the thread, however few bytes it has. If its tasks all
# differ, parsing it would hold the event loop for more than 10 ms.
INLINE_TASKS_MAX = 250

FORM = "application/x-www-form-urlencoded"  # What `curl -d` sends by default.
# The format of each object in a body, by the body's media type.
_BODY_FORMATS = {LINES: Format.JSON} | {format_.value: format_ for format_ in Format}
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
    many: str | None = None
    stored: str | None = None  # The field that becomes a payload: see `decode`.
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
        return self.many is not None and len(self.shape.fields) == 1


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
            Problem: 422 naming the parameters given twice.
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
        repeated = sorted({name for name in query if len(query.getall(name)) > 1})
        if repeated:
            raise invalid([FieldError(name[:64], "is given more than once") for name in repeated])
        return query

    async def parse(self, parser: BodyParser[T]) -> T:
        parse, many = parser.parse, parser.many
        may_be_omitted = parser.reads_empty or parser.shape.allows_empty
        if may_be_omitted and not self._request.can_read_body:
            return parse(Body({}, Format.JSON, self))  # Content-Type does not matter then.
        media = _media_of(self._request, takes_lines=parser.takes_lines)
        with bodies.reading(self._request) as reader:
            if parser.takes_large:
                content = await reader.head()
                if len(content) > HEAD_BYTES:
                    content = await self._without_large(content, reader, media, parser)
            else:
                content = await reader.content()
            renewed_caller()  # A body can take minutes to arrive.
            if not content and may_be_omitted:
                return parse(Body({}, _BODY_FORMATS[media], self))
            if len(content) > INLINE_BYTES_MAX or parser.is_slow:
                return await run_on_thread(self._parse_content, content, media, parser)
            body = self._body_of(content, media, parser)
            return await run_on_thread(parse, body) if _is_long(body, many) else parse(body)

    async def _without_large(
        self, head: bytes, reader: Reader, media: str, parser: BodyParser[T]
    ) -> bytes:
        """Upload the large field while the body arrives, and return the rest of the body."""
        assert parser.stored is not None, "only a stored field can be large"
        task_id = normalized(self.path.get("id", ""))
        self.upload = RequestUpload(
            self.service, parser.stored, _BODY_FORMATS[media], result_of=task_id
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
        return Body(value, _BODY_FORMATS[media], self)


# Sends a reply itself, in the accepted format if it can. It returns None if it has not.
Streaming = Callable[
    [web.Request, "Service", Reply[Any], Format], Awaitable[web.StreamResponse | None]
]


async def exchange(
    request: web.Request, handler: Handler, service: Service, streaming: Streaming | None
) -> web.StreamResponse:
    """Run *handler* for *request*, after checking that the client accepts one of our formats."""
    accepted = _accepted(accept_header(request))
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


def formats_of(request: web.Request) -> tuple[Format, Format]:
    """The formats of the body and the response, for a request that `exchange` has served."""
    return _BODY_FORMATS[_media_of(request, takes_lines=False)], _accepted(accept_header(request))


def _is_long(body: Body, many: str | None) -> bool:
    """Whether *body* is a batch with too many tasks to be parsed on the event loop."""
    tasks = body.value.get(many) if many is not None and isinstance(body.value, dict) else None
    return isinstance(tasks, list) and len(tasks) > INLINE_TASKS_MAX


def _decoded(content: bytes, media: str, parser: BodyParser[T]) -> object:
    if parser.many is not None:
        return decode_bulk(content, media, parser.many)
    # Check the size first: decoding five million empty lists would block the event loop. Decoding
    # on another thread would not prevent that.
    if len(content) > CONTENT_BYTES_MAX and (
        media != Format.JSON or json_bytes_min(content) > CONTENT_BYTES_MAX
    ):
        raise too_large(CONTENT_BYTES_MAX)
    try:
        return decode(content, _BODY_FORMATS[media], stored=parser.stored)
    except Undecodable:
        if parser.decode_refused is None or media != Format.JSON:
            raise
    return parser.decode_refused(content)


def accept_header(request: web.Request) -> str:
    """The Accept header, or "". Several lines are joined, and cut to the length of one."""
    return listed(request.headers, "Accept")


def weight(header: str, media: str) -> float:
    """The weight of *media* in an Accept *header*; the most specific matching range decides."""
    ranges = (media, f"{media.partition('/')[0]}/*", "*/*")
    weights: dict[str, float] = {}
    for media_range in header.split(","):
        name, *parameters = (part.strip().lower() for part in media_range.split(";"))
        if name in ranges:
            weights[name] = _quality(parameters)
    return next((weights[name] for name in ranges if name in weights), 0.0)


def _quality(parameters: list[str]) -> float:
    for parameter in parameters:
        name, _, value = parameter.partition("=")
        if name.strip() == "q":
            try:
                return min(max(float(value), 0.0), 1.0)
            except ValueError:
                return 0.0
    return 1.0


@lru_cache(maxsize=16)  # Clients send only a few different `Accept` values.
def _accepted(header: str) -> Format:
    """The format with the highest weight in Accept; JSON if all are equal."""
    if not header.strip():
        return Format.JSON
    weights = {format_: weight(header, format_) for format_ in Format}
    best = max(Format, key=lambda format_: weights[format_])
    if weights[best] > 0:
        return best
    served = " nor ".join(Format)
    raise Problem("not_acceptable", f"Accept: {header[:100]!r} matches neither {served}")


def _media_of(request: web.Request, *, takes_lines: bool) -> str:
    """The media type of the body; JSON if there is no Content-Type."""
    coding = request.headers.get("Content-Encoding", "identity").strip().lower()
    if coding != "identity":
        raise Problem(
            "unsupported_media_type",
            f"Content-Encoding {coding[:64]!r} is not supported: send the body uncompressed",
        )
    header = request.headers.get("Content-Type", "").strip()
    if not header or header == Format.JSON:
        return Format.JSON
    if len(header) > MEDIA_CHARACTERS_MAX:
        detail = f"Content-Type has {len(header):,} characters, the limit is {MEDIA_CHARACTERS_MAX}"
        raise Problem("unsupported_media_type", detail)
    charset = (request.charset or "utf-8").lower()
    supported = (*Format, LINES) if takes_lines else tuple(Format)
    if request.content_type in supported and charset in ("utf-8", "utf8"):
        return request.content_type
    hint = f"; send the header Content-Type: {Format.JSON}" if request.content_type == FORM else ""
    raise Problem(
        "unsupported_media_type",
        f"Content-Type {header[:100]!r} is not one of {', '.join(supported)}, in UTF-8{hint}",
        headers={"Accept": ", ".join(supported)},
    )


class FrameCall(Call):
    """A call that arrived as a frame."""

    __slots__ = ("_body", "_is_large", "buffer", "query")

    query: Mapping[str, object]

    def __init__(
        self, service: Service, route: Route, called: CallFrame, buffer: SendBuffer, is_large: bool
    ) -> None:
        """Separate the frame's parameters into path, query, body and headers.

        *buffer* sends frames on the call's connection.

        Raises:
            Problem: 422 naming each path or query parameter that is missing or has a wrong type.
        """
        fields = called.fields
        has_body = route.body is not None
        count = len(called.extras) + (0 if has_body else len(fields))
        if count > PARAMETERS_MAX:
            message = f"the call has {count:,} parameters, the limit is {PARAMETERS_MAX:,}"
            raise invalid([FieldError("", message)])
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
        if self._is_large or parser.is_slow or (parser.many and _is_long(body, parser.many)):
            return await run_on_thread(parser.parse, body)
        return parser.parse(body)


def headers_of(extras: Mapping[str, object]) -> dict[str, str]:
    """The options of a frame that stand for HTTP headers."""
    return {
        name: value[:HEADER_CHARACTERS_MAX]
        for name, value in extras.items()
        if type(value) is str and name in HEADERS
    }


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
