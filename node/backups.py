"""Regular backups: a node saves all data in a folder, and deletes its oldest backups there.

Each node that has a backup folder makes its own backups, so that the backups do not depend on one
host. If a backup fails, the node keeps running: it logs the failure, shows it in the metrics, and
tries again. All that it knows of a backup is in the file's name, so a restart changes nothing.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import re
from collections.abc import AsyncIterator, Callable
from typing import NamedTuple

from quorate.base.backups import saving
from quorate.base.backups.targets import Target
from quorate.base.daemon_thread import DaemonThread
from quorate.base.errors import BackupDiscarded, BackupIncomplete, QuorateError, StorageError
from quorate.cluster.replica import Replica
from quorate.cluster.snapshots import copies
from quorate.node.backup_storage import age, places
from quorate.protocol.wire import timestamps
from quorate.protocol.wire.ids import wall_ms

# The delay before retrying a failed backup, unless the backup interval is shorter.
RETRY_SECONDS = 60.0
LEADER_SECONDS = 60.0  # How long to wait for a leader, for example while all nodes start.
_INCOMPLETE = ".incomplete"
# Up to Quorate 0.3.0, the names had no cluster id.
_NAME = re.compile(
    r"quorate-(?P<node>.+)-(?P<time>\d{8}T\d{6}\.\d{3}Z)(?:-(?P<cluster>\w+))?"
    r"(?P<incomplete>\.incomplete)?\.backup(?:\.age)?"
)
_log = logging.getLogger(__name__)


class BackupSettings(NamedTuple):
    """The folder for backups, the interval, how many to keep, and the keys to encrypt them to."""

    directory: places.Place
    interval_seconds: float
    keep: int
    recipients: tuple[age.Recipient, ...] = ()


class _Saved(NamedTuple):
    made_ms: int
    name: str
    is_whole: bool


class RegularBackups:
    """The backups of one node."""

    def __init__(self, replica: Replica, settings: BackupSettings) -> None:
        self._replica = replica
        self._settings = settings
        self._folder = places.folder(settings.directory)
        self._thread = DaemonThread("backups")
        self._began_ms = wall_ms()
        self._saved: list[_Saved] = []  # Oldest first.
        self._has_failed = False

    @property
    def interval_seconds(self) -> float:
        return self._settings.interval_seconds

    @property
    def age_seconds(self) -> float:
        """The age of this node's newest whole backup. If there is none, the node's uptime."""
        whole = self._whole_backups()
        return _seconds_since(whole[-1].made_ms if whole else self._began_ms)

    @property
    def is_failing(self) -> bool:
        """Whether the last attempt failed, or the newest backup is incomplete."""
        return self._has_failed or any(not backup.is_whole for backup in self._saved[-1:])

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Make backups until the `with` block ends, then cancel any backup in progress."""
        with self._thread:
            task = asyncio.create_task(self._run())
            try:
                yield
            finally:
                task.cancel()
                await asyncio.gather(task, return_exceptions=True)

    async def _run(self) -> None:
        while True:
            try:
                await self._scan_folder()
                if self._due_in_seconds() <= 0:
                    await self._back_up()
            except Exception as error:  # noqa: BLE001 - Not even a bug may end the backups.
                _log.error(
                    "backup failed (last good backup: %s): %s", self._format_age(), error,
                    exc_info=not isinstance(error, QuorateError),
                )  # fmt: skip
                self._has_failed = True
                await asyncio.sleep(min(RETRY_SECONDS, self.interval_seconds))
            else:
                self._has_failed = False
                await asyncio.sleep(self._due_in_seconds())

    async def _scan_folder(self) -> None:
        """Find this node's backups, which may predate a restart."""
        names = await self._thread.call(self._folder.names)
        if not self._replica.cluster_id:  # A new node learns it from the leader.
            index = await self._replica.committed_index(timeout_seconds=LEADER_SECONDS)
            await self._replica.wait_applied(index, timeout_seconds=LEADER_SECONDS)
        # A backup from the future was made by a wrong clock. It must not count as the newest.
        backups = filter(None, map(self._parse_name, names))
        now_ms = wall_ms()
        self._saved = sorted(backup for backup in backups if backup.made_ms <= now_ms)

    async def _back_up(self) -> None:
        await self._clean(self._folder.remove_drafts, lambda name: bool(self._parse_name(name)))
        async with self._replica.copy(timeout_seconds=LEADER_SECONDS) as copy:
            self._saved.append(await self._save(copy, wall_ms()))
        # Incomplete backups never push out whole ones: `keep` whole backups always stay.
        keep = self._settings.keep
        incomplete = [backup for backup in self._saved[:-keep] if not backup.is_whole]
        if old := [backup.name for backup in (*self._whole_backups()[:-keep], *incomplete)]:
            await self._clean(self._folder.remove, old)

    async def _save(self, copy: copies.SnapshotCopy, made_ms: int) -> _Saved:
        name = self._name(made_ms)
        target = self._target(name)
        with contextlib.suppress(BackupDiscarded):
            size = await saving.save(copy.parts(), target, must_be_whole=True)
            _log.info("saved a backup as %s (%d bytes)", target.name, size)
            return _Saved(made_ms, name, is_whole=True)
        # That a backup is incomplete shows only at its end. S3 cannot rename it, so save it again.
        name = self._name(made_ms, mark=_INCOMPLETE)
        target = self._target(name)
        try:
            await saving.save(copy.parts(), target)
        except BackupIncomplete as error:
            age_text = self._format_age()
            _log.error("saved %s (last good backup: %s): %s", target.name, age_text, error)
        return _Saved(made_ms, name, is_whole=False)

    async def _clean(self, remove: Callable[..., None], which: object) -> None:
        """Call *remove*, but only log a failure: a node that may not delete still makes backups."""
        try:
            await self._thread.call(remove, which)
        except StorageError as error:
            _log.warning("old backups may be left: %s", error)

    def _name(self, made_ms: int, *, mark: str = "") -> str:
        time = re.sub("[-:]", "", timestamps.format_ms(made_ms))
        end = age.SUFFIX if self._settings.recipients else ""
        node, cluster = self._replica.node_id, self._replica.cluster_id
        return f"quorate-{node}-{time}-{cluster}{mark}.backup{end}"

    def _parse_name(self, name: str) -> _Saved | None:
        """The backup with this name, if this node has made it in this cluster."""
        match = _NAME.fullmatch(name)
        if match is None or match["node"] != self._replica.node_id:
            return None
        time = re.sub(r"(....)(..)(..)T(..)(..)", r"\1-\2-\3T\4:\5:", match["time"])
        made_ms = timestamps.parse(time)
        if made_ms is None or match["cluster"] not in {None, self._replica.cluster_id}:
            return None
        return _Saved(made_ms, name, is_whole=not match["incomplete"])

    def _target(self, name: str) -> Target:
        return age.encrypted(self._folder.target(name), self._settings.recipients)

    def _whole_backups(self) -> list[_Saved]:
        return [backup for backup in self._saved if backup.is_whole]

    def _due_in_seconds(self) -> float:
        """The time until the next backup. Repeating an incomplete one early would not help."""
        if not self._saved:
            return 0
        made_ms = self._saved[-1].made_ms
        own_id = self._replica.node_id
        members = sorted({own_id, *(member.id for member in self._replica.status().members)})
        pause = self.interval_seconds
        if len(members) > 1:
            pause = pause_seconds(made_ms / 1000, pause, turn=members.index(own_id) / len(members))
        return pause - _seconds_since(made_ms)

    def _format_age(self) -> str:
        return f"{self.age_seconds / 3600:.1f} hours old" if self._whole_backups() else "none"


def pause_seconds(made_at: float, interval: float, *, turn: float) -> float:
    """The time from one backup to the next, chosen so that the nodes' backups are staggered.

    *turn* is the node's offset within each interval, from 0 to 1. The pause is between half an
    interval and a whole one, so a node may need two backups to reach its offset.
    """
    until_turn = interval - (made_at - turn * interval) % interval
    return until_turn if until_turn >= interval / 2 else (until_turn + interval) / 2


def _seconds_since(time_ms: int) -> float:
    return max(0, wall_ms() - time_ms) / 1000
