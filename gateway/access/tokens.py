"""Creates access tokens, and reads their entries in the `--tokens-file` or in a variable.

The file contains only digests of the tokens, so nobody who reads it can use a token. Error messages
never quote a digest, because somebody may have pasted the secret token into the digest field by
mistake. They quote no part of the variable, which has the tokens themselves.
"""

from __future__ import annotations

import base64
import hmac
import re
import tomllib
from collections.abc import Iterable, Mapping, Sequence
from hashlib import sha256
from pathlib import Path
from typing import Any, NamedTuple

from quorate.base.errors import ConfigurationError
from quorate.gateway.access import issuers
from quorate.gateway.access.grants import FIELDS as GRANT_FIELDS
from quorate.gateway.access.grants import Grant, check_fields, grant_of, tables, to_toml, within
from quorate.gateway.access.roles import Role
from quorate.protocol.validation import field_types
from quorate.protocol.validation.field_types import Invalid
from quorate.protocol.wire import timestamps
from quorate.protocol.wire.ids import random_bits

VARIABLE = "QUORATE_TOKENS"
REMEDY = (  # For a port that would be open to other hosts.
    "Run `quorate token new admin --role admin >> tokens.toml`, and start each node with"
    f" `quorate node --tokens-file tokens.toml`. Or set {VARIABLE} to a long random text. If a"
    " proxy authenticates all requests, give --allow-open-port instead"
)
TOKENS_MAX = 1_000
GRANTS_MAX = 100
_PREFIX = "quorate_"  # Lets people and secret scanners recognize a token.
_RANDOM_BYTES = 32
_DIGEST = re.compile(r"[0-9a-f]{64}")
_CHARACTERS_MIN = 24
_ENTRY = re.compile(r"(?:([\w.-]{1,23}):([a-z+]+):)?([\w.~+/=-]+)", re.ASCII)
_FIELDS = ("name", "sha256", "roles", "queues", "expires", "grants")
_check_name = field_types.name()


class Token(NamedTuple):
    """One entry of the tokens file."""

    name: str  # Several tokens may have the same name, for example while one replaces the other.
    digest: bytes
    grants: tuple[Grant, ...]
    expires_ms: int | None = None  # In Unix time.

    def has_expired(self, now_ms: int) -> bool:
        """Whether the token is no longer valid at this time."""
        return self.expires_ms is not None and self.expires_ms <= now_ms


class Entries(NamedTuple):
    """The content of a tokens file."""

    tokens: tuple[Token, ...]
    issuers: tuple[issuers.Issuer, ...]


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
        self._by_hash = {self._keyed_hash(token.digest): token for token in tokens}
        self.names = {token.name for token in self._by_hash.values()}
        self.expiring = [token for token in self._by_hash.values() if token.expires_ms is not None]

    def find(self, sent: str) -> Token | None:
        """The token that was *sent*; None if it is not known."""
        return self._by_hash.get(self._keyed_hash(digest_of(sent)))

    def _keyed_hash(self, digest: bytes) -> bytes:
        return hmac.digest(self._key, digest, "sha256")


def format_token(token: Token) -> str:
    """Format *token* as an entry of the tokens file."""
    lines = ["[[token]]", f'name = "{token.name}"', f'sha256 = "{token.digest.hex()}"']
    if len(token.grants) == 1:
        lines += to_toml(token.grants[0])
    else:
        grant_lines = (f"  {{ {', '.join(to_toml(grant))} }}," for grant in token.grants)
        lines += ["grants = [", *grant_lines, "]"]
    if token.expires_ms is not None:
        lines.append(f"expires = {timestamps.format_ms(token.expires_ms)}")
    return "\n".join(lines)


def read(text: str, folder: Path = Path()) -> Entries:
    """Parse the content of a tokens file, which is in *folder*.

    Raises:
        ConfigurationError: the text is not TOML, or contains something other than valid entries.
    """
    try:
        content = tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        raise ConfigurationError(f"it is not valid TOML: {error}") from None
    token_tables, issuer_tables = content.pop("token", []), content.pop("issuer", [])
    if content:
        unknown = next(iter(content))
        raise ConfigurationError(f"unknown name {unknown!r:.64}: use only [[token]] and [[issuer]]")
    return Entries(_read_tokens(token_tables), issuers.read(issuer_tables, folder))


def read_variable(text: str) -> tuple[Token, ...]:
    """Parse entries such as `TOKEN,app:submit+read:TOKEN`. A token alone has the role `admin`.

    Raises:
        ConfigurationError: there is no entry, or one is invalid.
    """
    by_digest: dict[bytes, Token] = {}
    for place, entry in enumerate(text.replace(",", " ").split(), 1):
        with within(f"{VARIABLE}: entry {place}"):
            token = _parse_entry(entry)
            if by_digest.setdefault(token.digest, token) is not token:
                raise ConfigurationError("an earlier entry has the same token")
    if not by_digest:
        raise ConfigurationError(
            f"{VARIABLE} is set but empty. Give it the output of `openssl rand -hex 32`"
        )
    return tuple(by_digest.values())


def _parse_entry(entry: str) -> Token:
    """Parse one entry. Names are shorter than tokens, so a misplaced token is never a name."""
    parts = _ENTRY.fullmatch(entry)
    if parts is None:
        raise ConfigurationError(
            "write it as TOKEN or as NAME:ROLE+ROLE:TOKEN. A name has up to 23 characters, and a"
            " token has only letters, digits and . _ ~ + / = -"
        )
    name, joined_roles, token = parts.groups(default="admin")  # A bare token's name and role.
    roles = joined_roles.split("+")
    if len(token) < _CHARACTERS_MIN:
        raise ConfigurationError(
            f"its token has {len(token)} characters, but needs at least {_CHARACTERS_MIN}: create"
            " one with `openssl rand -hex 32`"
        )
    if not set(roles) <= set(Role):
        raise ConfigurationError(f"it has an unknown role: choose from {', '.join(Role)}")
    return token_of(name, digest_of(token), roles, ())


def token_of(
    name: str,
    digest: bytes,
    roles: Sequence[str],
    queues: Sequence[str],
    expires: str | None = None,
    *,
    grants: Iterable[tuple[Sequence[str], Sequence[str]]] = (),
) -> Token:
    """A token from values that a user typed. Without *queues*, *roles* are valid for all queues.

    Each of the further *grants* is such a pair of roles and queues.

    Raises:
        ConfigurationError: a value is invalid.
    """
    table = {"name": name, "sha256": digest.hex(), "expires": expires}
    further = {"grants": [_table(*grant) for grant in grants]} if grants else {}
    main_grant = _table(roles, queues) if roles or queues else {}
    return _read_token(table | main_grant | further)


def _table(roles: Sequence[str], queues: Sequence[str]) -> dict[str, list[str]]:
    return {"roles": [*roles]} | ({"queues": [*queues]} if queues else {})


def _read_tokens(entries: object) -> tuple[Token, ...]:
    tokens: list[Token] = []
    seen: dict[bytes, int] = {}
    for place, table in tables(entries, "token", TOKENS_MAX):
        with within(f"token {place}"):
            tokens.append(_read_token(table))
        earlier = seen.setdefault(tokens[-1].digest, place)
        if earlier != place:
            raise ConfigurationError(f"tokens {earlier} and {place} have the same sha256")
    return tuple(tokens)


def _read_token(table: Mapping[str, Any]) -> Token:
    check_fields(table, _FIELDS, ("name", "sha256"))
    try:
        name = _check_name(table["name"])
    except Invalid as error:
        _, message = error.errors[0]
        raise ConfigurationError(f"name: {message}") from None
    digest = table["sha256"]
    if not isinstance(digest, str) or not _DIGEST.fullmatch(digest.lower()):
        raise ConfigurationError(f"sha256 of {name}: must be the 64 hexadecimal digits of a digest")
    grants = _read_grants(name, table)
    return Token(name, bytes.fromhex(digest), grants, _expiry_ms(name, table.get("expires")))


def _read_grants(name: str, table: Mapping[str, Any]) -> tuple[Grant, ...]:
    further = []
    for place, entry in tables(table.get("grants", []), "token.grants", GRANTS_MAX):
        with within(f"grant {place}"):
            check_fields(entry, GRANT_FIELDS)
            further.append(grant_of(name, entry))
    # Without `grants`, the token's own fields are read even if they are missing, to report that.
    has_main_grant = not further or any(field in table for field in GRANT_FIELDS)
    return (grant_of(name, table), *further) if has_main_grant else tuple(further)


def _expiry_ms(name: str, value: object) -> int | None:
    if value is None:
        return None
    text = str(value)  # A string, or a date of TOML.
    for parse in (timestamps.parse_day, timestamps.parse):
        if (expiry_ms := parse(text.replace(" ", "T", 1))) is not None:
            return expiry_ms
    raise ConfigurationError(
        f"expires of {name}: must be a day such as 2030-01-31, or a time with its zone such as"
        f" 2030-01-31T09:30:00Z, not {text!r:.40}"
    )
