"""Calculates how many clients a process can serve with its limits for open files and memory."""

from __future__ import annotations

from quorate.base.system.limits import memory_bytes, raise_file_limit
from quorate.gateway.server.admission import ConnectionLimit

# File descriptors reserved for the log, snapshots, connections to other nodes, and new client
# connections that are not yet counted against the limit.
FILES_RESERVED = 256
CONNECTION_BYTES = 32 << 10  # Memory that an idle WebSocket uses.
MEMORY_PART = 8  # Idle connections may take an eighth of the memory.


def connection_limit(*, files_per_client: int = 1) -> ConnectionLimit:
    """The connection limit, if each client needs *files_per_client* file descriptors."""
    files = raise_file_limit()
    by_files = max(files - FILES_RESERVED, files // 4) // files_per_client
    by_memory = memory_bytes() // MEMORY_PART // CONNECTION_BYTES
    if by_files <= by_memory:
        return ConnectionLimit(by_files, f"`ulimit -n` allows {files:,} open files")
    return ConnectionLimit(by_memory, "more connections could take too much memory")
