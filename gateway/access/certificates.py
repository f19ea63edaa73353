"""Reads when the certificates in a PEM file expire.

It verifies nothing: OpenSSL does that. Python's `ssl` shows the dates only of a peer's certificate.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Iterator
from pathlib import Path

from quorate.gateway.wire import timestamps

_PEM = re.compile(rb"-----BEGIN (?:TRUSTED )?CERTIFICATE-----([^-]+)-----END")
_VERSION, _UTC_TIME, _LONG_FORM = 0xA0, 0x17, 0x80  # Tags and lengths in DER (X.690).
_VALIDITY = 3  # Its position in a certificate, after serial number, algorithm and issuer.


def chain_expiry_ms(path: Path) -> int | None:
    """When a certificate or one of its intermediates expires, in Unix time; None if unknown."""
    return min(_expiries_ms(path), default=None)


def authority_expiry_ms(path: Path) -> int | None:
    """When the last of a file's authorities expires. While one is replaced, a file has both."""
    return max(_expiries_ms(path), default=None)


def _expiries_ms(path: Path) -> list[int]:
    try:
        found = [_expiry_ms(base64.b64decode(each)) for each in _PEM.findall(path.read_bytes())]
    except (OSError, ValueError, IndexError):
        return []  # The file has changed since OpenSSL accepted it.
    return [each for each in found if each is not None]


def _expiry_ms(der: bytes) -> int | None:
    """The field `notAfter` (RFC 5280, §4.1)."""
    (_, certificate), *_ = _elements(der)
    (_, signed), *_ = _elements(certificate)
    fields = [content for tag, content in _elements(signed) if tag != _VERSION]
    _, (tag, content) = _elements(fields[_VALIDITY])
    date = content.decode("ascii")
    if tag == _UTC_TIME:
        date = ("19" if date >= "50" else "20") + date
    written = re.sub(r"(\d{4})(..)(..)(..)(..)(..)Z", r"\1-\2-\3T\4:\5:\6Z", date)
    return timestamps.parse(written)


def _elements(der: bytes) -> Iterator[tuple[int, bytes]]:
    """The tag and the content of each element."""
    while der:
        tag, size, start = der[0], der[1], 2
        if size >= _LONG_FORM:
            start += size - _LONG_FORM
            size = int.from_bytes(der[2:start], "big")
        yield tag, der[start : start + size]
        der = der[start + size :]
