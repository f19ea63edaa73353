"""Calculates how many clients a process can serve with its limits for open files and memory."""

from __future__ import annotations

import contextlib
import resource

from quorate.gateway.server.admission import ConnectionLimit
from quorate.node.memory import memory_bytes

# File descriptors reserved for the log, snapshots, connections to other nodes, and new client
# connections that are not yet counted against the limit.
FILES_RESERVED = 256
CONNECTION_BYTES = 32 << 10  # Memory that an idle WebSocket uses.
MEMORY_PART = 8  # Idle connections may take an eighth of the memory.
# The highest soft limit that macOS accepts, although it reports an infinite hard limit.
_FILES_MACOS = 10_240


def connection_limit(*, files_each: int = 1) -> ConnectionLimit:
    """Return the connection limit, given that each client needs *files_each* file descriptors."""
    files = raise_file_limit()
    by_files = max(files - FILES_RESERVED, files // 4) // files_each
    by_memory = memory_bytes() // MEMORY_PART // CONNECTION_BYTES
    if by_files <= by_memory:
        return ConnectionLimit(by_files, f"`ulimit -n` allows {files:,} open files")
    return ConnectionLimit(by_memory, "more connections could take too much memory")


def raise_file_limit() -> int:
    """Raise the soft limit on open files to the hard limit, and return the resulting limit.

    Shells and systemd set a soft limit of 1,024 for the sake of programs that use `select`. A
    program that needs more files must raise the limit itself.
    """
    _soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    for files in (hard, _FILES_MACOS):
        with contextlib.suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (files, hard))
            break
    soft, _hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    return _FILES_MACOS if soft == resource.RLIM_INFINITY else soft
