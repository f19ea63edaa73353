"""Disks for tests: ext4 in a file, which can lose power, and small ones that fill up.

They need root, loop devices and mkfs.ext4. The mounts are visible only to this process and its
children, and disappear with the last of them, even if they are killed.
"""

from __future__ import annotations

import contextlib
import ctypes
import fcntl
import os
import shutil
import struct
import subprocess
import tempfile
from functools import cache
from pathlib import Path

_GOING_DOWN = 0x8004587D  # EXT4_IOC_SHUTDOWN (linux/ext4.h); xfs uses the same number.
_NO_LOG_FLUSH = struct.pack("I", 2)  # Data not yet in the journal is lost, as in a power cut.
_CLONE_NEWNS = 0x20000  # linux/sched.h
_MS_REC_PRIVATE = 0x4000 | 0x40000  # linux/mount.h
_DISK_BYTES = 384 * 1024 * 1024  # The file is sparse: it takes only the space of the written data.


class LoopDisk:
    """A separate ext4 file system at `path`."""

    def __init__(self, image: Path, path: Path) -> None:
        self.path = path
        self._image = image
        self._is_mounted = False
        path.mkdir(parents=True)
        with image.open("wb") as file:
            file.truncate(_DISK_BYTES)
        _run("mkfs.ext4", "-q", "-F", str(image))
        self.mount()

    def mount(self) -> None:
        """Mount the disk. The file system replays its journal, as it does after a power cut."""
        _run("mount", "-o", "loop", str(self._image), str(self.path))
        self._is_mounted = True

    def lose_power(self) -> None:
        """Discard all data that is not durable, and let no more data reach the disk.

        Stop the processes that use the disk before this call: otherwise they may see a sync succeed
        that never happened. Kill them and unmount the disk before it is mounted again.
        """
        descriptor = os.open(self.path, os.O_RDONLY)
        try:
            fcntl.ioctl(descriptor, _GOING_DOWN, _NO_LOG_FLUSH)
        finally:
            os.close(descriptor)

    def unmount(self) -> None:
        """Unmount the disk if it is mounted."""
        if self._is_mounted:
            _unmount(self.path)
            self._is_mounted = False


class SmallDisk:
    """A small file system in memory, which can be enlarged."""

    def __init__(self, path: Path, *, kibibytes: int) -> None:
        self.path = path
        path.mkdir(parents=True)
        _run("mount", "-t", "tmpfs", "-o", f"size={kibibytes}k", "none", str(path))

    def make_room(self, *, kibibytes: int) -> None:
        """Enlarge the file system to this size."""
        _run("mount", "-o", f"remount,size={kibibytes}k", str(self.path))

    def unmount(self) -> None:
        """Unmount the disk."""
        _unmount(self.path)


def why_not(*, loop: bool) -> str:
    """Why these disks are not available here; empty if they are. Leaves nothing behind."""
    if os.geteuid() != 0:
        return "mounting needs root"
    try:
        _keep_mounts_to_ourselves()
    except OSError as error:
        return f"mounts cannot be kept to this process: {error}"
    if loop and shutil.which("mkfs.ext4") is None:
        return "mkfs.ext4 is not installed"
    with tempfile.TemporaryDirectory() as directory:
        try:
            disk = (
                LoopDisk(Path(directory, "image"), Path(directory, "disk"))
                if loop
                else SmallDisk(Path(directory, "disk"), kibibytes=64)
            )
        except (OSError, subprocess.CalledProcessError) as error:
            return f"a file system cannot be mounted here: {getattr(error, 'stderr', '') or error}"
        disk.unmount()
    return ""


@cache
def _keep_mounts_to_ourselves() -> None:
    """Move this process to a separate mount namespace, once."""
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.unshare(_CLONE_NEWNS) or libc.mount(b"none", b"/", None, _MS_REC_PRIVATE, None):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def _run(*command: str) -> None:
    subprocess.run(command, check=True, capture_output=True, text=True, timeout=60)


def _unmount(path: Path) -> None:
    try:
        _run("umount", str(path))
    except subprocess.CalledProcessError:
        # A process still has a file open: detach now, and unmount when it is closed.
        with contextlib.suppress(subprocess.CalledProcessError):
            _run("umount", "-l", str(path))
        raise
