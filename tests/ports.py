"""Ports for tests that must know a port before they listen on it.

Do not bind port 0 and close the socket for this: the kernel may give the port to another socket.
The ports of this module are below the range that the kernel assigns. Each process that imports
it claims a range of its own, so several test runs can go on at the same time.
"""

from __future__ import annotations

import itertools
import os
import socket
from collections.abc import Iterator
from contextlib import suppress

from quorate.node.config import is_free

HOST = "127.0.0.1"
RANGES = 10


def claim_range(first_lock: int) -> int:
    """Return the number of a range, which is shared only if all are taken.

    The lock of a range is a UDP port, which stays bound until this process ends.
    """
    for number in range(RANGES):
        with socket.socket(type=socket.SOCK_DGRAM) as lock, suppress(OSError):
            lock.bind((HOST, first_lock + number))
            lock.detach()
            return number
    return os.getpid() % RANGES


def _cycle(first: int, count: int, step: int) -> Iterator[int]:
    """Cycle through this process's ports. Two processes rarely start at the same port."""
    ports = range(first + _RANGE * count, first + (_RANGE + 1) * count, step)
    return itertools.islice(itertools.cycle(ports), os.getpid() * 37 % len(ports), None)


_RANGE = claim_range(11_990)
_ports = _cycle(12_000, 800, 1)
_bases = _cycle(22_000, 1_000, 10)  # Fixtures and a benchmark have fixed ports below these.


def next_port() -> int:
    """Return a port that is free now."""
    return next(port for port in _ports if is_free(HOST, port))


def next_base() -> int:
    """Return the first of ten consecutive ports that are free now."""
    return next(base for base in _bases if all(is_free(HOST, base + n) for n in range(10)))
