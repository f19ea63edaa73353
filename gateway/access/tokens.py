"""Creates access tokens, and reads and formats their entries in the `--tokens-file`.

The file contains only digests of the tokens, so nobody who reads it can use a token. Error messages
never quote a digest, because somebody may have pasted the secret token into the digest field by
mistake.
"""

from __future__ import annotations

import base64
import hmac
import re
import tomllib
from collections.abc import Iterable, Mapping, Sequence
from hashlib import sha256
from typing import Any, NamedTuple, TypeVar

from quorate.cluster.errors import ConfigurationError
from quorate.gateway.access.roles import Role
from quorate.gateway.validation import field_types
from quorate.gateway.validation.field_types import Invalid
from quorate.gateway.wire import timestamps
from quorate.gateway.wire.ids import random_bits

T = TypeVar("T")

TOKENS_MAX = 1_000
PATTERNS_MAX = 100  # The maximum number of queues that a token can name.
_PREFIX = "quorate_"  # Lets people and secret scanners recognize a token.
_RANDOM_BYTES = 32
_DIGEST = re.compile(r"[0-9a-f]{64}")
_PATTERN = re.compile(r"[A-Za-z0-9*][A-Za-z0-9._:*-]{0,127}")
_FIELDS = ("name", "sha256", "roles", "queues", "expires")
_check_name = field_types.name()


class Token(NamedTuple):
    """One entry of the tokens file."""

    name: str  # Several tokens may have the same name, for example while one replaces the other.
    digest: bytes
    roles: tuple[Role, ...]
    # Patterns of the allowed queues, in which `*` stands for any text. None allows all queues.
    queues: tuple[str, ...] | None = None
    expires_ms: int | None = None  # In Unix time.

    def has_expired(self, now_ms: int) -> bool:
        """Whether the token is no longer valid at this time."""
        return self.expires_ms is not None and self.expires_ms <= now_ms


def new_token() -> str:
    """A new token, which nobody can guess."""
    return _PREFIX + base64.urlsafe_b64encode(_random_bytes()).decode().rstrip("=")


def _random_bytes() -> bytes:
    return random_bits(8 * _RANDOM_BYTES).to_bytes(_RANDOM_BYTES, "big")


def digest_of(token: str) -> bytes:
    """The digest by which a token is recognized."""
    return sha256(token.encode("utf-8", "surrogateescape")).digest()


class KnownTokens:
    """Finds the entry in the tokens file for the token that a client sent.

    The lookup table is indexed by a hash that uses a random secret key. The duration of a lookup
    therefore reveals nothing about the stored tokens.
    """

    def __init__(self, tokens: Iterable[Token] = ()) -> None:
        self._key = _random_bytes()
        self._by_mark = {self._mark(token.digest): token for token in tokens}
        self.expiring = [each for each in self._by_mark.values() if each.expires_ms is not None]

    def find(self, sent: str) -> Token | None:
        """The token that was *sent*; None if it is not known."""
        return self._by_mark.get(self._mark(digest_of(sent)))

    def _mark(self, digest: bytes) -> bytes:
        return hmac.digest(self._key, digest, "sha256")


def described(token: Token) -> str:
    """Format *token* as an entry of the tokens file."""
    lines = ["[[token]]", f'name = "{token.name}"', f'sha256 = "{token.digest.hex()}"']
    lines.append(f"roles = {_listed(token.roles)}")
    if token.queues is not None:
        lines.append(f"queues = {_listed(token.queues)}")
    if token.expires_ms is not None:
        lines.append(f"expires = {timestamps.written(token.expires_ms)}")
    return "\n".join(lines)


def read(text: str) -> tuple[Token, ...]:
    """Parse the content of a tokens file.

    Raises:
        ConfigurationError: the text is not TOML, or contains something other than valid tokens.
    """
    try:
        content = tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        raise ConfigurationError(f"it is not valid TOML: {error}") from None
    listed = content.pop("token", [])
    if content:
        raise ConfigurationError(f"unknown name {next(iter(content))!r:.64}: use only [[token]]")
    if not isinstance(listed, list) or not all(isinstance(each, dict) for each in listed):
        raise ConfigurationError("token: must be tables, each beginning with [[token]]")
    if len(listed) > TOKENS_MAX:
        raise ConfigurationError(f"it has {len(listed):,} tokens, the limit is {TOKENS_MAX:,}")
    tokens = tuple(_token(place, each) for place, each in enumerate(listed, 1))
    seen: dict[bytes, int] = {}
    for place, token in enumerate(tokens, 1):
        earlier = seen.setdefault(token.digest, place)
        if earlier != place:
            raise ConfigurationError(f"tokens {earlier} and {place} have the same sha256")
    return tokens


def token_of(
    name: str,
    digest: bytes,
    roles: Sequence[str],
    queues: Sequence[str],
    expires: str | None = None,
) -> Token:
    """A token from values that a user typed. Without *queues*, it is valid for all queues.

    Raises:
        ConfigurationError: a value is invalid.
    """
    given = {"name": name, "sha256": digest.hex(), "roles": [*roles], "expires": expires}
    return _valid(given | ({"queues": [*queues]} if queues else {}))


def _token(place: int, given: Mapping[str, Any]) -> Token:
    try:
        return _valid(given)
    except ConfigurationError as error:
        raise ConfigurationError(f"token {place}: {error}") from None


def _valid(given: Mapping[str, Any]) -> Token:
    unknown = [name for name in given if name not in _FIELDS]
    if unknown:
        raise ConfigurationError(
            f"unknown field {unknown[0]!r:.64}: the fields are {', '.join(_FIELDS)}"
        )
    missing = [name for name in ("name", "sha256", "roles") if name not in given]
    if missing:
        raise ConfigurationError(f"{missing[0]} is missing")
    try:
        name = _check_name(given["name"])
    except Invalid as error:
        raise ConfigurationError(f"name: {error.errors[0][1]}") from None
    digest = given["sha256"]
    if not isinstance(digest, str) or not _DIGEST.fullmatch(digest.lower()):
        raise ConfigurationError(f"sha256 of {name}: must be the 64 hexadecimal digits of a digest")
    roles = _roles(name, given["roles"])
    queues = given.get("queues")
    if queues is not None:
        queues = _texts(name, "queues", queues)
        if Role.ADMIN in roles:
            raise ConfigurationError(f"queues of {name}: not allowed with the role admin")
    return Token(name, bytes.fromhex(digest), roles, queues, _expiry_ms(name, given.get("expires")))


def _expiry_ms(name: str, given: object) -> int | None:
    if given is None:
        return None
    written = str(given)  # A string, or a date of TOML.
    for parse in (timestamps.parse_day, timestamps.parse):
        if (found := parse(written.replace(" ", "T", 1))) is not None:
            return found
    raise ConfigurationError(
        f"expires of {name}: must be a day such as 2030-01-31, or a time with its zone such as"
        f" 2030-01-31T09:30:00Z, not {written!r:.40}"
    )


def _roles(name: str, given: object) -> tuple[Role, ...]:
    roles = tuple(map(Role, _texts(name, "roles", given, tuple(Role))))
    if Role.MONITOR in roles and len(set(roles)) > 1:
        other = next(role for role in roles if role is not Role.MONITOR)
        raise ConfigurationError(
            f"roles of {name}: monitor cannot be combined with {other}, which shows content"
        )
    return roles


def _texts(
    name: str, field: str, given: object, known: Sequence[str] | None = None
) -> tuple[str, ...]:
    """Validate a list of names from *known*, or a list of queue patterns if *known* is None."""
    if not isinstance(given, list) or not 0 < len(given) <= PATTERNS_MAX:
        raise ConfigurationError(f"{field} of {name}: must be a list of 1 to {PATTERNS_MAX} names")
    for each in given:
        if known is not None and each not in known:
            raise ConfigurationError(
                f"{field} of {name}: each must be one of {', '.join(known)}, not {each!r:.64}"
            )
        if known is None and (not isinstance(each, str) or not _PATTERN.fullmatch(each)):
            raise ConfigurationError(
                f"{field} of {name}: {each!r:.64} is not the name of a queue: use up to 128"
                " letters, digits and ._:- and begin with a letter or digit; * stands for any text"
            )
    return tuple(dict.fromkeys(given))


def _listed(names: Iterable[str]) -> str:
    return "[" + ", ".join(f'"{name}"' for name in names) + "]"
