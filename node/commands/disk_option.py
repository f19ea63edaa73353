"""`--disk-bytes-max`. It is not in `options.py`, because it loads the nodes' storage."""

from __future__ import annotations

from collections.abc import Callable

from quorate.node import disk
from quorate.node.commands.options import F, option


def disk_option(user: str) -> Callable[[F], F]:
    """The option `disk_bytes_max`. *user* says who uses the space."""
    return option(
        "--disk-bytes-max",
        variable=disk.VARIABLE,
        type=disk.parse_limit,
        metavar="SIZE",
        default=f"{disk.DEFAULT.number}%",
        show_default=True,
        help=f"Disk space for {user}: a size such as 10GB, or a percentage of the free space.",
    )
