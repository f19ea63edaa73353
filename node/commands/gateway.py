"""`quorate gateway`: a gateway process without a replica."""

from __future__ import annotations

from pathlib import Path

import click

from quorate.logs import configure_logging
from quorate.node.commands.options import (
    FILE,
    allowed_hosts_option,
    http_tls_options,
    log_level_option,
    option,
    protection_option,
)
from quorate.node.config import (
    parse_address,
    parse_hosts,
    parse_nodes,
    read_secret,
    refuse_open_bind,
)
from quorate.node.coordinator import run_gateway
from quorate.node.http_security import server_tls, server_tls_credentials
from quorate.runtime.event_loop import run


@click.command()
@option(
    "--cluster",
    "nodes",
    variable="QUORATE_CLUSTER",
    required=True,
    help="HTTP addresses of all nodes: node1=http://127.0.0.1:5000,node2=http://…",
)
@option("--http", variable="QUORATE_HTTP", default="127.0.0.1:5000", help="Address to listen on.")
@protection_option(
    "--secret-file",
    variable="QUORATE_SECRET_FILE",
    type=FILE,
    help="File with the cluster's secret; required if --http can be reached from other hosts.",
)
@http_tls_options
@allowed_hosts_option
@log_level_option
def gateway(
    *,
    nodes: str,
    http: str,
    secret_file: Path | None,
    allowed_hosts: str,
    log_level: str,
    **http_tls: Path | None,
) -> int:
    """Run a gateway: a proxy that forwards every request to a healthy node.

    A gateway stores no data and has no vote in the cluster, so you can run any number. It also
    forwards event streams and WebSockets. It skips a node that refuses connections, responds with
    503, or has not answered /livez for about four seconds.

    If a node dies during an idempotent request, the gateway sends the request to another node. Any
    other request gets 504 outcome_unknown. The gateway answers /livez itself, and forwards /readyz.
    """
    configure_logging("gateway", level=log_level)
    urls = parse_nodes(nodes)
    address = parse_address(http)
    refuse_open_bind({"--http": address}, is_proved=read_secret(secret_file) is not None)
    return run(
        run_gateway(
            urls,
            address,
            allowed_hosts=parse_hosts(allowed_hosts),
            tls=server_tls(**http_tls),
            trust=server_tls_credentials(**http_tls),
        )
    )
