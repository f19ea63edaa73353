"""TLS for the HTTP port. New connections use the newest certificate in the files."""

from __future__ import annotations

import ssl
from pathlib import Path
from typing import NamedTuple

from quorate.base.errors import ConfigurationError
from quorate.gateway.access.certificates import authority_expiry_ms, chain_expiry_ms
from quorate.gateway.access.watched_files import WatchedFiles


class TlsFiles(NamedTuple):
    """Paths of the PEM files for HTTPS."""

    certificate: Path  # The file also contains any intermediate certificates.
    key: Path
    # If given, clients must present a certificate issued by this certificate authority.
    client_authority: Path | None = None


class LoadedTls(NamedTuple):
    """The content of the files when they were last read."""

    context: ssl.SSLContext
    expiries_ms: dict[str, int | None]  # In Unix time, by the option that names the file.


class ServerTls(ssl.SSLContext):
    """A TLS context for servers. Each new connection uses the current content of the files."""

    files: WatchedFiles[LoadedTls]
    verifies_clients: bool

    def __new__(cls, files: TlsFiles) -> ServerTls:
        """Read the files.

        Raises:
            ConfigurationError: a file cannot be used. The message names the file's command-line
                option.
        """
        self = super().__new__(cls, ssl.PROTOCOL_TLS_SERVER)
        paths = tuple(path for path in files if path is not None)
        self.files = WatchedFiles("--http-tls-cert", paths, lambda: _load(files))
        self.verifies_clients = files.client_authority is not None
        return self

    def __init__(self, _files: TlsFiles) -> None:
        """Do nothing: `__new__` has read the files."""

    def wrap_bio(
        self,
        incoming: ssl.MemoryBIO,
        outgoing: ssl.MemoryBIO,
        server_side: bool = False,
        server_hostname: str | bytes | None = None,
        session: ssl.SSLSession | None = None,
    ) -> ssl.SSLObject:
        """Start a connection. asyncio calls this method for each one."""
        current = self.files.value.context
        return current.wrap_bio(incoming, outgoing, server_side, server_hostname, session)


def _load(files: TlsFiles) -> LoadedTls:
    context = _context(files)
    expiries_ms = {"http-tls-cert": chain_expiry_ms(files.certificate)}
    if files.client_authority is not None:
        expiries_ms["http-tls-client-ca"] = authority_expiry_ms(files.client_authority)
    return LoadedTls(context, expiries_ms)


def _context(files: TlsFiles) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    try:
        # If the key is encrypted, an empty password makes OpenSSL fail instead of asking for one.
        context.load_cert_chain(files.certificate, files.key, password="")
    except OSError as error:  # OpenSSL's errors are OSErrors too.
        raise ConfigurationError(
            f"--http-tls-cert {files.certificate} and --http-tls-key {files.key} cannot be used"
            f" ({error.strerror}): they must be PEM files in UTF-8, with the unencrypted key that"
            " belongs to the certificate"
        ) from None
    if files.client_authority is not None:
        context.verify_mode = ssl.CERT_REQUIRED
        try:
            context.load_verify_locations(files.client_authority)
        except OSError as error:
            raise ConfigurationError(
                f"--http-tls-client-ca {files.client_authority} cannot be used ({error.strerror}):"
                " it must be a PEM file in UTF-8"
            ) from None
    return context
