"""Reads and manages backups at the places that users give: paths, streams and `s3://` URLs.

All functions block.
"""

from __future__ import annotations

import itertools
import logging
import re
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager, nullcontext
from functools import partial
from pathlib import Path
from typing import IO, BinaryIO, Protocol

from quorate.base.backups import targets
from quorate.base.errors import ConfigurationError, StorageError
from quorate.base.system.volumes import describe_error
from quorate.cluster.bodies.offline import BackupBodies
from quorate.cluster.snapshots import restore
from quorate.cluster.snapshots.file import READ_BYTES
from quorate.node.backup_storage import age, s3
from quorate.node.backup_storage.s3 import S3Path
from quorate.runtime.paths import user_path

Place = Path | S3Path

_URL = re.compile(r"([a-z][a-z\d+]+)://", re.IGNORECASE)
_DRAFT = re.compile(r"\.(.+)\.\w+\.tmp")  # A partial file. The group is its final name.
_log = logging.getLogger(__name__)


class Folder(Protocol):
    """Holds regular backups. Its methods raise `StorageError`."""

    def names(self) -> list[str]:
        """The names of its files."""

    def target(self, name: str) -> targets.Target:
        """Where to write the file *name*."""

    def remove(self, names: Iterable[str]) -> None:
        """Delete these files."""

    def remove_drafts(self, is_own: Callable[[str], bool]) -> None:
        """Delete the partial files that killed processes left, if *is_own* accepts their name."""


def parse(text: str) -> Place:
    """Read a path or a URL.

    Raises:
        ConfigurationError: the URL is invalid or not supported.
    """
    url = _URL.match(text)
    if url is None:
        return Path(user_path(text))
    if url[0].lower() != s3.SCHEME:
        raise ConfigurationError(f"{url[0]} is not supported: give a path or an s3:// URL")
    return S3Path.parse(text)


def folder(place: Place) -> Folder:
    """The folder at *place*. A local one is created when it is first listed."""
    return s3.S3Folder(place) if isinstance(place, S3Path) else _LocalFolder(place)


def name_of(source: Place | BinaryIO) -> str:
    """The name of *source* in messages."""
    return str(source) if isinstance(source, Place) else source.name


def read_backup(
    source: Place | BinaryIO,
    identities: Sequence[age.Identity],
    *,
    spool: Callable[[], IO[bytes]] | None = None,
    is_strict: bool = False,
) -> restore.Backup:
    """As `restore.read_backup`, but also from S3, and with decryption.

    Only a plain local file can be read again. The bodies of other sources are copied to the file
    that *spool* opens, or else to a temporary one.

    A plain backup that should be encrypted, going by its name or by *identities*, causes a warning.
    With *is_strict*, it causes a `StorageError`.
    """
    name = name_of(source)
    with closing(_parts(source)) as rest:
        start = next(rest, b"")
        parts: Iterator[bytes] = itertools.chain([start], rest)
        is_encrypted = age.is_encrypted(start)
        if is_encrypted:
            parts = age.decrypted(parts, identities, name)
        if isinstance(source, Path) and source.is_file() and not is_encrypted:
            backup = restore.read_backup(source)
        else:
            backup = restore.read_parts(parts, name, BackupBodies(None, spool() if spool else None))
    if not is_encrypted and (identities or age.has_suffix(name)):
        problem = f"{name} is not encrypted: it can be restored and read without a key"
        if is_strict:
            raise StorageError(problem)
        _log.warning("%s", problem)
    return backup


def _parts(source: Place | BinaryIO) -> Generator[bytes, None, None]:
    if isinstance(source, S3Path):
        yield from s3.download(source)
        return
    with (
        _as_storage_error(f"cannot read {name_of(source)}"),
        source.open("rb") if isinstance(source, Path) else nullcontext(source) as file,
    ):
        yield from iter(partial(file.read, READ_BYTES), b"")


class _LocalFolder:
    def __init__(self, path: Path) -> None:
        self._path = path

    def names(self) -> list[str]:
        with _as_storage_error(f"cannot use {self._path}", own_directory=self._path):
            self._path.mkdir(mode=0o700, parents=True, exist_ok=True)
            return [entry.name for entry in self._path.iterdir()]

    def target(self, name: str) -> targets.Target:
        return targets.File(self._path / name, is_in_own_directory=True)

    def remove(self, names: Iterable[str]) -> None:
        for name in names:
            with _as_storage_error(f"cannot delete {self._path / name}", own_directory=self._path):
                (self._path / name).unlink(missing_ok=True)

    def remove_drafts(self, is_own: Callable[[str], bool]) -> None:
        drafts = filter(None, map(_DRAFT.fullmatch, self.names()))
        self.remove(draft[0] for draft in drafts if is_own(draft[1]))


@contextmanager
def _as_storage_error(failure: str, *, own_directory: Path | None = None) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        reason = describe_error(error, own_directory=own_directory)
        raise StorageError(f"{failure}: {reason}") from error
