"""Regular backups: a node saves all data in a directory, and deletes its oldest backups there.

Each node that has a backup directory makes its own backups, so that the backups do not depend on
one host. If a backup fails, the node keeps running: it logs the failure, shows it in the metrics,
and tries again.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import re
from collections.abc import AsyncIterator
from pathlib import Path
from typing import NamedTuple

from quorate.cluster.errors import BackupIncomplete, QuorateError, StorageError
from quorate.cluster.replica import Replica
from quorate.cluster.snapshots import copies
from quorate.gateway.schema import timestamps
from quorate.gateway.wire.ids import wall_ms

# The delay before retrying a failed backup, unless the backup interval is shorter.
RETRY_SECONDS = 60.0
LEADER_SECONDS = 60.0  # How long to wait for a leader, for example while all nodes start.
SUFFIX = ".backup"
_log = logging.getLogger(__name__)


class BackupSettings(NamedTuple):
    """The directory for backups, the interval, and how many to keep."""

    directory: Path
    interval_seconds: float
    keep: int


class RegularBackups:
    """The backups of one node."""

    def __init__(self, replica: Replica, settings: BackupSettings) -> None:
        self._replica = replica
        self._settings = settings
        self._prefix = f"quorate-{replica.node_id}-"
        self._began_ms = wall_ms()
        self._newest_ms: int | None = None  # When the newest backup was made.

    @property
    def interval_seconds(self) -> float:
        """The time between two backups."""
        return self._settings.interval_seconds

    @property
    def age_seconds(self) -> float:
        """The age of this node's newest backup.

        If there is no backup, this is the node's uptime.
        """
        since_ms = self._began_ms if self._newest_ms is None else self._newest_ms
        return max(0, wall_ms() - since_ms) / 1000

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Make backups until the `with` block ends, then cancel any backup in progress."""
        task = asyncio.create_task(self._run())
        try:
            yield
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)

    async def _run(self) -> None:
        pause = 0.0
        while True:
            await asyncio.sleep(pause)
            try:
                await asyncio.to_thread(self._look)
                if self._newest_ms is None or self.age_seconds >= self.interval_seconds:
                    await self._back_up()
                pause = self.interval_seconds - self.age_seconds
            except (QuorateError, OSError) as error:
                _log.error("backup failed (last good backup: %s): %s", self._told(), error)
                pause = min(RETRY_SECONDS, self.interval_seconds)

    async def _back_up(self) -> None:
        made_ms = wall_ms()
        stamp = re.sub("[-:]", "", timestamps.written(made_ms) or "")
        path = self._settings.directory / f"{self._prefix}{stamp}{SUFFIX}"
        try:
            async with self._replica.copy(timeout_seconds=LEADER_SECONDS) as copy:
                size = await copies.save(copy.parts(), path)
        except BackupIncomplete as error:  # Another try would not be better.
            _log.error("saved %s: %s", path, error)
        else:
            _log.info("saved a backup as %s (%d bytes)", path, size)
        self._newest_ms = made_ms
        await asyncio.to_thread(self._delete_oldest)

    def _look(self) -> None:
        """Create the backup directory and find the newest backup, which may predate a restart.

        Raises:
            StorageError: the folder cannot be created or read.
        """
        folder = self._settings.directory
        try:
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            present = self._present()
            self._newest_ms = int(present[-1].stat().st_mtime * 1000) if present else None
        except OSError as error:
            raise StorageError(f"cannot use {folder}: {error.strerror}") from error

    def _delete_oldest(self) -> None:
        """Delete this node's oldest backups, and incomplete files left by killed processes."""
        drafts = self._settings.directory.glob(f".{self._prefix}*.tmp")
        for path in (*self._present()[: -self._settings.keep], *drafts):
            path.unlink(missing_ok=True)

    def _present(self) -> list[Path]:
        """This node's backups, oldest first."""
        return sorted(self._settings.directory.glob(f"{self._prefix}*{SUFFIX}"))

    def _told(self) -> str:
        return "none" if self._newest_ms is None else f"{self.age_seconds / 3600:.1f} hours old"
