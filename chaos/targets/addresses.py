"""Addresses for a compose project's Raft network: a free subnet, and free addresses in it."""

from __future__ import annotations

import ipaddress
import random
from collections.abc import Iterable

_POOL = ipaddress.IPv4Network("10.222.0.0/16")


def free_subnet(taken: Iterable[str]) -> str:
    """Return a random /24 subnet outside *taken*, so that parallel runs rarely collide."""
    networks = [ipaddress.ip_network(subnet) for subnet in taken]
    used = [network for network in networks if isinstance(network, ipaddress.IPv4Network)]
    free = [
        subnet
        for subnet in _POOL.subnets(new_prefix=24)
        if not any(subnet.overlaps(network) for network in used)
    ]
    return str(random.choice(free))


def free_address(subnet: str, taken: set[str]) -> str:
    """Return the highest free address, because Docker itself assigns the lowest ones."""
    hosts = [str(address) for address in ipaddress.ip_network(subnet).hosts()]
    return next(address for address in reversed(hosts) if address not in taken)
