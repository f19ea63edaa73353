"""Content negotiation: the formats of an HTTP request's body and of its response.

Content-Type names the first, and Accept selects the second (RFC 9110, §12.5.1). It reads no body.
"""

from __future__ import annotations

import math
from functools import lru_cache

from aiohttp import web

from quorate.gateway.schema.bulk import LINES
from quorate.gateway.schema.problems import Problem
from quorate.protocol.wire.encoding import Format
from quorate.protocol.wire.headers import listed

# Python's parser of media types takes a tenth of a second for a header of 8 KiB.
MEDIA_CHARACTERS_MAX = 256
_FORM = "application/x-www-form-urlencoded"  # What `curl -d` sends by default.
# The format of each object in a body, by the body's media type.
BODY_FORMATS = {LINES: Format.JSON} | {format_.value: format_ for format_ in Format}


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


@lru_cache(maxsize=16)  # Clients send only a few different `Accept` values.
def accepted_format(header: str) -> Format:
    """The format with the highest weight in Accept; JSON if all are equal."""
    if not header.strip():
        return Format.JSON
    weights = {format_: weight(header, format_) for format_ in Format}
    best = max(Format, key=lambda format_: weights[format_])
    if weights[best] > 0:
        return best
    served = " nor ".join(Format)
    raise Problem("not_acceptable", f"Accept: {header[:100]!r} matches neither {served}")


def media_of(request: web.Request, *, takes_lines: bool) -> str:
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
    hint = f"; send the header Content-Type: {Format.JSON}" if request.content_type == _FORM else ""
    raise Problem(
        "unsupported_media_type",
        f"Content-Type {header[:100]!r} is not one of {', '.join(supported)}, in UTF-8{hint}",
        headers={"Accept": ", ".join(supported)},
    )


def _quality(parameters: list[str]) -> float:
    """The weight in the *parameters* of a media range: 1 if there is none, 0 if it is invalid."""
    for parameter in parameters:
        name, _, value = parameter.partition("=")
        if name.strip() == "q":
            try:
                quality = float(value)
            except ValueError:
                return 0.0
            return 0.0 if math.isnan(quality) else min(max(quality, 0.0), 1.0)
    return 1.0
