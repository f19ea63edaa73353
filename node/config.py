"""Configuration values: addresses, members, secrets, TLS files and free ports.

This module only parses and validates values. It finds free ports, but does not reserve them.
"""

from __future__ import annotations

import errno
import ipaddress
import logging
import os
import socket
from codecs import BOM_UTF8, BOM_UTF16_BE, BOM_UTF16_LE
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from quorate.base.errors import ConfigurationError
from quorate.base.system.sockets import ignore_closed_connections
from quorate.base.system.volumes import describe_error
from quorate.client.urls import is_host, is_url
from quorate.cluster.transport.auth import Security, TlsFiles
from quorate.runtime.paths import user_path

PORT_MAX = 65_535
_PORT_DIGITS_MAX = 5
SECRET_BYTES_MIN = 16
SECRET_VARIABLE = "QUORATE_SECRET"  # noqa: S105 - It is only the variable's name.
# Byte-order marks, which Windows editors and PowerShell write at the start of a file.
_MARKS = (BOM_UTF8, BOM_UTF16_BE, BOM_UTF16_LE)

_log = logging.getLogger(__name__)


class Address(NamedTuple):
    """A host and a port, written `host:port`, or `[host]:port` for IPv6.

    An empty host means all addresses, of both IPv4 and IPv6.
    """

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @property
    def is_loopback(self) -> bool:
        """Whether only this host can reach the address. Of host names, only `localhost` counts."""
        if self.host == "localhost":
            return True
        try:
            return ipaddress.ip_address(self.host).is_loopback
        except ValueError:
            return False


def parse_address(text: str, *, may_be_any: bool = False) -> Address:
    """Read `host:port`, or also `:port` if it *may_be_any* host.

    Raises:
        ConfigurationError: *text* is not an address; the message shows an example.
    """
    host, colon, port = text.strip().rpartition(":")
    is_any = may_be_any and not host
    host = host.removeprefix("[").removesuffix("]")
    if not colon or not (is_any or is_host(host)) or not _is_port(port):
        raise ConfigurationError(f"{text!r} is not an address: write it as 127.0.0.1:5000")
    return Address(host, int(port))


def _is_port(text: str) -> bool:
    is_number = text.isascii() and text.isdigit() and len(text) <= _PORT_DIGITS_MAX
    return is_number and int(text) <= PORT_MAX


def parse_members(text: str) -> dict[str, str]:
    """Parse `node1=127.0.0.1:7600,node2=…` into node id -> Raft address, in the given order.

    Raises:
        ConfigurationError: an entry is not `id=host:port`, or an id or an address is repeated.
    """
    members: dict[str, str] = {}
    for entry in filter(None, (part.strip() for part in text.split(","))):
        node_id, equals, address = entry.partition("=")
        if not equals or not node_id.strip():
            raise ConfigurationError(
                f"{entry!r} in --cluster is not a member: write it as node1=127.0.0.1:7600"
            )
        if node_id in members:
            raise ConfigurationError(f"--cluster names {node_id} twice")
        raft = str(parse_address(address))
        if raft in members.values():
            raise ConfigurationError(f"--cluster gives the address {raft} to two nodes")
        members[node_id] = raft
    if not members:
        raise ConfigurationError("--cluster names no member: write node1=127.0.0.1:7600,…")
    return members


def parse_nodes(text: str) -> dict[str, str]:
    """Parse `node1=http://127.0.0.1:5000,node2=…` into node id -> URL, in the given order.

    Raises:
        ConfigurationError: an entry is not `id=http://host:port`, or an id is repeated.
    """
    nodes: dict[str, str] = {}
    for entry in filter(None, (part.strip() for part in text.split(","))):
        node_id, equals, url = entry.partition("=")
        if not equals or not node_id or not is_url(url):
            raise ConfigurationError(
                f"{entry!r} in --cluster is not a node: write it as node1=http://127.0.0.1:5000"
            )
        if node_id in nodes:
            raise ConfigurationError(f"--cluster names {node_id} twice")
        nodes[node_id] = url.rstrip("/")
    if not nodes:
        raise ConfigurationError("--cluster names no node: write node1=http://127.0.0.1:5000,…")
    return nodes


def parse_hosts(text: str) -> frozenset[str]:
    """Parse `tasks.example.com,…` into names in lower case.

    Raises:
        ConfigurationError: an entry is not a plain host name (for example, it is a URL).
    """
    hosts = [host.lower().rstrip(".") for host in map(str.strip, text.split(",")) if host]
    for host in hosts:
        if not is_host(host) or any(sign in host for sign in "/:*@"):
            raise ConfigurationError(
                f"{host!r} in --allowed-hosts is not a host name: write it as tasks.example.com,"
                " without a port"
            )
    return frozenset(hosts)


def read_secret(path: Path | None, option: str = "--secret-file") -> bytes | None:
    """Read the cluster's shared secret without surrounding white space.

    Raises:
        ConfigurationError: the file cannot be read, or the secret is too short.
    """
    if path is None:
        return None
    try:
        secret = path.read_bytes().strip()
    except OSError as error:
        reason = describe_error(error)
        raise ConfigurationError(f"{option} {path} cannot be read: {reason}") from None
    if len(secret) < SECRET_BYTES_MIN:
        raise ConfigurationError(
            f"{option} {path} holds {len(secret)} bytes, but a secret needs at least"
            f" {SECRET_BYTES_MIN}: create one with `openssl rand -hex 32 > {path}`"
        )
    if secret.startswith(_MARKS):
        # Do not strip the byte-order mark, because nodes that are already running treat it as part
        # of the secret.
        _log.warning(
            "%s %s begins with a byte-order mark, which is a part of the secret:"
            " copy the file to the other nodes as it is",
            option,
            path,
        )
    return secret


def secret_in(environment: Mapping[str, str], path: Path | None) -> bytes | None:
    """The cluster's secret, from the file *path*, or else from its variable.

    The file comes first, because a start script may have made it from a variable of that name.

    Raises:
        ConfigurationError: the secret cannot be used.
    """
    if path is not None or SECRET_VARIABLE not in environment:
        return read_secret(path)
    secret = os.fsencode(environment[SECRET_VARIABLE]).strip()
    if len(secret) < SECRET_BYTES_MIN:
        raise ConfigurationError(
            f"{SECRET_VARIABLE} holds {len(secret)} bytes, but a secret needs at least"
            f" {SECRET_BYTES_MIN}: create one with `openssl rand -hex 32`"
        )
    return secret


def read_second_secret(path: Path | None, first: bytes | None) -> bytes | None:
    """Read the secret that is accepted besides *first*. It exists only during a replacement.

    Raises:
        ConfigurationError: the file cannot be used, or there is no *first*.
    """
    if path is None or not os.path.lexists(path):
        return None
    if first is None:
        raise ConfigurationError("--second-secret-file needs --secret-file")
    return read_secret(path, "--second-secret-file")


def parse_tls(certificate: str | None, key: str | None, authority: str | None) -> TlsFiles | None:
    """Return the files for mutual TLS between nodes, or None if none of them is given.

    Raises:
        ConfigurationError: an option is missing, or its file cannot be used.
    """
    certificate, key, authority = (p and user_path(p) for p in (certificate, key, authority))
    paths = {"--tls-cert": certificate, "--tls-key": key, "--tls-ca": authority}
    if not any(paths.values()):
        return None
    for option, path in paths.items():
        if not path:
            raise ConfigurationError(f"{option} is missing: TLS needs all of {', '.join(paths)}")
        if not Path(path).is_file():
            raise ConfigurationError(f"{option} {path} is not a file")
    files = TlsFiles(str(certificate), str(key), str(authority))
    try:
        Security.of(secret=None, tls=files)
    except OSError as error:  # OpenSSL's errors are OSErrors too.
        raise ConfigurationError(
            f"the files of {', '.join(paths)} cannot be used ({error.strerror}): they must be PEM"
            f" files in UTF-8, with the key that belongs to {certificate}"
        ) from None
    return files


def refuse_open_bind(raft: Address, *, is_proved: bool) -> None:
    """Refuse a Raft address that other hosts can reach, unless the nodes authenticate each other.

    Raises:
        ConfigurationError: such an address is used without a secret and without TLS.
    """
    if not (is_proved or raft.is_loopback):
        raise ConfigurationError(
            f"--raft-bind {raft} can be reached from other hosts, but the cluster has no secret:"
            " create one with `openssl rand -hex 32 > quorate.secret` and give every node"
            " --secret-file quorate.secret, or bind to 127.0.0.1"
        )


def is_free(host: str, port: int) -> bool:
    """Whether a server can listen on this port now. Another program may take it afterwards."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with socket.socket(family, socket.SOCK_STREAM) as probe:
        ignore_closed_connections(probe)
        try:
            probe.bind((host, port))
        except OSError as error:
            if error.errno in {errno.EADDRINUSE, errno.EACCES}:
                return False
            raise
    return True


def free_ports(host: str, first: int) -> Iterator[int]:
    """Yield the free ports from *first* up, in order."""
    return (port for port in range(first, PORT_MAX + 1) if is_free(host, port))
