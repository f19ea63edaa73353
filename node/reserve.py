"""Keeps disk space in reserve, so that a node whose disk is full can still start and delete tasks.

The reserve is a file that holds no data. A start needs space to rewrite the end of the log, and
deleted tasks leave the disk only after a snapshot, which needs space too.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import shutil
import sys
from collections.abc import AsyncIterator
from pathlib import Path

from quorate.base.errors import QuorateError
from quorate.base.system.files import allocate, open_append
from quorate.cluster.raft.storage import RESERVE_FILE
from quorate.cluster.replica import Replica
from quorate.cluster.replication.status import Usage

POLL_SECONDS = 1.0
STEP_BYTES = 4 << 20  # The reserve grows in such steps.
QUOTA_PARTS = 6  # It is at most this part of the quota, and fits beside the default quota.
SPARE_BYTES = 256 << 10  # It leaves this much free, for elections and the commands that delete.
DELETED_BYTES = 1 << 20  # On a full disk, a snapshot is due once this much was deleted.
COLLECT_SECONDS = 2.0  # How long the space stays free after that snapshot, to rewrite packs.

_log = logging.getLogger(__name__)


class Reserve:
    """One node's reserve. It refuses submissions while the disk has little more space than that."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._file = replica.settings.data / RESERVE_FILE
        self._is_short = False
        self._log_last = -1  # The log's last index at the previous check; -1 lets the reserve grow.
        self._stored_most = 0  # The most that tasks have taken since space was last freed.

    @contextlib.asynccontextmanager
    async def kept(self) -> AsyncIterator[None]:
        """Keep the reserve. It stays afterwards, until the next start removes it."""
        await self._check_space()  # At once, before the replayed log takes the space.
        keeping = asyncio.create_task(self._keep())
        try:
            yield
        finally:
            keeping.cancel()
            await asyncio.gather(keeping, return_exceptions=True)

    async def _keep(self) -> None:
        while True:
            await asyncio.sleep(POLL_SECONDS)
            await self._check_space()

    async def _check_space(self) -> None:
        """Free the space of deleted tasks, grow the reserve, and refuse or accept submissions."""
        try:
            usage = self._replica.usage()
            self._stored_most = max(self._stored_most, usage.stored_bytes)
            if self._is_short and usage.stored_bytes + DELETED_BYTES <= self._stored_most:
                await self._free_deleted()
                self._stored_most = usage.stored_bytes
                self._log_last = -1
            # The reserve grows only while the log does, because only then can a full disk stop the
            # node. A node that waits for a snapshot needs the space itself.
            may_grow = usage.log_last != self._log_last
            self._log_last = usage.log_last
            wanted = self._wanted_bytes(usage)
            space = await asyncio.to_thread(_hold, self._file, wanted if may_grow else 0)
        except (OSError, QuorateError) as error:
            _log.debug("cannot keep the reserve of disk space: %s", error)
        else:
            margin = wanted // 4  # Submissions stop before the reserve is all that is left.
            self._set_short(space, is_short=space < wanted + margin)

    def _wanted_bytes(self, usage: Usage) -> int:
        """Space for the next snapshot, which also carries the bodies that are only in the log."""
        steps = (2 * usage.snapshot_bytes + usage.log_bytes) // STEP_BYTES + 2
        quota = self._replica.settings.disk_bytes_max or sys.maxsize
        return min(steps * STEP_BYTES, quota // QUOTA_PARTS)

    async def _free_deleted(self) -> None:
        """Give up the reserve, and use its space for a snapshot, which `copy` causes."""
        await asyncio.to_thread(self._file.unlink, missing_ok=True)
        with contextlib.suppress(QuorateError):  # A snapshot that fails has logged why.
            async with self._replica.copy():
                pass
        await asyncio.sleep(COLLECT_SECONDS)

    def _set_short(self, space: int, *, is_short: bool) -> None:
        if is_short == self._is_short:
            return
        self._is_short = is_short
        problem = (
            f"the disk of {self._replica.node_id} is nearly full, so this node accepts no new "
            "tasks; free some space, or delete tasks"
        )
        self._replica.refuse_submissions(problem if is_short else None)
        if is_short:
            _log.warning("%s (%d bytes are left, with the reserve)", problem, space)
        else:
            _log.info("the disk has room again, so this node accepts new tasks")


def _hold(file: Path, wanted: int) -> int:
    """Let *file* grow towards *wanted* bytes. Return its size plus the free space."""
    disk = shutil.disk_usage(file.parent)
    if not disk.total:  # Some network file systems report no sizes.
        return sys.maxsize
    descriptor = open_append(file)
    try:
        held = os.fstat(descriptor).st_size
        more = min(wanted - held, disk.free - SPARE_BYTES)
        if more > 0:
            allocate(descriptor, held, more)
    finally:
        os.close(descriptor)
    return held + disk.free
