"""Lets the nodes write snapshots one at a time, so that a majority always runs at full speed.

Each node tells the leader whether it is idle, waiting or writing. When no node is writing, the
leader lets the longest-waiting node start. This order is not persisted, and safety must not depend
on it: after a change of leader, two nodes may write at once.
"""

from __future__ import annotations

from typing import Any

from quorate.base.errors import WireError
from quorate.cluster.raft.driver import Driver
from quorate.cluster.transport.wire import Channel

# The stages that a node goes through to take a snapshot.
IDLE = "idle"
WAITING = "waiting"
WRITING = "writing"


class SnapshotTurns:
    """Asks the leader for permission to write a snapshot. On the leader, grants permission."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._engine = driver.engine
        self.reported = IDLE
        self.has_turn = False  # Whether this node may now start the snapshot it is waiting for.
        # On the leader: the nodes that are not idle, in the order of their reports.
        self._stages: dict[str, str] = {}

    def report(self, stage: str) -> None:
        """Report this node's snapshot stage to the leader if it has changed. Called often."""
        if stage != self.reported:
            self.reported = stage
            self.has_turn = False
            self._tell_leader(stage)

    def leader_changed(self) -> None:
        """Forget which nodes are waiting or writing. The next `report` informs the new leader."""
        self._stages.clear()
        self.reported = IDLE
        self.has_turn = False

    def peer_disconnected(self, peer: str) -> None:
        """Stop waiting for *peer*."""
        self._note(peer, IDLE)

    def message(self, peer: str, content: list[Any]) -> None:
        """Process a follower's stage or the leader's grant. Raises `WireError` if it is invalid."""
        match content:
            case ["stage", stage] if stage in (IDLE, WAITING, WRITING):
                self._note(peer, stage)
            case ["turn"]:
                self.has_turn = self.reported == WAITING
            case _:
                raise WireError(f"invalid message about snapshot scheduling: {content!r:.80}")
        self._driver.wake()

    def _tell_leader(self, stage: str) -> None:
        leader = self._driver.leader_connection
        if self._engine.is_leader:
            self._note(self._engine.node_id, stage)
        elif leader:
            self._driver.tell(leader.peer, ["stage", stage], channel=Channel.SNAPSHOT)

    def _note(self, node_id: str, stage: str) -> None:
        self._stages.pop(node_id, None)
        if stage != IDLE:
            self._stages[node_id] = stage
        if self._stages and WRITING not in self._stages.values():
            self._give_turn(next(iter(self._stages)))

    def _give_turn(self, node_id: str) -> None:
        self._stages[node_id] = WRITING
        if node_id == self._engine.node_id:
            self.has_turn = True
        else:
            self._driver.tell(node_id, ["turn"], channel=Channel.SNAPSHOT)
