"""Saves a backup to a target, and verifies its checksums on the way.

A file is renamed to its final name only when it is complete and durable.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from quorate.base.backups import body_frames
from quorate.base.backups.snapshot_frames import FrameDamaged, FrameReader
from quorate.base.backups.targets import File, Target, Writing, write_errors
from quorate.base.daemon_thread import DaemonThread
from quorate.base.errors import BackupDiscarded, BackupIncomplete, StorageDamaged

DISCARD_SECONDS = 5.0  # How long to wait for the cleanup of a target that hangs.


async def save(
    parts: AsyncIterator[bytes], target: Path | Target, *, must_be_whole: bool = False
) -> int:
    """Write a backup to *target*, and return its size there.

    An existing file is replaced only by a backup that is complete and has all bodies. A pipe gets
    the bytes as they arrive, so after an error it may have received a part of the backup.

    Raises:
        BackupIncomplete: the backup was saved, but lacks bodies.
        BackupDiscarded: the backup lacks bodies, and *must_be_whole* is true or the target exists.
        StorageDamaged: the backup is damaged or cut short.
        StorageError: the file cannot be written, for example because the disk is full.
    """
    file = _BackupFile(File(target) if isinstance(target, Path) else target)
    with DaemonThread("backup") as thread:
        try:
            await thread.call(file.open)
            async for part in parts:
                await thread.call(file.add, part)
            size = await thread.call(partial(file.commit, must_be_whole=must_be_whole))
        finally:
            # Clean up on the writing thread, after any write that a cancellation has left running.
            await asyncio.wait([thread.call(file.discard)], timeout=DISCARD_SECONDS)
    check_bodies(file.missing_bodies)
    return size


def check_bodies(missing: int) -> None:
    """Raise `BackupIncomplete` if a backup lacks any bodies."""
    if missing:
        raise BackupIncomplete(
            f"the backup can be restored, but the data or results of some tasks were damaged when "
            f"it was made (missing bodies: {missing:,}). Keep your older backups"
        )


class _BackupFile:
    """A backup that is being checked and written. All methods block."""

    def __init__(self, target: Target) -> None:
        self._target = target
        self._reader = FrameReader()
        self._writing: Writing | None = None
        self.missing_bodies = 0

    def open(self) -> None:
        with self._translate_errors():
            self._writing = self._target.begin()

    def add(self, part: bytes) -> None:
        assert self._writing is not None, "open() was called"
        with self._translate_errors():
            self.missing_bodies += sum(map(body_frames.owed_bodies, self._reader.feed(part)))
            self._writing.add(part)

    def commit(self, *, must_be_whole: bool) -> int:
        assert self._writing is not None, "open() was called"
        with self._translate_errors():
            self._reader.finish()
            if self.missing_bodies and (must_be_whole or self._target.is_taken()):
                raise BackupDiscarded(
                    f"{self._target.name} was not replaced, because the data or results of some "
                    f"tasks are damaged (missing bodies: {self.missing_bodies:,}). Keep it, and "
                    "save the new backup under another name"
                )
            return self._writing.commit()

    def discard(self) -> None:
        if self._writing is not None:
            self._writing.discard()

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        try:
            with write_errors(self._target.name):
                yield
        except FrameDamaged as error:
            raise StorageDamaged(f"the backup is {error}") from None
