"""Find free ports for a local cluster, and reserve them while the cluster exists.

A node that was killed does not listen, but its ports must stay free until it is restarted. So a
cluster reserves a TCP port by binding the UDP port of the same number, which Quorate does not use.
When the program exits, the kernel closes the UDP socket, which releases the reservation.
"""

from __future__ import annotations

import itertools
import socket
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from typing import NamedTuple

from quorate.base.errors import ConfigurationError
from quorate.node.config import free_ports

HOST = "127.0.0.1"
# The kernel accepts a connection at once, but Windows is slow to refuse one.
_CONNECT_SECONDS = 0.1


class NodePorts(NamedTuple):
    """The ports of one node. They stay the same while the cluster exists."""

    http_port: int
    raft_port: int

    @property
    def url(self) -> str:
        return f"http://{HOST}:{self.http_port}"

    @property
    def raft(self) -> str:
        return f"{HOST}:{self.raft_port}"


class PassedOver(NamedTuple):
    """Ports that a node could not get because other programs use them."""

    kind: str  # HTTP or Raft.
    ports: tuple[int, ...]
    node: str
    instead: int  # The port that the node got.


def reserve_places(
    nodes: int, *, http_port: int, raft_port: int, until: ExitStack
) -> dict[str, NodePorts]:
    """Reserve ports for *nodes* nodes, searching upwards from *http_port* and *raft_port*.

    Other local clusters skip these ports until *until* is closed.

    Raises:
        ConfigurationError: there are too few free ports.
    """
    http_ports = list(itertools.islice(reserved_ports(http_port, until), nodes))
    raft_ports = list(itertools.islice(reserved_ports(raft_port, until), nodes))
    if len(http_ports) < nodes or len(raft_ports) < nodes:
        raise ConfigurationError(f"too few free ports for {nodes} nodes: choose a lower first port")
    return {
        f"node{number}": NodePorts(http, raft)
        for number, (http, raft) in enumerate(zip(http_ports, raft_ports, strict=True), start=1)
    }


def reserved_ports(first: int, until: ExitStack) -> Iterator[int]:
    """Yield the free ports from *first* up, and reserve each until *until* is closed."""
    for port in free_ports(HOST, first):
        reservation = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        try:
            reservation.bind((HOST, port))
        except OSError:
            reservation.close()
            continue
        until.enter_context(reservation)
        if not _is_served(port):
            yield port


def _is_served(port: int) -> bool:
    """Whether a program listens here. On macOS, binding succeeds if it serves all addresses."""
    with socket.socket() as probe:
        probe.settimeout(_CONNECT_SECONDS)
        return probe.connect_ex((HOST, port)) == 0


def passed_over(
    places: Mapping[str, NodePorts], *, http_port: int, raft_port: int
) -> Iterator[PassedOver]:
    """Yield the ports that `reserve_places` skipped for each node because they were in use."""
    ours = {port for place in places.values() for port in place}
    for kind, first, ports in (
        ("HTTP", http_port, [place.http_port for place in places.values()]),
        ("Raft", raft_port, [place.raft_port for place in places.values()]),
    ):
        starts = [first, *(port + 1 for port in ports)]
        for node, port, begin in zip(places, ports, starts, strict=False):
            taken = tuple(other for other in range(begin, port) if other not in ours)
            if taken:
                yield PassedOver(kind, taken, node, port)
