"""Authenticates requests, and rejects callers who lack the role that the route requires.

The node that answers a request checks the token. A proxy forwards the token without checking it.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from aiohttp import web

from quorate.base.errors import ConfigurationError
from quorate.base.system.volumes import describe_error
from quorate.cluster.state_machine.queue_patterns import matches
from quorate.gateway.access import tokens
from quorate.gateway.access.callers import REALM, Caller, caller_of, invalid_token
from quorate.gateway.access.issuers import Issuer
from quorate.gateway.access.peers import SCHEME as PEER_SCHEME
from quorate.gateway.access.peers import Peers
from quorate.gateway.access.permits import Permit, TokenChanges
from quorate.gateway.access.roles import Roles
from quorate.gateway.access.signed_tokens import KeyUnknown, SignedTokens, check_installed
from quorate.gateway.access.tokens import KnownTokens, Token
from quorate.gateway.access.watched_files import POLL_SECONDS, WatchedFiles
from quorate.gateway.schema.problems import Problem
from quorate.protocol.wire import timestamps
from quorate.protocol.wire.ids import wall_ms
from quorate.protocol.wire.saved_text import text_of

OPTION = "--tokens-file"
_BEARER = "bearer"

_log = logging.getLogger(__name__)


class _Trusted(NamedTuple):
    """The content of the tokens file."""

    static: KnownTokens
    issuers: tuple[Issuer, ...]


class Authenticator:
    """Checks the access tokens of requests. Without any tokens, all requests are allowed."""

    def __init__(
        self,
        path: Path | None = None,
        peers: Peers | None = None,
        *,
        is_exposed: bool = False,
        fixed: Sequence[Token] = (),
    ) -> None:
        """Read the tokens in the file *path*, or else use the *fixed* ones.

        *is_exposed* is true if other hosts can reach this node and need no client certificate.

        Raises:
            ConfigurationError: the file cannot be read, or has an invalid token.
        """
        self.peers = peers or Peers()
        self._is_exposed = is_exposed
        self._file = None if path is None else WatchedFiles(OPTION, (path,), lambda: _read(path))
        if fixed:  # No file is watched then, but the tokens are used in the same way.
            self._file = WatchedFiles(OPTION, (), lambda: _Trusted(KnownTokens(fixed), ()))
        self._changes = TokenChanges()
        self._expired: set[Token] = set()  # Static tokens whose expiry has been logged.
        self._downloads: set[int] = set()  # The `id` of each request, which has no hash.
        self.signed = SignedTokens(self._changes.notify)
        if (file := self._file) is not None:
            self.signed.use(file.value.issuers)
            file.on_change(lambda: self.signed.use(file.value.issuers))
            file.on_change(self._changes.notify)

    @property
    def is_open(self) -> bool:
        """Whether no token is needed."""
        return self._file is None

    @property
    def warning(self) -> str | None:
        """A warning for the operator if the node is exposed without tokens, otherwise None."""
        if self._file is None and self._is_exposed:
            return (
                "everybody who can reach this node over HTTP may read and change everything:"
                f" protect it with {OPTION}"
            )
        return None

    def expiries_ms(self) -> dict[str, int]:
        """When the first token of each name expires, in Unix time."""
        expiries: dict[str, int] = {}
        if self._file is None:
            return expiries
        for token in self._file.value.static.expiring:
            assert token.expires_ms is not None
            expiries[token.name] = min(token.expires_ms, expiries.get(token.name, token.expires_ms))
        return expiries

    def faults(self, audited: Sequence[str]) -> dict[str, int]:
        """Count configuration faults by kind. *audited* has the patterns of `audit_reads_by`."""
        if self._file is None:
            return {}
        return {
            "tokens_file": int(self._file.is_outdated),
            "issuer": sum(provider.has_failed for provider in self.signed.providers),
            "audit_reads_by": sum(not _may_match(pattern, self._file.value) for pattern in audited),
        }

    async def watch(self) -> None:
        """Refresh the tokens and the issuers' keys regularly, until cancelled."""
        try:
            while self._file is not None:
                for provider in self.signed.providers:
                    provider.fetch_if_old()
                await asyncio.sleep(POLL_SECONDS)
                self.refresh()
        finally:
            await self.signed.close()

    def refresh(self) -> None:
        """Read the file again if it has changed, and end the requests of expired tokens."""
        if self._file is None:
            return
        self._file.refresh()
        self.signed.expire()
        now_ms = wall_ms()
        expired_before = self._expired
        self._expired = {
            token for token in self._file.value.static.expiring if token.has_expired(now_ms)
        }
        if names := sorted(token.name for token in self._expired - expired_before):
            _log.warning("these tokens have expired: %s", ", ".join(names))
            self._changes.notify()

    async def admit(self, request: web.Request, roles: Roles) -> Permit | None:
        """The permit of *request*, which must have one of *roles*; None if no token is needed.

        Raises:
            Problem: 401 without a valid token, 403 without the role, 503 if the token's key is
                unknown and its issuer is down.
        """
        if self._file is None or not roles:
            return None
        try:
            return Permit(lambda: self._caller(request, roles), self._changes)
        except KeyUnknown as unknown:  # The issuer may have a new key, so try once more.
            await self.signed.refetch_keys(unknown)
        return Permit(lambda: self._caller(request, roles), self._changes)

    @contextmanager
    def downloading(self, request: web.Request) -> Iterator[None]:
        """Let *request* go on if its signed token expires. It still ends if it loses its rights.

        Such a token lives for minutes, and a download cannot change to the next one.
        """
        self._downloads.add(id(request))
        try:
            yield
        finally:
            self._downloads.remove(id(request))

    def _caller(self, request: web.Request, roles: Roles) -> Caller:
        scheme, _, credentials = request.headers.get("Authorization", "").strip().partition(" ")
        caller = None
        if scheme.lower() == _BEARER:
            caller = self._find(credentials.strip(), request)
        elif scheme == PEER_SCHEME:
            caller = self.peers.caller(request.method, request.raw_path, credentials)
        if caller is None:
            raise _unauthorized(request.headers)
        return caller.acting_as(roles)

    def _find(self, bearer: str, request: web.Request) -> Caller | None:
        assert self._file is not None, "without a file there are no tokens"
        caller = self.signed.accepted.get(bearer)  # A signed token that was verified before.
        if caller is not None and wall_ms() < caller.expires_ms:
            return caller
        token = self._file.value.static.find(bearer)
        if token is None:
            return self.signed.check(bearer, may_have_expired=id(request) in self._downloads)
        if token.has_expired(wall_ms()):
            when = timestamps.format_ms(token.expires_ms)
            raise invalid_token(f"the token {token.name} expired at {when}", f"expired at {when}")
        return caller_of(token)


def _may_match(pattern: str, trusted: _Trusted) -> bool:
    """Whether *pattern* can match the name of a static token or of an issuer's user."""
    start, wildcard, _ = pattern.partition("*")
    prefixes = [issuer.name_of("") for issuer in trusted.issuers]
    if any(matches((pattern,), name) for name in trusted.static.names):
        return True
    return any(
        start.startswith(prefix) or (wildcard and prefix.startswith(start)) for prefix in prefixes
    )


def _unauthorized(headers: Mapping[str, str]) -> Problem:
    """The error for a request without a valid token. The message never quotes the token."""
    if "Authorization" not in headers:
        detail = "a token is needed: send it as `Authorization: Bearer TOKEN`, or set QUORATE_TOKEN"
        return Problem("unauthorized", detail, headers={"WWW-Authenticate": REALM})
    return invalid_token(
        "the token is not valid: it is mistyped, was revoked, or belongs to another cluster"
    )


def _read(path: Path) -> _Trusted:
    try:
        entries = tokens.read(text_of(path.read_bytes()), path.parent)
        if entries.issuers:
            check_installed()
        return _Trusted(KnownTokens(entries.tokens), entries.issuers)
    except OSError as error:
        raise ConfigurationError(
            f"{OPTION} {path} cannot be read: {describe_error(error)}"
        ) from None
    except UnicodeDecodeError:
        raise ConfigurationError(f"{OPTION} {path} is not UTF-8") from None
    except ConfigurationError as error:
        raise ConfigurationError(f"{OPTION} {path}: {error}") from None
