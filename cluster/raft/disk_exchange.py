"""Exchanges reports in which each node tells the others what it knows about every node's disk.

Each side of a new connection first sends such a report. A starting node neither votes nor
replicates until every other member has reported. By then it knows whether its disk was restored
from an older copy. That check is in `disk_copies.py`.

The wait for reports has a timeout, because a member may be down. All nodes may start at once, for
example after a power failure. If some of their disks are older copies, the slowest node may be the
only one that still has the newest tasks. So when all nodes start at once, the timeout is longer.
This longer timeout starts only once a majority has reported, because a minority could not make
progress anyway. After the timeout, a node takes part in Raft. But if a report has shown that its
disk is an older copy, it still does not vote, and it tells its peers which members it waits for.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Any

from quorate.base.crash_points import reach
from quorate.base.errors import StorageMismatch, WireError
from quorate.cluster.raft.disk_records import parse_held, parse_records
from quorate.cluster.raft.engine import Engine
from quorate.cluster.transport.connection import PeerConnection
from quorate.cluster.transport.mesh import Mesh
from quorate.cluster.transport.wire import Channel, pack_frame

logger = logging.getLogger(__name__)

SAVE_SECONDS = 2.0  # How often changed records are saved and sent.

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
        self._is_joint_start = True  # Whether every peer that has reported was starting too.
        self._waits: dict[str, tuple[str, ...]] = {}  # What each node last said that it waits for.
        self.is_waiting = True

    def waits_for(self, node_id: str) -> tuple[str, ...]:
        """The members without which *node_id* does not vote; empty if it is not connected."""
        if node_id == self._engine.node_id:
            return self._engine.waits_for
        return self._waits.get(node_id, ()) if node_id in self._mesh.connections else ()

    def continue_without(self, member: str) -> None:
        """Tell this node and all connected nodes to stop waiting for *member*."""
        self._send_to_all(["continue_without", member])
        self._continue_without(member)

    def _continue_without(self, member: str) -> None:
        self._engine.continue_without(member)
        self._save_if_changed()
        self._announce_waits()

    def start(self, *, is_new: bool) -> None:
        """Wait for the peers' reports, unless this disk is new and so cannot have lost data."""
        engine = self._engine
        if not is_new:
            members = engine.configuration.members
            self._awaited = {member.id for member in members if member.id != engine.node_id}
        self._timer = self._loop.call_later(SAVE_SECONDS, self._on_timer)
        self._start_when_ready()

    async def stop(self) -> None:
        """Save the records one last time."""
        for timer in (self._timer, self._deadline):
            if timer is not None:
                timer.cancel()
        if self._writing is not None:
            await asyncio.wait([self._writing])
        self._engine.update_records()
        self._save_if_changed()
        if self._writing is not None:
            await asyncio.wait([self._writing])

    def hold(self, connection: PeerConnection, channel: Channel, content: Any) -> None:
        """Buffer a frame that arrived while this node is waiting for the peers' reports."""
        self._early.append((connection, channel, content))

    def peer_connected(self, connection: PeerConnection) -> None:
        """Send this node's records before any other message."""
        self._engine.update_records()
        connection.write(pack_frame(Channel.DISKS, self._report()))
        self._waits.pop(connection.peer, None)
        if waits := self._waits.get(self._engine.node_id):
            connection.write(pack_frame(Channel.DISKS, ["waits_for", waits]))

    def received(self, connection: PeerConnection, content: Any) -> None:
        """Process a report or another message about disks. Raises `WireError` if it is invalid."""
        match content:
            case ["remembered", [int(term), int(index)], committed, list(rows), bool(is_starting)]:
                held = parse_held(committed)
                records = parse_records(rows)
                starts = self._engine.memory.start
                self._engine.process_report(connection.peer, (term, index), held, records)
                if self._engine.memory.start != starts:
                    # The report changed this node's startup count (see `Memory.follow`), so send
                    # the updated records to all peers.
                    self._broadcast_report()
                # Save now, so that the record of the peer's latest startup is not lost.
                self._save_if_changed()
                self._heard(connection.peer, is_starting=is_starting)
            case ["waits_for", list(members)] if all(isinstance(member, str) for member in members):
                self._waits[connection.peer] = tuple(members)
            case ["continue_without", str(member)]:
                self._continue_without(member)
            case ["refused", str(reason)]:
                self._fail(StorageMismatch(reason))
            case _:
                raise WireError(f"invalid message about disks: {content!r:.80}")

    def _heard(self, peer: str, *, is_starting: bool) -> None:
        """Record that *peer* has reported. If *is_starting*, the peer also awaits reports."""
        self._awaited.discard(peer)
        members = self._engine.configuration.members
        if not is_starting:
            self._is_joint_start = False
            self._wait_for(self._engine.timing.election_max)
        elif len(members) - len(self._awaited) >= self._engine.configuration.votes_needed:
            self._wait_for(self._engine.timing.joint_start)
        self._start_when_ready()
        self._announce_waits()

    def _announce_waits(self) -> None:
        """If the members that this node waits for have changed, log them and tell the peers."""
        waits = self._engine.waits_for
        if self.is_waiting or waits == self._waits.get(self._engine.node_id, ()):
            return
        self._waits[self._engine.node_id] = waits
        self._send_to_all(["waits_for", waits])
        for member in waits:
            logger.warning(
                "this node does not vote until %s is back, which may have the only copy of some "
                "tasks. If it is gone for good, run: quorate cluster continue-without %s",
                member, member,
            )  # fmt: skip

    def _wait_for(self, seconds: float) -> None:
        """Limit the wait for missing reports to *seconds* from now. An earlier deadline stays."""
        until = self._loop.time() + seconds
        if self._awaited and (self._deadline is None or until < self._deadline.when()):
            if self._deadline is not None:
                self._deadline.cancel()
            self._deadline = self._loop.call_at(until, self._give_up)

    def _give_up(self) -> None:
        if not self._awaited:
            return
        if not self._engine.memory.is_unverified:
            logger.info(
                "starting without a report from %s: if this node's disk was restored from an "
                "older copy, that may go undetected",
                ", ".join(sorted(self._awaited)),
            )
            if self._is_joint_start:  # Otherwise a running peer has reported the recent terms.
                self._engine.skip_terms()
        self._awaited.clear()
        self._start_when_ready()

    def _start_when_ready(self) -> None:
        """Start running Raft once all members have reported and the records are durable."""
        if not self.is_waiting or self._awaited:
            return
        self._save_if_changed()
        if self._writing is None:  # Otherwise `_on_saved` calls this again.
            reach("driver.before_taking_part")
            self.is_waiting = False
            self._broadcast_report()  # This shortens the wait of nodes that are still starting.
            self._announce_waits()
            early, self._early = self._early, []
            current = self._mesh.connections  # Frames from older connections are dropped.
            self._begin([frame for frame in early if frame[0] is current.get(frame[0].peer)])

    def _on_timer(self) -> None:
        self._timer = self._loop.call_later(SAVE_SECONDS, self._on_timer)
        self._engine.update_records()
        self._announce_waits()
        if self._engine.memory.is_changed and self._writing is None:
            self._broadcast_report()
            self._save_if_changed()

    def _broadcast_report(self) -> None:
        self._send_to_all(self._report())

    def _send_to_all(self, content: list[Any]) -> None:
        frame = pack_frame(Channel.DISKS, content)
        for connection in self._mesh.connections.values():
            connection.write(frame)

    def _report(self) -> list[Any]:
        engine, memory = self._engine, self._engine.memory
        return ["remembered", engine.end, memory.committed, memory.records(), self.is_waiting]

    def _save_if_changed(self) -> None:
        """Save the records if they changed, one write at a time."""
        if self._writing is None and self._engine.memory.is_changed:
            content = self._engine.memory.pack()
            self._writing = self._loop.run_in_executor(None, self._save, content)
            self._writing.add_done_callback(self._on_saved)

    def _on_saved(self, writing: asyncio.Future[None]) -> None:
        self._writing = None
        if (error := writing.exception()) is not None:
            # The node continues, because only the detection of old copies needs this file.
            logger.warning("cannot save what this node knows of the other nodes' disks: %s", error)
        self._start_when_ready()
