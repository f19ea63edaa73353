"""Records *marks*: hashes of this node's state at certain log entries, for comparison with peers.

All nodes mark the same entries, because they choose them by the cluster time in the log. Most marks
are the state machine's running hash, which covers only events and the codes of refusals. So now and
then, all nodes also take a snapshot at the same entry, and use a digest of that file as a mark.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from hashlib import blake2b

import msgpack

from quorate.base.backups import body_frames
from quorate.base.errors import StorageError
from quorate.cluster.agreement.verdicts import RUNNING, WHOLE, Place
from quorate.cluster.raft.driver import Driver
from quorate.cluster.snapshots.compaction import Snapshots
from quorate.cluster.snapshots.copies import SnapshotCopy
from quorate.cluster.state_machine.machine import HASH_BYTES, StateMachine

MARK_MS = 500  # The first entry in each such period gets a mark.
# Enough for ten seconds or more. A node that lags further is compared once it has caught up.
MARKS_MAX = 40
# The digest skips these sections. The running hash covers events, whose texts may vary by release.
_NOT_COMPARED = ("ring", "events")
_HEAD_BYTES = 128  # The number and the name of a section are within this many bytes.


class Marks:
    """Records the marks while entries are applied."""

    def __init__(
        self, driver: Driver, machine: StateMachine, snapshots: Snapshots, *, whole_seconds: float
    ) -> None:
        self._driver = driver
        self._engine = driver.engine
        self._machine = machine
        self._snapshots = snapshots
        self._whole_ms = max(1, round(whole_seconds * 1000))
        self._running: dict[Place, bytes] = {}  # The oldest first.
        self._whole: dict[Place, bytes] = {}  # Only the newest.
        self._digesting: asyncio.Task[None] | None = None
        self.restart()

    def restart(self) -> None:
        """Forget all marks, because the state was replaced."""
        self._running.clear()
        self._whole = {}
        if self._digesting is not None:
            self._digesting.cancel()
        self._running_due_ms = self._next_period_ms(MARK_MS)
        self._whole_due_ms = self._next_period_ms(self._whole_ms)

    def entry_applied(self) -> None:
        """Record a mark if the entry that the machine has just applied begins a period."""
        now_ms = self._machine.cluster_time_ms
        if now_ms >= self._running_due_ms:
            self._running_due_ms = self._next_period_ms(MARK_MS)
            self.note()
        if now_ms >= self._whole_due_ms:
            self._whole_due_ms = self._next_period_ms(self._whole_ms)
            self._begin_digest()

    def all(self) -> dict[Place, bytes]:
        """The marks of both kinds."""
        return self._running | self._whole

    def note(self) -> None:
        """Mark the newest entry. In an idle cluster, that is the same entry on all nodes."""
        self._running[self._place(RUNNING)] = self._machine.state_hash
        if len(self._running) > MARKS_MAX:
            del self._running[next(iter(self._running))]

    def _next_period_ms(self, period_ms: int) -> int:
        return (self._machine.cluster_time_ms // period_ms + 1) * period_ms

    def _place(self, kind: str) -> Place:
        return kind, self._machine.applied_index, self._machine.applied_term

    def _begin_digest(self) -> None:
        """Take a snapshot to digest, unless one is in progress: two would need more memory."""
        if len(self._engine.configuration.members) < 2:
            return
        taking = self._snapshots.take_if_idle()
        if taking is not None:
            # All nodes must digest the state at this very entry. So apply no further entries until
            # the first step of *taking* has copied the state. The callback runs after that step.
            self._engine.stop_index = self._machine.applied_index + 1
            asyncio.get_running_loop().call_soon(self._resume_applying)
            if self._digesting is not None:
                self._digesting.cancel()
            self._digesting = self._snapshots.run(self._digest(taking, self._place(WHOLE)))

    def _resume_applying(self) -> None:
        if not self._engine.is_out:  # A node that is out of service must stay stopped.
            self._engine.stop_index = math.inf
            self._driver.wake()

    async def _digest(self, taking: asyncio.Task[None], place: Place) -> None:
        await asyncio.shield(taking)  # Cancelling the digest must not cancel the snapshot.
        _, index, _ = place
        if self._snapshots.newest_index() != index:
            return
        with contextlib.suppress(StorageError):  # The snapshots report and repair damage.
            async with self._snapshots.kept(index) as copy:
                self._whole = {place: await digest_of(copy)}


async def digest_of(copy: SnapshotCopy) -> bytes:
    """A digest of the state in a snapshot, without what may differ between healthy nodes."""
    digest = blake2b(digest_size=HASH_BYTES)
    contents = copy.contents()
    await anext(contents)  # Skip the first frame, which has the log position and the members.
    async for content in contents:
        if not body_frames.is_section(content):
            continue
        head = msgpack.Unpacker()
        head.feed(content[:_HEAD_BYTES])
        head.read_array_header()
        head.skip()  # The section's number depends on the sections that are left out.
        start = head.tell()
        if head.unpack() not in _NOT_COMPARED:
            digest.update(content[start:])
    return digest.digest()
