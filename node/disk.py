"""Finds how much disk space a node may use: `--disk-bytes-max`, in bytes or as a percentage.

A percentage refers to the most space that was free at any start. That is remembered, so that the
quota does not shrink because another program fills the disk during a restart.
"""

from __future__ import annotations

import contextlib
import re
import shutil
from dataclasses import dataclass, replace
from pathlib import Path

from quorate.base.errors import ConfigurationError, StorageError
from quorate.base.system.volumes import describe_error
from quorate.cluster.raft.storage import Directory, body_of, with_checksum
from quorate.cluster.settings import ReplicaSettings
from quorate.cluster.state_machine.records.disk_use import RESERVED_BYTES
from quorate.node import sizes

VARIABLE = "QUORATE_DISK_BYTES_MAX"
DISK_BYTES_MIN = 16 << 20  # Enough for a few tasks of the maximum size.
DISK_BYTES_MAX = 1 << 50
# The free space is remembered in the lock file, because all releases ignore its content. They would
# take any other file as proof that the node still has its log (`identity.claim`).
_FILE = "lock"
# The free space is measured again if the disk's size has changed by more than this share. Some file
# systems report a size that varies a little.
_RESIZED = 0.05


@dataclass(frozen=True, slots=True)
class Percent:
    """A part of the most space that was free at any start."""

    number: float

    def __str__(self) -> str:
        return f"{self.number:f}%"


DiskLimit = int | Percent
DEFAULT = Percent(80)


def parse_limit(text: str) -> DiskLimit:
    """Read a number of bytes, or a percentage such as `25%`. Raises `ValueError` otherwise."""
    if re.fullmatch(r"\d+(\.\d+)?%", text) and 0 < float(text[:-1]) <= 100:
        return Percent(float(text[:-1]))
    size = sizes.parse_size(text)
    if size is not None and DISK_BYTES_MIN <= size <= DISK_BYTES_MAX:
        return size
    raise ValueError(
        f"{text!r} is neither a number of bytes from {DISK_BYTES_MIN} to {DISK_BYTES_MAX}, "
        f"{sizes.EXAMPLES}, nor a percentage above 0% and up to 100%"
    )


def divided(limit: DiskLimit, nodes: int) -> DiskLimit:
    """Each node's part of *limit*. Raises `ConfigurationError` if that is too small."""
    if isinstance(limit, Percent):
        return Percent(limit.number / nodes)
    if limit < nodes * DISK_BYTES_MIN:
        raise ConfigurationError(
            f"--disk-bytes-max is {limit}, but {nodes} nodes need at least {nodes * DISK_BYTES_MIN}"
        )
    return limit // nodes


def with_quota(settings: ReplicaSettings, limit: DiskLimit = DEFAULT) -> ReplicaSettings:
    """*settings* with the quota in bytes, and with a log that fits into a small quota.

    Raises:
        StorageError: the data directory cannot be used.
    """
    if isinstance(limit, Percent):
        share = int(_most_free_bytes(settings.data) * limit.number / 100)
        settings = replace(settings, is_disk_measured=True)
        limit = min(max(share, DISK_BYTES_MIN), DISK_BYTES_MAX)
    if limit >= 2 * RESERVED_BYTES:
        return replace(settings, disk_bytes_max=limit)
    return replace(
        settings,
        disk_bytes_max=limit,
        snapshot_bytes=min(settings.snapshot_bytes, limit // 16),
        segment_bytes=min(settings.segment_bytes, limit // 64),
        pack_bytes=min(settings.pack_bytes, limit // 64),
        tail_bytes=min(settings.tail_bytes, limit // 64),
    )


def _most_free_bytes(data: Path) -> int:
    """The most space that was free at any start on this disk, including the node's own files."""
    with contextlib.closing(Directory(data)) as directory:
        try:
            disk = shutil.disk_usage(data)
            free = disk.free + sum(map(directory.size, directory.names()))
            remembered = body_of(directory.read(_FILE))
        except OSError as error:
            reason = describe_error(error, own_directory=data)
            raise StorageError(f"cannot use data directory {data}: {reason}") from error
        if not disk.total:  # Some network file systems report no sizes.
            return DISK_BYTES_MAX
        if remembered:
            total, most_free = map(int, remembered.split())
            if abs(disk.total - total) <= _RESIZED * total and free <= most_free:
                return most_free
        with contextlib.suppress(OSError):  # If the disk is full, the next start measures again.
            (data / _FILE).write_bytes(with_checksum(b"%d %d" % (disk.total, free)))
        return free
