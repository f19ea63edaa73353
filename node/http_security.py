"""The tokens and TLS settings of the HTTP port, from the options of nodes and gateways."""

from __future__ import annotations

import logging
import os
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from quorate.base.errors import ConfigurationError
from quorate.client.credentials import Credentials
from quorate.gateway.access import tokens
from quorate.gateway.access.authenticator import Authenticator
from quorate.gateway.access.peers import Peers
from quorate.gateway.access.tls import ServerTls, TlsFiles
from quorate.node.config import Address

_log = logging.getLogger(__name__)


def server_tls(
    *, http_tls_cert: Path | None, http_tls_key: Path | None, http_tls_client_ca: Path | None
) -> ServerTls | None:
    """The TLS settings of the HTTP port; None for plain HTTP.

    Raises:
        ConfigurationError: an option is missing, or its file cannot be used.
    """
    if http_tls_cert is not None and http_tls_key is not None:
        return ServerTls(TlsFiles(http_tls_cert, http_tls_key, http_tls_client_ca))
    if (http_tls_cert, http_tls_key, http_tls_client_ca) == (None, None, None):
        return None
    missing = "--http-tls-cert" if http_tls_cert is None else "--http-tls-key"
    raise ConfigurationError(f"{missing} is missing: HTTPS needs a certificate and its key")


def server_tls_credentials(
    *, http_tls_cert: Path | None, http_tls_key: Path | None, http_tls_client_ca: Path | None
) -> Credentials:
    """The credentials for this process's requests to nodes: TLS files, but no access token.

    If client certificates are required and none is configured, this process uses its own HTTPS
    certificate as its client certificate.
    """
    credentials = replace(Credentials.given(), token=None, token_file=None)
    if http_tls_client_ca is None or credentials.client_cert is not None:
        return credentials
    return replace(credentials, client_cert=str(http_tls_cert), client_key=str(http_tls_key))


def is_exposed(http: Address, tls_files: Mapping[str, Path | None]) -> bool:
    """Whether other hosts can reach the HTTP port without a client certificate."""
    return not http.is_loopback and tls_files["http_tls_client_ca"] is None


def node_security(
    node_id: str,
    secret: bytes | None,
    http: Address,
    second_secret: bytes | None = None,
    *,
    tokens_file: Path | None,
    allows_open_port: bool,
    **http_tls: Path | None,
) -> tuple[Authenticator, ServerTls | None]:
    """The tokens and TLS settings of a node's HTTP port.

    Raises:
        ConfigurationError: a file cannot be used, or the port would be open to other hosts.
    """
    tls = server_tls(**http_tls)
    peers = Peers(node_id, secret, server_tls_credentials(**http_tls), second_secret=second_secret)
    text = os.environ.get(tokens.VARIABLE)
    if text is not None and tokens_file is not None:
        _log.warning("%s is ignored, because there is a --tokens-file", tokens.VARIABLE)
    fixed = () if text is None or tokens_file is not None else tokens.read_variable(text)
    exposed = is_exposed(http, http_tls)
    authenticator = Authenticator(tokens_file, peers, is_exposed=exposed, fixed=fixed)
    if exposed and authenticator.is_open and not allows_open_port:
        raise ConfigurationError(
            f"--http {http} can be reached from other hosts, so it needs tokens. {tokens.REMEDY}"
        )
    return authenticator, tls
