"""What the system says about the volume of a directory."""

from __future__ import annotations

import os
import shlex
import sys
from pathlib import Path


def describe_error(error: OSError, *, own_directory: Path | None = None) -> str:
    """The system's message for *error*. If permission was denied, add the user and a remedy.

    Many platforms mount a new volume for root. Give *own_directory* only if the directory is meant
    for Quorate alone, because the remedy is then to change its owner.
    """
    reason = str(error.strerror or error)
    if sys.platform != "win32" and isinstance(error, PermissionError):
        user = f"{os.getuid()}:{os.getgid()}"
        remedy = "Give that user access to this path, or choose another"
        if own_directory is not None:
            path = shlex.quote(str(own_directory))
            remedy = (
                f"As root, run `mkdir -p {path} && chown -R {user} {path}`, or run this process as"
                " the owner of the volume"
            )
        reason += f". This process runs as the user {user}. {remedy}"
    return reason


def transient_kind(path: Path, mounts: Path = Path("/proc/self/mounts")) -> str | None:
    """The type of the file system of *path*, if it is a container's overlay or in memory."""
    try:
        rows = [line.split() for line in mounts.read_text(errors="surrogateescape").splitlines()]
    except OSError:
        return None
    # A row begins with the device, the folder (with `\040` for a space) and the type. A later mount
    # hides an earlier one.
    kinds = {row[1].replace(r"\040", " "): row[2] for row in rows}
    path = path.resolve()
    folders = map(str, (path, *path.parents))
    kind = next((kinds[folder] for folder in folders if folder in kinds), None)
    return kind if kind in ("overlay", "tmpfs") else None
