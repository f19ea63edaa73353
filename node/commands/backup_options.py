"""The options of `quorate node` for regular backups."""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from pathlib import Path
from typing import Any

import click

from quorate.node.backups import BackupSettings
from quorate.node.commands.options import DIRECTORY, SECONDS_MAX, Number, option


def backup_options(command: Callable[..., int]) -> Callable[..., int]:
    """Add the backup options to a command.

    The command receives them in one argument, `backups`, which is None if `--backup-dir` is not
    given.
    """

    @option(
        "--backup-dir",
        variable="QUORATE_BACKUP_DIR",
        type=DIRECTORY,
        help="Directory for regular backups. If omitted, the node makes no regular backups.",
    )
    @option(
        "--backup-hours",
        variable="QUORATE_BACKUP_HOURS",
        type=Number(0.01, SECONDS_MAX / 3600),
        default=1.0,
        show_default=True,
        help="Hours between two regular backups.",
    )
    @option(
        "--backup-keep",
        variable="QUORATE_BACKUP_KEEP",
        type=click.IntRange(1, 100_000),
        default=24,
        show_default=True,
        help="How many regular backups of this node to keep.",
    )
    @wraps(command)
    def call(
        *, backup_dir: Path | None, backup_hours: float, backup_keep: int, **others: Any
    ) -> int:
        backups = None
        if backup_dir is not None:
            backups = BackupSettings(backup_dir, backup_hours * 3600, backup_keep)
        return command(backups=backups, **others)

    return call
