"""Reads when the certificates in a PEM file expire.

It verifies nothing: OpenSSL does that. Python's `ssl` shows the dates only of a peer's certificate.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from quorate.protocol.wire import timestamps

_PEM = re.compile(rb"-----BEGIN (?:TRUSTED )?CERTIFICATE-----([^-]+)-----END")
_VERSION, _UTC_TIME, _LONG_FORM = 0xA0, 0x17, 0x80  # Tags and lengths in DER (X.690).
_ISSUER, _VALIDITY, _SUBJECT = 2, 3, 4  # Field positions, not counting the version.


class _Certificate(NamedTuple):
    subject: bytes
    issuer: bytes
    expiry_ms: int


def chain_expiry_ms(path: Path) -> int | None:
    """When a certificate or one of its intermediates expires, in Unix time; None if unknown."""
    return min((certificate.expiry_ms for certificate in _read(path)), default=None)


def authority_expiry_ms(path: Path, *, used_by: Path | None = None) -> int | None:
    """When the first authority in a chain of this file expires.

    The chain is that of the certificate in the file *used_by*. If that is unknown, all chains
    under the root that expires last count: while a root is replaced, the file has the old one too.
    """
    # Of several certificates with one name, the one that expires last stays.
    by_name = {cert.subject: cert for cert in sorted(_read(path), key=lambda cert: cert.expiry_ms)}
    issuers = [cert.issuer for cert in _read(used_by)] if used_by else []
    used = [cert for name in issuers for cert in _chain(name, by_name)]
    if used:
        return min(cert.expiry_ms for cert in used)
    by_root: dict[bytes, list[int]] = {}
    for name, certificate in by_name.items():
        by_root.setdefault(_chain(name, by_name)[-1].subject, []).append(certificate.expiry_ms)
    roots = sorted(by_root, key=lambda name: by_name[name].expiry_ms)
    return min(by_root[roots[-1]]) if roots else None


def _chain(name: bytes, by_name: Mapping[bytes, _Certificate]) -> list[_Certificate]:
    """The authority with this name, its issuer, that issuer's issuer, and so on."""
    chain: list[_Certificate] = []
    while name in by_name and by_name[name] not in chain:
        chain.append(by_name[name])
        name = by_name[name].issuer
    return chain


def _read(path: Path) -> list[_Certificate]:
    try:
        blocks = _PEM.findall(path.read_bytes())
        certificates = [_parse(base64.b64decode(block)) for block in blocks]
    except (OSError, ValueError, IndexError):
        return []  # The file has changed since OpenSSL accepted it.
    return [certificate for certificate in certificates if certificate is not None]


def _parse(der: bytes) -> _Certificate | None:
    """The fields `subject`, `issuer` and `notAfter` (RFC 5280, §4.1)."""
    (_, certificate), *_ = _elements(der)
    (_, signed), *_ = _elements(certificate)
    fields = [content for tag, content in _elements(signed) if tag != _VERSION]
    _not_before, (tag, content) = _elements(fields[_VALIDITY])
    date = content.decode("ascii")
    if tag == _UTC_TIME:  # Its year has two digits, and lies between 1950 and 2049.
        date = ("19" if date >= "50" else "20") + date
    iso_date = re.sub(r"(\d{4})(..)(..)(..)(..)(..)Z", r"\1-\2-\3T\4:\5:\6Z", date)
    expiry_ms = timestamps.parse(iso_date)
    return None if expiry_ms is None else _Certificate(fields[_SUBJECT], fields[_ISSUER], expiry_ms)


def _elements(der: bytes) -> Iterator[tuple[int, bytes]]:
    """The tag and the content of each element."""
    while der:
        tag, size = der[0], der[1]
        start = 2  # Where the content begins.
        if size >= _LONG_FORM:  # The low bits then say how many further bytes hold the size.
            start += size - _LONG_FORM
            size = int.from_bytes(der[2:start], "big")
        yield tag, der[start : start + size]
        der = der[start + size :]
