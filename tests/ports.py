"""Ports for tests that must know a port before they listen on it.

Do not bind port 0 and close the socket for this: the kernel may give the port to another socket.
The ports of this module are below the range that the kernel assigns. Tests run in up to four
processes at once (see the Makefile), and each process has its own range.
"""

from __future__ import annotations

import itertools
import os
from collections.abc import Iterator

from quorate.node.config import is_free

HOST = "127.0.0.1"
_PROCESS = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw")) % 4


def _cycle(first: int, count: int, step: int) -> Iterator[int]:
    """Cycle through this process's ports. Two test runs rarely start at the same port."""
    ports = range(first + _PROCESS * count, first + (_PROCESS + 1) * count, step)
    return itertools.islice(itertools.cycle(ports), os.getpid() * 37 % len(ports), None)


_ports = _cycle(12_000, 2_000, 1)
_bases = _cycle(20_000, 3_000, 10)


def next_port() -> int:
    """Return a port that is free now."""
    return next(port for port in _ports if is_free(HOST, port))


def next_base() -> int:
    """Return the first of ten consecutive ports that are free now."""
    return next(base for base in _bases if all(is_free(HOST, base + n) for n in range(10)))
