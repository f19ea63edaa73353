"""How much memory and how many open files this process may have."""

from __future__ import annotations

import contextlib
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path, PurePosixPath

if sys.platform == "win32":
    from quorate.base.system import windows
else:
    import resource

# The highest soft limit that macOS accepts, although it reports an infinite hard limit.
_FILES_MACOS = 10_240
_DESCRIPTORS_MAX = 1 << 20  # By default, neither Linux nor macOS allows more descriptors.


if sys.platform != "win32":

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

    def descriptors_max() -> int:
        """The limit on open descriptors, capped on macOS, where it may overflow a C int."""
        limit = os.sysconf("SC_OPEN_MAX")
        is_usable = sys.platform == "linux" or 0 < limit < _DESCRIPTORS_MAX
        return limit if is_usable else _DESCRIPTORS_MAX

    def _host_bytes() -> int:
        return os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")

else:
    _host_bytes = windows.memory_bytes

    def raise_file_limit() -> int:
        """Windows has no such limit for sockets."""
        return _DESCRIPTORS_MAX


def memory_bytes(root: Path = Path("/")) -> int:
    """Return the host's memory in bytes, or the lowest limit of this process's control groups."""
    return min([_host_bytes(), *filter(None, map(_limit, _limit_files(root)))])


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
            mounts, names = ("sys/fs/cgroup", "sys/fs/cgroup/unified"), ["memory.max"]
        elif "memory" in controllers.split(","):
            # A container does not see the parents, but `memory.stat` has their lowest limit.
            mounts, names = ("sys/fs/cgroup/memory",), ["memory.limit_in_bytes", "memory.stat"]
        else:
            continue
        group = PurePosixPath(path.lstrip("/"))
        for mount in mounts:
            for folder in (group, *group.parents):
                yield from (root / mount / folder / name for name in names)


def _limit(path: Path) -> int | None:
    """Return the limit in the file, or None if there is no file or no limit."""
    try:
        text = path.read_text().strip()
    except OSError:
        return None
    # Either the file is just a number, or it is `memory.stat`. "max" means no limit.
    match = re.search(r"(?:\A|^hierarchical_memory_limit )(\d+)$", text, re.MULTILINE)
    return None if match is None else int(match[1])
