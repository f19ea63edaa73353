"""The bodies of a state that no node runs: they stay in a data directory or in a backup.

Unlike those of a node, these classes block while they read. They report every body as unwritten, so
a snapshot of such a state is a complete backup.
"""

from __future__ import annotations

import tempfile
import weakref
from abc import ABC, abstractmethod
from collections import defaultdict
from pathlib import Path
from typing import IO

from quorate.base.backups import body_frames
from quorate.base.errors import StorageDamaged
from quorate.base.values.payloads import REFERENCE, Stored, pack_reference
from quorate.cluster.bodies.pack import is_intact
from quorate.cluster.bodies.packs import PackReader
from quorate.cluster.raft.storage import Files
from quorate.cluster.state_machine.bodies import Bodies

_PLACE_BITS = 7  # Bodies whose numbers differ only in these low bits share an entry of the index.
_OFFSET_BYTES = 8
_SPOOLED_BYTES = 16 * 1024 * 1024


class OfflineBodies(Bodies, ABC):
    """A query for a missing body raises `StorageDamaged`. A snapshot leaves it out."""

    is_offline = True

    def get(self, stored: Stored) -> bytes:
        content = self.unwritten(stored)
        if content is None:
            raise StorageDamaged(
                f"body {stored.number} is damaged or missing. Use another backup, or the data "
                "directory of another node"
            )
        return content

    def unwritten(self, stored: Stored) -> bytes | None:
        return super().get(stored) or self._read(stored)

    @abstractmethod
    def _read(self, stored: Stored) -> bytes | None: ...


class DirectoryBodies(OfflineBodies):
    """The packs of a data directory, and the bodies that its snapshot and its log add."""

    def __init__(self, files: Files) -> None:
        super().__init__()
        self._packs = PackReader(files)

    def _read(self, stored: Stored) -> bytes | None:
        return self._packs.read([stored]).get(stored)


class BackupBodies(OfflineBodies):
    """Remembers where each body is in a backup. Without a *path*, it copies them to *spool*."""

    def __init__(self, path: Path | None, spool: IO[bytes] | None = None) -> None:
        super().__init__()
        # Each reference and its offset, by the high bits of its number. There may be millions.
        self._places: defaultdict[int, bytearray] = defaultdict(bytearray)
        self.missing = 0  # How many bodies the backup lists, but does not carry.
        self._is_copy = path is None
        self._file: IO[bytes]
        if path:
            self._file = path.open("rb")
        else:
            self._file = spool or tempfile.SpooledTemporaryFile(_SPOOLED_BYTES)  # noqa: SIM115
        weakref.finalize(self, self._file.close)

    def note(self, frame: bytes, offset: int) -> None:
        """Check and remember a frame of bodies, which begins at *offset* of the backup."""
        if self._is_copy:
            offset = self._file.tell()
            self._file.write(frame)
        offset += body_frames.PREFIX_BYTES
        for stored, _ in body_frames.unpack_bodies(frame):
            offset += REFERENCE.size
            place = pack_reference(stored) + offset.to_bytes(_OFFSET_BYTES)
            self._places[stored.number >> _PLACE_BITS] += place
            offset += stored.size

    def _read(self, stored: Stored) -> bytes | None:
        # In the packed index, the offset follows the reference.
        _, _, rest = self._places[stored.number >> _PLACE_BITS].partition(pack_reference(stored))
        if not rest:
            return None
        self._file.seek(int.from_bytes(rest[:_OFFSET_BYTES]))
        content = self._file.read(stored.size)
        if not is_intact(stored, content):
            raise StorageDamaged("the backup has changed while it was read")
        return content
