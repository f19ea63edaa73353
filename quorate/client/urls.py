"""URLs of nodes: parse what users write, and format URLs for messages."""

from __future__ import annotations

import re
from collections.abc import Iterable
from urllib.parse import urlsplit

from quorate.base.errors import ConfigurationError

_SCHEMES = frozenset({"http", "https"})
# Matches up to the last @, because a password that is not percent-encoded may contain one.
_PASSWORD = re.compile(r"^((?:[^:/@]*://)?+[^:/@]*:).*@", re.DOTALL)


def parse_urls(addresses: str | Iterable[str]) -> tuple[str, ...]:
    """Parse a list or comma-separated string of URLs. A bare `host:port` gets `http://`.

    Raises:
        ConfigurationError: there is no URL, or one is invalid. `ConfigurationError` is a subclass
            of ValueError.
    """
    parts = addresses.split(",") if isinstance(addresses, str) else addresses
    urls = tuple(map(_parse_url, filter(None, (part.strip() for part in parts))))
    if not urls:
        raise ConfigurationError("no node URL given, expected one like http://127.0.0.1:5000")
    return urls


def without_password(url: str) -> str:
    """Return *url* for messages and logs, with `***` in place of its password."""
    return _PASSWORD.sub(r"\1***@", url)


def is_url(text: str) -> bool:
    """Whether *text* is an HTTP URL with a valid host and port, to which a path can be added."""
    try:
        parts = urlsplit(text)
        has_address = is_host(parts.hostname or "") and parts.port != 0
    except ValueError:  # Unbalanced brackets or an invalid port.
        return False
    return parts.scheme in _SCHEMES and has_address and not parts.query and not parts.fragment


def is_host(name: str) -> bool:
    """Whether *name* can safely be passed to the DNS resolver.

    The resolver raises an exception if a dot-separated part has more than 63 characters.
    """
    try:
        name.encode("idna")
    except UnicodeError:
        return False
    return bool(name) and name.isprintable() and " " not in name


def _parse_url(text: str) -> str:
    url = text if "://" in text else f"http://{text}"
    if not is_url(url):
        masked = without_password(text)
        raise ConfigurationError(
            f"{masked!r} is not a valid node URL, expected one like http://127.0.0.1:5000"
        )
    return url.rstrip("/")
