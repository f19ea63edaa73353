"""Options for backups: their location, their encryption keys, and a node's regular backups."""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from pathlib import Path
from typing import Any

import click

from quorate.base.errors import ConfigurationError
from quorate.cli.commands.options import (
    DIRECTORY,
    SECONDS_MAX,
    F,
    Number,
    option,
    protection_option,
)
from quorate.node.backup_storage import age, places
from quorate.node.backup_storage.s3 import S3Path
from quorate.node.backups import BackupSettings
from quorate.runtime.paths import user_path


class _Parsed(click.ParamType):  # type: ignore[type-arg]  # In Click 8.1, it is not generic.
    """A Click type that calls *parse*, and reports a `ConfigurationError` as a usage error."""

    def __init__(self, name: str, parse: Callable[[str], object]) -> None:
        self.name = name
        self._parse = parse

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        try:
            return self._parse(value)
        except ConfigurationError as error:
            self.fail(str(error), param, ctx)

    def split_envvar_value(self, rv: str) -> list[str]:
        return rv.replace(",", " ").split()


def _parse_file(text: str) -> places.Place | None:
    place = None if text == "-" else places.parse(text)
    if isinstance(place, S3Path) and not place.key.rpartition("/")[2]:
        raise ConfigurationError(f"{place} lacks the name of a file")
    return place


def _parse_directory(text: str) -> places.Place:
    place = places.parse(text)
    if isinstance(place, Path):
        DIRECTORY.convert(text, None, None)
    return place


BACKUP_FILE = _Parsed("file", _parse_file)  # None stands for standard input or output.

identity_option = option(
    "--identity",
    "identities",
    variable="QUORATE_BACKUP_IDENTITY",
    type=_Parsed("file", lambda text: age.read_identities(Path(user_path(text)))),
    help="File with the age private key of an encrypted backup.",
)


def encryption_option(name: str) -> Callable[[F], F]:
    """Make the option *name*, which passes the age public keys to a command as `recipients`."""
    return protection_option(
        name,
        "recipients",
        variable="QUORATE_BACKUP_ENCRYPT_TO",
        type=_Parsed("key", age.parse_recipient),
        multiple=True,
        help="Encrypt backups to this age public key; can be repeated. In the variable, separate "
        "several keys with commas.",
    )


def backup_options(command: Callable[..., int]) -> Callable[..., int]:
    """Add the options for regular backups to a command.

    The command receives them in one argument, `backups`, which is None if `--backup-dir` is not
    given.
    """

    @protection_option(
        "--backup-dir",
        variable="QUORATE_BACKUP_DIR",
        type=_Parsed("directory", _parse_directory),
        help="Directory or s3:// URL for regular backups. If omitted, the node makes none.",
    )
    @option(
        "--backup-hours",
        variable="QUORATE_BACKUP_HOURS",
        type=Number(0.01, SECONDS_MAX / 3600),
        default=1.0,
        help="Hours between two regular backups.",
    )
    @option(
        "--backup-keep",
        variable="QUORATE_BACKUP_KEEP",
        type=click.IntRange(1, 100_000),
        default=24,
        help="How many regular backups of this node to keep.",
    )
    @encryption_option("--backup-encrypt-to")
    @wraps(command)
    def call(
        *,
        backup_dir: places.Place | None,
        backup_hours: float,
        backup_keep: int,
        recipients: tuple[age.Recipient, ...],
        **others: Any,
    ) -> int:
        backups = None
        if backup_dir is not None:
            backups = BackupSettings(backup_dir, backup_hours * 3600, backup_keep, recipients)
        return command(backups=backups, **others)

    return call
