"""The option `--disk-bytes-max`, kept out of `options.py` because it imports the storage code."""

from __future__ import annotations

from collections.abc import Callable

from quorate.cli.commands.options import F, option
from quorate.node import disk


def disk_option(user: str) -> Callable[[F], F]:
    """Make the option. Its help names *user* as the user of the space, such as "this node"."""
    return option(
        "--disk-bytes-max",
        variable=disk.VARIABLE,
        type=disk.parse_limit,
        metavar="SIZE",
        default=f"{disk.DEFAULT.number}%",
        help=f"Disk space for {user}: a size such as 10GB, or a percentage of the free space.",
    )
