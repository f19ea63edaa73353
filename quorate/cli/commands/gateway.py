"""`quorate gateway`: a gateway process without a replica."""

from __future__ import annotations

from pathlib import Path

import click

from quorate.cli.commands.options import (
    allowed_hosts_option,
    http_tls_options,
    log_level_option,
    open_port_option,
    option,
)
from quorate.cli.commands.variables import warn_of_misspelt
from quorate.logs import configure_logging
from quorate.node.config import parse_address, parse_hosts, parse_nodes
from quorate.node.coordinator import run_gateway
from quorate.node.http_security import is_exposed, server_tls, server_tls_credentials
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
@open_port_option
@http_tls_options
@allowed_hosts_option
@log_level_option
def gateway(
    *,
    nodes: str,
    http: str,
    allows_open_port: bool,
    allowed_hosts: str,
    log_level: str,
    **http_tls: Path | None,
) -> int:
    """Run a gateway: a proxy that forwards every request to a healthy node.

    A gateway stores no data and has no vote in the cluster, so you can run any number. It also
    forwards event streams and WebSockets. It skips a node that refuses connections, responds with
    503, or has not answered /livez for about four seconds.

    The nodes check the tokens. So if other hosts can reach the gateway without a client
    certificate, it serves no node that needs no token.

    If a node dies during an idempotent request, the gateway sends the request to another node. Any
    other request gets 504 outcome_unknown. The gateway answers /livez itself, and forwards /readyz.
    """
    configure_logging("gateway", level=log_level)
    warn_of_misspelt()
    urls = parse_nodes(nodes)
    address = parse_address(http)
    return run(
        run_gateway(
            urls,
            address,
            allowed_hosts=parse_hosts(allowed_hosts),
            tls=server_tls(**http_tls),
            trust=server_tls_credentials(**http_tls),
            needs_closed_nodes=is_exposed(address, http_tls) and not allows_open_port,
        )
    )
