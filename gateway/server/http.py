"""Turn HTTP requests into calls, and replies into HTTP responses.

The Accept header selects the format of the response (RFC 9110, §12.5.1).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import TypeVar

from aiohttp import web

from quorate.gateway.schema.bulk import LINES, decode_bulk
from quorate.gateway.schema.problems import FieldError, Problem, invalid, too_large
from quorate.gateway.server.bodies import bodies
from quorate.gateway.server.calls import Body, Call, Handler, answer
from quorate.gateway.server.service import Service
from quorate.gateway.wire.encoding import Format, Undecodable, decode, json_bytes_min
from quorate.gateway.wire.offload import INLINE_BYTES_MAX, aside, written


def header_of(request: web.Request) -> str:
    """The whole Accept header, joined if it was sent in several lines; empty if it was omitted."""
    return ",".join(request.headers.getall("Accept", []))


def weight(header: str, media: str) -> float:
    """The weight of *media* in an Accept *header*; the most specific matching range decides."""
    ranges = (media, f"{media.partition('/')[0]}/*", "*/*")
    found: dict[str, float] = {}
    for media_range in header.split(","):
        named, *parameters = (part.strip().lower() for part in media_range.split(";"))
        if named in ranges:
            found[named] = _quality(parameters)
    return next((found[named] for named in ranges if named in found), 0.0)


def _quality(parameters: list[str]) -> float:
    for parameter in parameters:
        name, _, value = parameter.partition("=")
        if name.strip() == "q":
            try:
                return min(max(float(value), 0.0), 1.0)
            except ValueError:
                return 0.0
    return 1.0


T = TypeVar("T")

# The size limit of each body except batches. Whitespace and escapes in JSON do not count.
CONTENT_BYTES_MAX = 2 << 20

FORM = "application/x-www-form-urlencoded"  # What `curl -d` sends by default.
# The format of each object in a body, by the body's media type.
_WRITTEN_IN = {LINES: Format.JSON} | {each.value: each for each in Format}


class HttpCall(Call):
    """A call that arrived as an HTTP request."""

    __slots__ = ("_request",)

    def __init__(self, service: Service, request: web.Request) -> None:
        self.service = service
        self.path = request.match_info
        self.headers = request.headers
        self._request = request

    @property
    def query(self) -> Mapping[str, object]:
        if not self._request.query_string:
            return {}
        query = self._request.query
        doubled = sorted({name for name in query if len(query.getall(name)) > 1})
        if doubled:
            raise invalid([FieldError(name[:64], "is given more than once") for name in doubled])
        return query

    async def parse(
        self, parse: Callable[[Body], T], *, empty: object | None = None, many: str | None = None
    ) -> T:
        if empty is not None and not self._request.can_read_body:
            return parse(Body(empty, Format.JSON))  # Without a body, Content-Type does not matter.
        media = _media_of(self._request, is_bulk=many is not None)
        with bodies.reading(self._request) as reader:
            content = await reader.content()
            if not content and empty is not None:
                return parse(Body(empty, _WRITTEN_IN[media]))
            if len(content) <= INLINE_BYTES_MAX:
                return _parsed(content, media, parse, many)
            return await aside(_parsed, content, media, parse, many)


async def exchange(request: web.Request, handler: Handler, service: Service) -> web.Response:
    """Answer *request*. Check first that the client accepts a format that we can send."""
    accepted = _accepted(header_of(request))
    reply = await answer(handler, HttpCall(service, request))
    return web.Response(
        status=reply.status,
        body=await written(reply.value, accepted),
        content_type=accepted.value,
        headers=reply.headers,
    )


def _parsed(content: bytes, media: str, parse: Callable[[Body], T], many: str | None) -> T:
    try:
        value = _decoded(content, media) if many is None else decode_bulk(content, media, many)
    except Undecodable as error:
        raise Problem("undecodable", str(error)) from None
    return parse(Body(value, _WRITTEN_IN[media]))


def _decoded(content: bytes, media: str) -> object:
    # Check the size first: decoding five million empty lists would block the event loop, even if
    # another thread did it.
    if len(content) > CONTENT_BYTES_MAX and (
        media != Format.JSON or json_bytes_min(content) > CONTENT_BYTES_MAX
    ):
        raise too_large(CONTENT_BYTES_MAX)
    return decode(content, _WRITTEN_IN[media])


@lru_cache(maxsize=16)  # Nearly all requests have one of a few headers.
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


def _media_of(request: web.Request, *, is_bulk: bool) -> str:
    """The media type of the body; JSON if there is no Content-Type."""
    coding = request.headers.get("Content-Encoding", "identity").strip().lower()
    if coding != "identity":
        raise Problem(
            "unsupported_media_type",
            f"Content-Encoding {coding[:64]!r} is not supported: send the body uncompressed",
        )
    given = request.headers.get("Content-Type", "").strip()
    if not given or given == Format.JSON:
        return Format.JSON
    charset = (request.charset or "utf-8").lower()
    taken = (*Format, LINES) if is_bulk else tuple(Format)
    if request.content_type in taken and charset in ("utf-8", "utf8"):
        return request.content_type
    hint = f"; send the header Content-Type: {Format.JSON}" if request.content_type == FORM else ""
    raise Problem(
        "unsupported_media_type",
        f"Content-Type {given[:100]!r} is not one of {', '.join(taken)}, in UTF-8{hint}",
        headers={"Accept": ", ".join(taken)},
    )
