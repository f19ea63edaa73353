"""Exchanges reports in which each node tells the others what it knows about every node's disk.

Each side of a new connection first sends such a report. A starting node neither votes nor
replicates until every other member has reported. By then it knows whether its disk was restored
from an older copy. That check is in `disk_copies.py`.

The wait for reports has a timeout, because a member may be down. All nodes may start at once, for
example after a power failure. If some of their disks are older copies, the slowest node may be the
only one that still has the newest tasks. So when all nodes start at once, the timeout is longer.
This longer timeout starts only once a majority has reported, because a minority could not make
progress anyway.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Any

from quorate.cluster.crash_points import reach
from quorate.cluster.errors import StorageMismatch, WireError
from quorate.cluster.raft.disk_records import parse_held, parse_records
from quorate.cluster.raft.engine import Engine
from quorate.cluster.transport.connection import PeerConnection
from quorate.cluster.transport.mesh import Mesh
from quorate.cluster.transport.wire import Channel, pack_frame

logger = logging.getLogger(__name__)

# Nodes that support at least this state machine version understand these reports.
DISKS_VERSION = 3
REMEMBER_SECONDS = 2.0  # How often changed records are saved and sent.

Frame = tuple[PeerConnection, Channel, Any]


class DiskExchange:
    """One node's side of the exchange. It also saves the node's records to the data directory."""

    def __init__(
        self,
        engine: Engine,
        mesh: Mesh,
        *,
        save: Callable[[bytes], None],
        begin: Callable[[list[Frame]], None],
        fail: Callable[[BaseException], None],
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._engine = engine
        self._mesh = mesh
        self._save = save  # Blocks until the records are durable.
        self._begin = begin
        self._fail = fail
        self._awaited: set[str] = set()  # Members that have not reported yet.
        self._early: list[Frame] = []  # Frames buffered during the wait for reports.
        self._timer: asyncio.TimerHandle | None = None
        self._deadline: asyncio.TimerHandle | None = None  # Ends the wait for reports.
        self._writing: asyncio.Future[None] | None = None
        self.is_waiting = True

    def start(self, *, is_new: bool) -> None:
        """Wait for the peers' reports, unless this disk is new and so cannot have lost data."""
        engine = self._engine
        if not is_new:
            members = (member.id for member in engine.configuration.members)
            self._awaited = {member for member in members if member != engine.node_id}
        self._timer = self._loop.call_later(REMEMBER_SECONDS, self._on_timer)
        self._start_when_ready()

    async def stop(self) -> None:
        """Save the records one last time."""
        for timer in (self._timer, self._deadline):
            if timer is not None:
                timer.cancel()
        if self._writing is not None:
            await asyncio.wait([self._writing])
        self._engine.remember()
        self._write()
        if self._writing is not None:
            await asyncio.wait([self._writing])

    def hold(self, connection: PeerConnection, channel: Channel, content: Any) -> None:
        """Buffer a frame that arrived while this node is waiting for the peers' reports."""
        self._early.append((connection, channel, content))

    def peer_connected(self, connection: PeerConnection) -> None:
        """Send this node's records before any other message.

        If the peer runs an older version of Quorate, it sends no records, so stop waiting for it.
        """
        assert connection.greeting is not None
        if connection.greeting.machine_version < DISKS_VERSION:
            self._heard(connection.peer, is_starting=False)
            return
        self._engine.remember()
        connection.write(self._frame())

    def received(self, connection: PeerConnection, content: Any) -> None:
        """Process a report.

        Raises:
            WireError: the message is invalid.
        """
        match content:
            case ["remembered", [int(term), int(index)], committed, list(rows), bool(is_starting)]:
                told = parse_held(committed), parse_records(rows)
                starts = self._engine.memory.start
                self._engine.told(connection.peer, (term, index), *told)
                if self._engine.memory.start != starts:
                    # The report changed this node's startup count (see `Memory.follow`), so send
                    # the updated records to all peers.
                    self._tell_all()
                # Save now, so that the record of the peer's latest startup is not lost.
                self._write()
                self._heard(connection.peer, is_starting=is_starting)
            case ["refused", str(reason)]:
                self._fail(StorageMismatch(reason))
            case _:
                raise WireError(f"invalid message about disks: {content!r:.80}")

    def _heard(self, peer: str, *, is_starting: bool) -> None:
        """Record that *peer* has reported. If *is_starting*, the peer also awaits reports."""
        self._awaited.discard(peer)
        members = self._engine.configuration.members
        if not is_starting:
            self._wait_for(self._engine.timing.election_max)
        elif len(members) - len(self._awaited) >= self._engine.configuration.votes_needed:
            self._wait_for(self._engine.timing.joint_start)
        self._start_when_ready()

    def _wait_for(self, seconds: float) -> None:
        """Limit the wait for missing reports to *seconds* from now."""
        until = self._loop.time() + seconds
        if self._awaited and (self._deadline is None or until < self._deadline.when()):
            if self._deadline is not None:
                self._deadline.cancel()
            self._deadline = self._loop.call_at(until, self._give_up)

    def _give_up(self) -> None:
        if self._awaited:
            logger.info(
                "starting without a report from %s: if this node's disk was restored from an "
                "older copy, that may go undetected",
                ", ".join(sorted(self._awaited)),
            )
            self._awaited.clear()
            self._start_when_ready()

    def _start_when_ready(self) -> None:
        """Start running Raft once all members have reported and the records are durable."""
        if not self.is_waiting or self._awaited:
            return
        self._write()
        if self._writing is None:
            reach("driver.before_taking_part")
            self.is_waiting = False
            self._tell_all()  # This shortens the wait of nodes that are still starting.
            early, self._early = self._early, []
            self._begin(
                [each for each in early if each[0] is self._mesh.connections.get(each[0].peer)]
            )

    def _on_timer(self) -> None:
        self._timer = self._loop.call_later(REMEMBER_SECONDS, self._on_timer)
        self._engine.remember()
        if self._engine.memory.is_changed and self._writing is None:
            self._tell_all()
            self._write()

    def _tell_all(self) -> None:
        frame = self._frame()
        for connection in self._mesh.connections.values():
            if (
                connection.greeting is not None
                and connection.greeting.machine_version >= DISKS_VERSION
            ):
                connection.write(frame)

    def _frame(self) -> bytes:
        engine = self._engine
        memory = engine.memory
        return pack_frame(
            Channel.DISKS,
            ["remembered", engine.end, memory.committed, memory.records(), self.is_waiting],
        )

    def _write(self) -> None:
        """Save the records if they changed, one write at a time."""
        if self._writing is None and self._engine.memory.is_changed:
            content = self._engine.memory.pack()
            self._writing = self._loop.run_in_executor(None, self._save, content)
            self._writing.add_done_callback(self._written)

    def _written(self, writing: asyncio.Future[None]) -> None:
        self._writing = None
        if (error := writing.exception()) is not None:
            # The node continues, because only the detection of old copies needs this file.
            logger.warning("cannot save what this node knows of the other nodes' disks: %s", error)
        self._start_when_ready()
