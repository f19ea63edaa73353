"""How a client proves who it is, and which certificates it trusts.

A program can pass these values to its client. Values that it does not pass are read from
environment variables, so that tokens need not be in code or on command lines.
"""

from __future__ import annotations

import functools
import logging
import os
import ssl
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal, Self
from urllib.parse import urlsplit

from quorate.base.errors import ConfigurationError
from quorate.conversion.encryption.keys import secrets_of_keys
from quorate.conversion.scrubbing import OWN
from quorate.protocol.wire.headers import TOKEN_BYTES_MAX
from quorate.runtime.paths import user_path

TOKEN = "QUORATE_TOKEN"  # noqa: S105 - The name of a variable.
TOKEN_FILE = "QUORATE_TOKEN_FILE"  # noqa: S105 - The name of a variable.
CA_FILE = "QUORATE_CA_FILE"
CLIENT_CERT = "QUORATE_CLIENT_CERT"
CLIENT_KEY = "QUORATE_CLIENT_KEY"

_CONTEXTS_MAX = 16

_last_contexts: dict[tuple[str | None, ...], ssl.SSLContext] = {}  # By the paths of their files.
_last_tokens: dict[str, str] = {}  # The last usable token of each file.
_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Credentials:
    """A token or its file, and files for TLS (PEM)."""

    token: str | None = field(default=None, repr=False)
    ca_file: str | None = None  # The CA certificates to trust instead of the system's.
    client_cert: str | None = None
    client_key: str | None = None  # None: the key is in the certificate's file.
    token_file: str | None = None  # It is read for each use, because its token may be renewed.

    @classmethod
    def given(
        cls,
        token: str | None = None,
        ca_file: str | Path | None = None,
        client_cert: str | Path | None = None,
        client_key: str | Path | None = None,
        token_file: str | Path | None = None,
    ) -> Self:
        """Create credentials from the arguments. Omitted ones are read from the environment.

        Raises:
            ConfigurationError: the token has invalid characters, or a file is unusable.
        """
        if not token and token_file is None:
            token, token_file = os.environ.get(TOKEN, "").strip(), _path(None, TOKEN_FILE)
        if token and token_file is not None:
            raise ConfigurationError(
                f"token (or {TOKEN}) cannot be combined with token_file (or {TOKEN_FILE})"
            )
        if token and not _is_token(token):
            raise ConfigurationError(
                f"the token (or {TOKEN}) has an invalid character: it must be printable ASCII"
                " without spaces, and without the word Bearer"
            )
        if token and len(token) > TOKEN_BYTES_MAX:
            raise ConfigurationError(
                f"the token (or {TOKEN}) has {len(token):,} bytes; the limit is {TOKEN_BYTES_MAX:,}"
            )
        credentials = cls(
            token or None,
            _path(ca_file, CA_FILE),
            _path(client_cert, CLIENT_CERT),
            _path(client_key, CLIENT_KEY),
            None if token_file is None else str(Path(user_path(str(token_file))).absolute()),
        )
        _ = credentials.tls, credentials.current_token()  # Raises now if a file is unusable.
        return credentials

    def headers(self, url: str) -> dict[str, str]:
        """Return the header that sends the token to *url*.

        If the URL contains a user name or password, those are used instead, and no token is sent.
        """
        token = self.current_token()
        if token is None or "@" in urlsplit(url).netloc:
            return {}
        return {"Authorization": f"Bearer {token}"}

    def current_token(self) -> str | None:
        """The token. While its file is unusable, as during a renewal, the last one that it had.

        Raises:
            ConfigurationError: the file has never been usable.
        """
        path = self.token_file
        if path is None:
            return self.token
        try:
            if (token := _token_in(path)) != _last_tokens.get(path):
                OWN.renew(_last_tokens.get(path), token)
                _last_tokens[path] = token
        except ConfigurationError as error:
            if path not in _last_tokens:
                raise
            _log.warning("%s; going on with its earlier token", error)
        return _last_tokens[path]

    def mask_as_own(self) -> None:
        """In a worker: keep its token and its encryption keys out of all that it stores or logs."""
        OWN.keep(self.current_token(), os.environ.get(TOKEN, "").strip(), *secrets_of_keys())

    @property
    def tls(self) -> ssl.SSLContext | Literal[True]:
        """The TLS settings for aiohttp; True means that the system's CA certificates are used.

        Files that have changed are read again. If they cannot be used, as between the renewal of a
        certificate and that of its key, their earlier contents stay in use.

        Raises:
            ConfigurationError: a file has never been usable.
        """
        return self.tls_context if self.ca_file or self.client_cert or self.client_key else True

    @property
    def tls_context(self) -> ssl.SSLContext:
        """Like `tls`, but always a context."""
        files = (self.ca_file, self.client_cert, self.client_key)
        try:
            changed = tuple(_changed_at(path) for path in files if path is not None)
            _last_contexts[files] = _context(*files, changed)
        except ConfigurationError as error:
            if files not in _last_contexts:
                raise
            _log.warning("%s; going on with the files as they were before", error)
        return _last_contexts[files]


def _is_token(text: str) -> bool:
    return text.isascii() and text.isprintable() and " " not in text


def _token_in(path: str) -> str:
    try:
        with Path(path).open("rb") as file:
            content = file.read(2 * TOKEN_BYTES_MAX)
    except OSError as error:
        raise _unusable(TOKEN_FILE, path, error) from None
    token = content.decode("utf-8-sig", "replace").strip()
    if not token or not _is_token(token) or len(token) > TOKEN_BYTES_MAX:
        raise ConfigurationError(
            f"the file {path} (of {TOKEN_FILE}) must contain one token and nothing else, in at most"
            f" {TOKEN_BYTES_MAX:,} bytes"
        )
    return token


def _path(argument: str | Path | None, variable: str) -> str | None:
    text = str(argument) if argument is not None else (os.environ.get(variable) or None)
    return text and user_path(text)


def _changed_at(path: str) -> int:
    try:
        return Path(path).stat().st_mtime_ns
    except OSError:
        return 0


@functools.lru_cache(maxsize=_CONTEXTS_MAX)
def _context(
    ca_file: str | None, client_cert: str | None, client_key: str | None, _changed: tuple[int, ...]
) -> ssl.SSLContext:
    """Load the files. Their modification times, *_changed*, only serve as a key of the cache."""
    try:
        context = ssl.create_default_context(cafile=ca_file)
    except OSError as error:
        raise _unusable(CA_FILE, ca_file, error) from None
    if client_cert is not None:
        try:
            context.load_cert_chain(client_cert, client_key)
        except OSError as error:
            raise _unusable(CLIENT_CERT, client_cert, error) from None
    return context


def _unusable(variable: str, path: str | None, error: OSError) -> ConfigurationError:
    reason = error.strerror or str(error)
    if isinstance(error, ssl.SSLError):
        reason += "; it must be a PEM file in UTF-8"
    return ConfigurationError(f"the file {path} (of {variable}) cannot be used: {reason}")
