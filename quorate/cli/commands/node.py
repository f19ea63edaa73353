"""`quorate node`: one node of a cluster."""

from __future__ import annotations

import gc
import os
from pathlib import Path
from typing import Any

import click

from quorate.base.crash_points import arm_from_environment
from quorate.base.errors import ConfigurationError
from quorate.base.system.allocator import share_one_heap
from quorate.base.system.volumes import transient_kind
from quorate.cli.commands.backup_options import backup_options
from quorate.cli.commands.disk_option import disk_option
from quorate.cli.commands.options import (
    BYTES_MAX,
    DIRECTORY,
    FILE,
    LEASE_SECONDS_MIN,
    SECONDS_MAX,
    Number,
    Size,
    allowed_hosts_option,
    http_tls_options,
    log_level_option,
    memory_option,
    open_port_option,
    option,
    protection_option,
)
from quorate.cli.commands.shared_options import shared_options
from quorate.cli.commands.variables import warn_of_misspelt
from quorate.cluster.replication.priorities import PRIORITY_MAX
from quorate.cluster.settings import (
    COMPARE_SECONDS,
    ELECTION_SECONDS,
    LOG_BYTES,
    SCRUB_SECONDS,
    ReplicaSettings,
)
from quorate.cluster.state_machine.idempotency.records import REMEMBERED_MS
from quorate.gateway.server.member_views import ANY_HOSTS
from quorate.gateway.server.submit_defaults import SubmitDefaults
from quorate.logs import configure_logging
from quorate.node.config import (
    Address,
    parse_address,
    parse_hosts,
    parse_members,
    parse_tls,
    read_second_secret,
    refuse_open_bind,
    secret_in,
)
from quorate.node.coordinator import NodeSettings, run_node
from quorate.node.disk import DiskLimit
from quorate.node.http_security import node_security
from quorate.node.memory import memory_bytes_default, nodes_on_host
from quorate.runtime.event_loop import run
from quorate.runtime.terminal import prepare_log_output

YEAR_SECONDS = 365 * 86_400
SINGLE_ID = "node1"
_SINGLE_RAFT = "127.0.0.1:0"  # Nobody connects to it, so any free port will do.


@click.command()
@protection_option(
    "--id",
    "node_id",
    variable="QUORATE_ID",
    help="Id of this node; it must be listed in --cluster. For a single node, leave out both.",
)
@protection_option(
    "--cluster",
    "members",
    variable="QUORATE_CLUSTER",
    help="Raft addresses of all nodes: node1=127.0.0.1:7600,node2=127.0.0.1:7601,…",
)
@option(
    "--http",
    variable="QUORATE_HTTP",
    default="127.0.0.1:5000",
    help="HTTP address for clients and workers. :5000 means all addresses of IPv4 and IPv6. Any "
    "address but loopback needs tokens or client certificates.",
)
@option(
    "--data",
    variable="QUORATE_DATA",
    required=True,
    type=DIRECTORY,
    help="Directory for this node's log and snapshots; created if missing.",
)
@option(
    "--ephemeral",
    "is_ephemeral",
    variable="QUORATE_EPHEMERAL",
    is_flag=True,
    help="Let a single node keep its data in memory, or in a container without a volume.",
)
@option(
    "--raft-bind",
    variable="QUORATE_RAFT_BIND",
    help="Raft address to listen on; by default this node's address in --cluster. In a container, "
    "the two may differ.",
)
@protection_option(
    "--secret-file",
    variable="QUORATE_SECRET_FILE",
    type=FILE,
    help="File with the secret that all nodes share, 16 bytes or more. The variable "
    "QUORATE_SECRET may have the secret itself instead.",
)
@option(
    "--second-secret-file",
    variable="QUORATE_SECOND_SECRET_FILE",
    type=FILE,
    help="File with a secret that is accepted too, while the secret is replaced; it may be absent.",
)
@protection_option(
    "--tls-cert",
    variable="QUORATE_TLS_CERT",
    help="Certificate for mutual TLS between nodes (PEM); it must name this node's id.",
)
@protection_option(
    "--tls-key", variable="QUORATE_TLS_KEY", help="Private key of the certificate (PEM)."
)
@protection_option(
    "--tls-ca",
    variable="QUORATE_TLS_CA",
    help="CA that signed the certificates of all nodes (PEM).",
)
@option(
    "--snapshot-bytes",
    variable="QUORATE_SNAPSHOT_BYTES",
    type=Size(1, BYTES_MAX),
    default=LOG_BYTES,
    help="Bytes of new log entries after which the node takes a snapshot and removes old "
    "entries. Under a small quota of disk or memory, it does so sooner.",
)
@option(
    "--scrub-seconds",
    variable="QUORATE_SCRUB_SECONDS",
    type=Number(1, SECONDS_MAX),
    default=SCRUB_SECONDS,
    help="How often the node reads all its files, and repairs those that are damaged.",
)
@option(
    "--compare-seconds",
    variable="QUORATE_COMPARE_SECONDS",
    type=Number(1, SECONDS_MAX),
    default=COMPARE_SECONDS,
    help="How often the nodes compare their whole states. Give all nodes the same value.",
)
@option(
    "--lease-seconds",
    variable="QUORATE_LEASE_SECONDS",
    type=Number(LEASE_SECONDS_MIN, SECONDS_MAX),
    default=15.0,
    help="Seconds without a heartbeat after which a worker loses its tasks.",
)
@option(
    "--idempotency-seconds",
    variable="QUORATE_IDEMPOTENCY_SECONDS",
    type=Number(1, YEAR_SECONDS),
    default=REMEMBERED_MS / 1000,
    help="Seconds for which an idempotency key is remembered.",
)
@option(
    "--election-seconds",
    variable="QUORATE_ELECTION_SECONDS",
    type=Number(0.05, SECONDS_MAX),
    default=ELECTION_SECONDS,
    help="Shortest election timeout in seconds; the longest is twice as long.",
)
@option(
    "--leader-priority",
    variable="QUORATE_LEADER_PRIORITY",
    type=click.IntRange(0, PRIORITY_MAX),
    default=0,
    help="The leadership passes to a healthy node with a higher priority.",
)
@option(
    "--reports",
    variable="QUORATE_REPORTS",
    type=DIRECTORY,
    help="Directory with reports from `quorate chaos` to show in the dashboard.",
)
@backup_options
@protection_option(
    "--tokens-file",
    variable="QUORATE_TOKENS_FILE",
    type=FILE,
    help="TOML file with the access tokens for the HTTP API; reloaded when it changes. The "
    "variable QUORATE_TOKENS may have the tokens themselves instead.",
)
@open_port_option
@shared_options
@http_tls_options
@memory_option
@disk_option("this node")
@allowed_hosts_option
@log_level_option
def node(
    *, node_id: str | None, members: str | None, log_level: str, is_ephemeral: bool, **options: Any
) -> int:
    """Run one node of a cluster, or a single node, until SIGTERM or Ctrl-C."""
    if (node_id is None) != (members is None):
        missing, given = ("--id", "--cluster") if node_id is None else ("--cluster", "--id")
        raise click.UsageError(f"Missing option '{missing}'. For a single node, omit {given} too.")
    node_id = node_id or SINGLE_ID
    share_one_heap()
    prepare_log_output()
    configure_logging(node_id, level=log_level)
    warn_of_misspelt()
    arm_from_environment(os.environ)
    settings = _settings(node_id, members=members, **options)
    if members is None and not is_ephemeral:
        _refuse_transient(settings.replica.data)
    status = run(run_node(settings))
    gc.freeze()  # Otherwise Python frees all objects one by one before it exits.
    return status


# The options that are passed on unchanged, as the fields of `ReplicaSettings` with the same names.
_REPLICA_OPTIONS = (
    "snapshot_bytes",
    "scrub_seconds",
    "compare_seconds",
    "lease_seconds",
    "idempotency_seconds",
    "election_seconds",
    "leader_priority",
)


def _settings(
    node_id: str,
    *,
    members: str | None,
    http: str,
    data: Path,
    raft_bind: str | None,
    tls_cert: str | None,
    tls_key: str | None,
    tls_ca: str | None,
    memory_bytes_max: int | None,
    disk_bytes_max: DiskLimit,
    allowed_hosts: str,
    **others: Any,
) -> NodeSettings:
    tuning = {name: others.pop(name) for name in _REPLICA_OPTIONS}
    unchanged = {name: others.pop(name) for name in ("reports", "backups", "shared")}
    raft_addresses = {node_id: _SINGLE_RAFT} if members is None else _raft_members(node_id, members)
    http_address = parse_address(http, may_be_any=True)
    secret = secret_in(os.environ, others.pop("secret_file"))
    second = read_second_secret(others.pop("second_secret_file"), secret)
    bind = parse_address(raft_bind or raft_addresses[node_id])
    tls = parse_tls(tls_cert, tls_key, tls_ca)
    authenticator, https = node_security(node_id, secret, http_address, second, **others)
    refuse_open_bind(bind, is_proved=bool(secret or tls))
    return NodeSettings(
        replica=ReplicaSettings(
            node_id=node_id,
            members=raft_addresses,
            data=data,
            http=_advertised_url(http_address, is_https=https is not None),
            is_single=members is None,
            raft_bind=raft_bind,
            secret=secret,
            second_secret=second,
            tls=tls,
            **tuning,
            memory_bytes_max=memory_bytes_max or memory_bytes_default(nodes=nodes_on_host()),
            is_memory_measured=memory_bytes_max is None,
        ),
        http=http_address,
        defaults=SubmitDefaults.from_environment(os.environ),
        allowed_hosts=parse_hosts(allowed_hosts),
        disk_limit=disk_bytes_max,
        authenticator=authenticator,
        tls=https,
        **unchanged,
    )


def _advertised_url(http: Address, *, is_https: bool) -> str:
    return f"{'https' if is_https else 'http'}://{http._replace(host=http.host or ANY_HOSTS[0])}"


def _refuse_transient(data: Path) -> None:
    """Refuse a single node's directory if it vanishes. No other node could fill it again."""
    if kind := transient_kind(data):
        raise ConfigurationError(
            f"--data {data} is on a file system of the type {kind}, so all tasks would be lost when"
            " its container is replaced or its host restarts: mount a volume there or, for a"
            " trial, give --ephemeral"
        )


def _raft_members(node_id: str, members: str) -> dict[str, str]:
    """Parse the Raft addresses in *members*, and check that *node_id* is listed."""
    raft_addresses = parse_members(members)
    if node_id not in raft_addresses:
        raise ConfigurationError(
            f"--id {node_id} is not in --cluster, which names {', '.join(raft_addresses)}"
        )
    return raft_addresses
