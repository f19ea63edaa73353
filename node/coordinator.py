"""Run a node (a replica with its HTTP gateway) or a gateway alone, from start to clean stop.

It makes no decisions about tasks.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import logging
import os
from collections.abc import AsyncIterator, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

import aiohttp

from quorate.base import compiled
from quorate.base.errors import (
    ClusterReplaced,
    ConfigurationError,
    NotCaughtUp,
    NotCommitted,
    QuorateError,
    StorageDamaged,
    StorageError,
    UnsupportedVersion,
)
from quorate.base.system.support import FOR_DEVELOPMENT, IS_POSIX
from quorate.client.client_socket import NOTICES_PARTS
from quorate.client.credentials import Credentials
from quorate.client.urls import without_password
from quorate.cluster.raft import identity
from quorate.cluster.replica import Replica
from quorate.cluster.settings import ReplicaSettings
from quorate.gateway.access.authenticator import Authenticator
from quorate.gateway.access.shared_settings import DEFAULT_SHARED, SharedSettings
from quorate.gateway.access.tls import ServerTls
from quorate.gateway.app import create_app, open_app
from quorate.gateway.proxy.proxy import create_proxy
from quorate.gateway.server.listener import serve
from quorate.gateway.server.submit_defaults import SubmitDefaults
from quorate.node import disk, memory, unit_status
from quorate.node.backups import BackupSettings, RegularBackups
from quorate.node.capacity import connection_limit
from quorate.node.config import Address
from quorate.node.reserve import Reserve
from quorate.runtime.child_process import announce
from quorate.runtime.event_loop import tidied, unless_set
from quorate.runtime.signals import stop_signal
from quorate.tracing.active import NODE
from quorate.tracing.active import start as start_tracing


class AddressUnavailable(QuorateError):
    """The process cannot listen on an address. The message names the option to change."""


@contextlib.contextmanager
def explained(address: str, option: str) -> Iterator[None]:
    """Convert an OSError from binding *address* to AddressUnavailable, which names *option*."""
    try:
        yield
    except OSError as error:
        reason = {
            errno.EADDRINUSE: "is in use by another program",
            errno.EADDRNOTAVAIL: "is not an address of this host",
            errno.EACCES: "needs permissions that this user does not have",
        }.get(error.errno or 0, f"cannot be used ({error.strerror})")
        message = f"{address} {reason}: choose another address with {option}"
        raise AddressUnavailable(message) from None


STOP_TIMEOUT_SECONDS = 10.0
CAUGHT_UP_SECONDS = 60.0
# The messages of these errors say what to do. Any other is a bug, and is logged with its traceback.
_EXPLAINED = (StorageError, UnsupportedVersion, ConfigurationError)

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeSettings:
    replica: ReplicaSettings
    http: Address
    defaults: SubmitDefaults
    disk_limit: disk.DiskLimit = disk.DEFAULT
    allowed_hosts: frozenset[str] = frozenset()
    reports: Path | None = None  # The directory with the fault-injection reports to list.
    backups: BackupSettings | None = None  # None: this node makes no regular backups.
    authenticator: Authenticator = field(default_factory=Authenticator)
    tls: ServerTls | None = None  # For HTTPS.
    shared: SharedSettings = DEFAULT_SHARED


async def run_node(settings: NodeSettings) -> int:
    """Run until SIGTERM or SIGINT (returns 0), or until the replica fails (returns 1).

    A node that is retired returns 2, because another start would not help.

    Raises:
        AddressUnavailable: the HTTP or the Raft address cannot be bound.
        StorageError: the data directory cannot be used.
        ConfigurationError: the settings contradict each other.
    """
    start_tracing(NODE, settings.replica.node_id)
    with tidied():
        return await _run(settings)


async def _run(settings: NodeSettings) -> int:
    asked_to_stop = stop_signal()
    data = settings.replica.data
    is_new = not await asyncio.to_thread(os.path.exists, data / identity.FILE)
    async with _node(settings) as replica:
        announce(listening=str(settings.http))
        if settings.replica.is_single:
            _log.info("serving HTTP at %s, as a single node", settings.http)
        else:
            raft = _raft_address(settings)
            _log.info("serving HTTP at %s and Raft at %s", settings.replica.http, raft)
        _log_data(settings.replica, is_new=is_new)
        _warn_of_settings(settings)
        _check_aiohttp()
        _log_build()
        comparing = asyncio.create_task(_compare_members(replica, settings.replica.members))
        try:
            failure = await unless_set(asked_to_stop, replica.wait_failed())
        finally:
            comparing.cancel()
            await asyncio.gather(comparing, return_exceptions=True)
        if failure is not None:
            bug = None if isinstance(failure, _EXPLAINED) else failure
            _log.error("stopping after a fatal error: %s", failure, exc_info=bug)
    if failure is None:
        _log.info("stopped")
        return 0
    return 2 if isinstance(failure, ClusterReplaced) else 1


def _log_data(settings: ReplicaSettings, *, is_new: bool) -> None:
    """Log where the data is. An empty directory is stressed if no other node can refill it."""
    data = settings.data
    if not is_new:
        _log.info("continuing with the data in %s", data)
    elif len(settings.members) == 1:
        _log.info("STARTING EMPTY: %s had no data. If it had tasks, its volume is missing", data)
    else:
        _log.info("starting with the empty data directory %s", data)


def _log_build() -> None:
    if not IS_POSIX:
        _log.warning("%s", FOR_DEVELOPMENT)
    elif advice := compiled.advice():
        _log.info("%s. To compile it, %s", compiled.NOTICE, advice)
    else:
        _log.debug("this node runs %s", "compiled" if compiled.is_compiled() else "interpreted")


def _warn_of_settings(settings: NodeSettings) -> None:
    """Warn about settings that leave the node unprotected or prevent a feature from working."""
    authenticator = settings.authenticator
    if authenticator.warning is not None:
        _log.warning("%s", authenticator.warning)
    has_peers = len(settings.replica.members) > 1
    if has_peers and not authenticator.is_open and not authenticator.peers.can_prove:
        _log.warning(
            "with tokens but without --secret-file, the nodes cannot prove to each other who"
            " they are, so no node can show the other nodes' views of the cluster"
        )


def _check_aiohttp() -> None:
    """Warn of an old aiohttp. The package allows it, because only servers need a new one."""
    if not NOTICES_PARTS:
        _log.warning(
            "with aiohttp %s, this server is slower, and drops a client whose message takes more"
            " than 30 s to arrive. For production, run: pip install 'aiohttp>=3.14'",
            aiohttp.__version__,
        )


async def _compare_members(replica: Replica, configured: Mapping[str, str]) -> None:
    """Once this node has caught up, log which nodes in `--cluster` are not members.

    `--cluster` defines the members only when a cluster is created. Later, the log defines them.
    """
    while True:
        try:
            index = await replica.committed_index(timeout_seconds=CAUGHT_UP_SECONDS)
            await replica.wait_applied(index, timeout_seconds=CAUGHT_UP_SECONDS)
            break
        except (NotCommitted, NotCaughtUp):
            await asyncio.sleep(1)
    members = {member.id for member in replica.status().members}
    for node_id, address in configured.items():
        if node_id not in members:
            _log.warning(
                "%s is in --cluster, but is not a member of this cluster: add it with"
                " `quorate cluster add %s %s`, or remove it from --cluster",
                node_id,
                node_id,
                address,
            )


@contextlib.asynccontextmanager
async def _node(settings: NodeSettings) -> AsyncIterator[Replica]:
    """Run the HTTP server and the replica. While the replica loads, only `/livez` is served."""
    app = create_app(
        defaults=settings.defaults,
        lease_seconds=settings.replica.lease_seconds,
        allowed_hosts=settings.allowed_hosts,
        reports=settings.reports,
        authenticator=settings.authenticator,
    )
    http = settings.http
    with explained(str(http), "--http"):
        runner = await serve(app, http.host, http.port, limit=connection_limit(), tls=settings.tls)
    try:
        replica = await _start(settings)
    except BaseException:
        await runner.cleanup()
        raise
    try:
        backups = RegularBackups(replica, settings.backups) if settings.backups else None
        service = open_app(app, replica, backups=backups, tls=settings.tls, shared=settings.shared)
        async with (
            Reserve(replica).kept(),
            unit_status.reported(service.readiness),
            backups.running() if backups else contextlib.nullcontext(),
        ):
            yield replica
    finally:
        try:
            await runner.cleanup()
        finally:
            with _log_timeout("stopping the replica"):
                async with asyncio.timeout(STOP_TIMEOUT_SECONDS):
                    await replica.stop()


async def _start(settings: NodeSettings) -> Replica:
    with explained(settings.replica.raft_bind or _raft_address(settings), "--raft-bind"):
        try:
            fitted = disk.with_quota(memory.with_buffers(settings.replica), settings.disk_limit)
            return await Replica.start(fitted)
        except StorageDamaged as error:
            announce(damaged=str(error))
            raise


@contextlib.contextmanager
def _log_timeout(what: str) -> Iterator[None]:
    try:
        yield
    except TimeoutError:
        _log.warning("%s timed out after %g s", what, STOP_TIMEOUT_SECONDS)


def _raft_address(settings: NodeSettings) -> str:
    return settings.replica.members[settings.replica.node_id]


async def run_gateway(
    urls: Mapping[str, str],
    http: Address,
    *,
    allowed_hosts: frozenset[str] = frozenset(),
    tls: ServerTls | None = None,
    trust: Credentials | None = None,
    needs_closed_nodes: bool = False,
) -> int:
    """Serve until SIGTERM or SIGINT, then finish the requests in progress.

    *trust* names the TLS files for connections to the nodes. `create_proxy` explains the rest.

    Raises:
        AddressUnavailable: the address cannot be bound.
        ConfigurationError: the gateway would expose a node that needs no token.
    """
    asked_to_stop = stop_signal()
    _check_aiohttp()
    with explained(str(http), "--http"):
        # Each client may need its own connection to a node.
        limit = connection_limit(files_per_client=2)
        proxy = create_proxy(
            urls, allowed_hosts=allowed_hosts, trust=trust, needs_closed_nodes=needs_closed_nodes
        )
        runner = await serve(proxy, http.host, http.port, limit=limit, tls=tls)
    try:
        listening = Address(*runner.addresses[0][:2])
        announce(listening=str(listening))
        _log.info(
            "serving HTTP at %s://%s for %s",
            "http" if tls is None else "https",
            listening,
            ", ".join(map(without_password, urls.values())),
        )
        await asked_to_stop.wait()
    finally:
        await runner.cleanup()
    _log.info("stopped")
    return 0
