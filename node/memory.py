"""Finds how much memory is available: the host's RAM, or a container's or systemd unit's limit."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path, PurePosixPath

DEFAULT_BYTES_CAP = 4 << 30  # Enough for about seven million tasks.
NODES_VARIABLE = "QUORATE_NODES_ON_HOST"  # `quorate up` sets it for its nodes.


def nodes_on_host() -> int:
    """Return how many nodes share this host's memory."""
    written = os.environ.get(NODES_VARIABLE, "")
    return max(1, int(written)) if written.isdecimal() else 1


def memory_bytes_default(*, nodes: int = 1) -> int:
    """Return a third of the host's or container's memory, divided by *nodes*; at most 4 GiB.

    The rest is for snapshots and the log. Through copy-on-write, the forked process that writes a
    snapshot ends up with its own copy of most records. The log since the last snapshot is kept in
    memory too, and may grow to half the size of the snapshot.
    """
    return min(memory_bytes() // (3 * nodes), DEFAULT_BYTES_CAP)


def memory_bytes(root: Path = Path("/")) -> int:
    """Return the host's memory in bytes, or the lowest limit of this process's control groups."""
    host = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    return min([host, *filter(None, map(_limit, _limit_files(root)))])


def _limit_files(root: Path) -> Iterator[Path]:
    """Yield the files with the limits of this process's control groups and all their parents.

    `/proc/self/cgroup` has lines such as `0::/system.slice/quorate-node.service`. The middle field
    is empty under cgroup v2, and lists controllers under v1. In a container, the path may be one
    that exists only on the host. The container's own limit is always in the root directory of the
    control groups.
    """
    try:
        lines = (root / "proc/self/cgroup").read_text(errors="surrogateescape").splitlines()
    except OSError:
        return  # Not Linux.
    mounts: tuple[str, ...]
    for line in lines:
        _, controllers, path = line.split(":", 2)
        if controllers == "":
            mounts, name = ("sys/fs/cgroup", "sys/fs/cgroup/unified"), "memory.max"
        elif "memory" in controllers.split(","):
            mounts, name = ("sys/fs/cgroup/memory",), "memory.limit_in_bytes"
        else:
            continue
        group = PurePosixPath(path.lstrip("/"))
        for mount in mounts:
            for each in (group, *group.parents):
                yield root / mount / each / name


def _limit(path: Path) -> int | None:
    """Return the number in the file, or None if there is no file or no limit."""
    try:
        text = path.read_text().strip()
    except OSError:
        return None
    return int(text) if text.isdecimal() else None
