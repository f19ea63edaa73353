"""The bodies of a state that no node runs: they stay in a data directory or in a backup.

Unlike those of a node, these classes block while they read. They call every body unwritten, so a
snapshot of such a state is a complete backup.
"""

from __future__ import annotations

import tempfile
import weakref
from pathlib import Path
from typing import IO

from quorate.cluster import body_frames
from quorate.cluster.bodies.pack import is_intact
from quorate.cluster.bodies.packs import PackReader
from quorate.cluster.errors import StorageDamaged
from quorate.cluster.raft.storage import Files
from quorate.cluster.state_machine.bodies import Bodies
from quorate.cluster.state_machine.payloads import Stored

_SPOOLED_BYTES = 16 * 1024 * 1024


class DirectoryBodies(Bodies):
    """The packs of a data directory, and the bodies that its snapshot and its log add."""

    def __init__(self, files: Files, *, skips_damage: bool = False) -> None:
        super().__init__()
        self._packs = PackReader(files)
        self._path = files.path("")
        self._skips_damage = skips_damage

    def get(self, stored: Stored) -> bytes | None:
        content = super().get(stored) or self._packs.read([stored]).get(stored)
        if content is None and not self._skips_damage:
            raise StorageDamaged(
                f"body {stored.number} is damaged or missing in {self._path}. Use the data "
                "directory of another node"
            )
        return content

    def unwritten(self, stored: Stored) -> bytes | None:
        return self.get(stored)


class BackupBodies(Bodies):
    """Remembers where each body is in a backup. Those of a stream go to a temporary file."""

    def __init__(self, path: Path | None) -> None:
        super().__init__()
        self.offsets: dict[Stored, int] = {}
        self._is_copy = path is None
        self._file: IO[bytes] = (
            path.open("rb") if path else tempfile.SpooledTemporaryFile(_SPOOLED_BYTES)  # noqa: SIM115
        )
        weakref.finalize(self, self._file.close)

    def note(self, frame: bytes, offset: int) -> None:
        """Check and remember a frame of bodies, which begins at *offset* of the backup."""
        if self._is_copy:
            offset = self._file.tell()
            self._file.write(frame)
        offset += body_frames.PREFIX_BYTES
        for stored, _ in body_frames.unpack_bodies(frame):
            self.offsets[stored] = offset + body_frames.REFERENCE.size
            offset = self.offsets[stored] + stored.size

    def get(self, stored: Stored) -> bytes | None:
        if stored not in self.offsets:
            return super().get(stored)
        self._file.seek(self.offsets[stored])
        content = self._file.read(stored.size)
        if not is_intact(stored, content):
            raise StorageDamaged("the backup has changed while it was read")
        return content

    def unwritten(self, stored: Stored) -> bytes | None:
        return self.get(stored)
