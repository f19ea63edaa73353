"""A `quorate://` URL, and the names that an application has in the cluster. Does no I/O."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from functools import lru_cache
from hashlib import blake2b
from urllib.parse import parse_qsl, unquote

from quorate.base.errors import ConfigurationError
from quorate.celery.scheme import SCHEMES, sanitize_url
from quorate.client.urls import parse_urls

NAME_CHARACTERS_MAX = 128
PORT = 5000
_OPTIONS = ("priority", "ca_file", "client_cert", "client_key")
_URL = re.compile(r"(quorates?)://(?:(?:[^:@/]*:)?([^@/]*)@)?([^/?]+)/*([^?]*)\??(.*)")
_OTHER_CHARACTER = re.compile(r"[^A-Za-z0-9._:-]")


@dataclass(frozen=True, slots=True)
class Address:
    """A parsed `quorate://` URL."""

    urls: tuple[str, ...]
    token: str | None = field(repr=False)
    prefix: str  # From the URL's path. The names of all queues, buckets and topics start with it.
    priority: str = "rabbitmq"
    ca_file: str | None = None
    client_cert: str | None = None
    client_key: str | None = None

    def queue(self, name: str) -> str:
        return valid_name(self.prefix + name)

    def bucket(self, name: str) -> str:
        return valid_name(f"{self.prefix}celery.{name}")

    def topic(self, exchange: str, routing_key: str) -> str:
        """The topic of a routing key. A prefix of the key maps to a prefix of the topic."""
        name = self.bucket(exchange.removeprefix("celery."))
        return f"{name}:{_escape(routing_key)}"[:NAME_CHARACTERS_MAX]


@lru_cache(maxsize=64)
def parse_address(text: str) -> Address:
    """Parse one URL, or several separated by `;`. The first has the token, path and options.

    Raises:
        ConfigurationError: the text is invalid.
    """
    parts = [_split_url(url.strip()) for url in text.split(";") if url.strip()] or [_split_url("")]
    urls = [
        f"{SCHEMES[scheme]}://{host}" + ("" if ":" in host.rpartition("]")[2] else f":{PORT}")
        for scheme, _, hosts, _, _ in parts
        for host in map(str.strip, hosts.split(","))
    ]
    _, token, _, path, query = parts[0]
    options = dict(parse_qsl(query, keep_blank_values=True))
    for name, value in options.items():
        if name not in _OPTIONS:
            raise ConfigurationError(f"unknown URL option {name!r}; use {', '.join(_OPTIONS)}")
        if name == "priority" and value not in ("rabbitmq", "redis"):
            raise ConfigurationError(f"priority must be rabbitmq or redis, not {value!r}")
    prefix = f"{unquote(path.rstrip('/'))}." if path else ""
    return Address(parse_urls(dict.fromkeys(urls)), unquote(token) or None, prefix, **options)


def without_token(url: str) -> str:
    return re.sub(r"://[^@/]*@", "://", url)


def valid_name(text: str) -> str:
    """*text* as the name of a queue, a bucket or a key. Most names stay as they are."""
    name = _escape(text)
    if not name[:1].isalnum():
        name = f"x{name}"
    if len(name) > NAME_CHARACTERS_MAX:
        digest = blake2b(name.encode(), digest_size=12).hexdigest()
        return name[: NAME_CHARACTERS_MAX - len(digest)] + digest
    return name


def _escape(text: str) -> str:
    return _OTHER_CHARACTER.sub(lambda match: f"_{ord(match[0]):x}_", text)


def _split_url(url: str) -> tuple[str, ...]:
    if match := _URL.fullmatch(url):
        return match.groups("")
    raise ConfigurationError(
        f"{sanitize_url(url)!r} is not a valid URL, expected one like quorate://node1:5000,node2:5000"
    )
