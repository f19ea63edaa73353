"""The node that the leader is about to add, while it catches up without a vote.

Copying may take any time, but no request waits that long. So the node goes on copying between two
requests. It becomes a member only while one waits, so a request that was refused has added nothing.
"""

from __future__ import annotations

import asyncio
from typing import NamedTuple

from quorate.cluster.raft.driver import Driver

_PROGRESS_BYTES = 4_096  # Less than this is chatter, and no part of a snapshot or of a body.


class Joining(NamedTuple):
    """How far a new node has come."""

    id: str
    copied_bytes: int  # Of snapshots and bodies, since it connected.
    match_index: int


class Newcomer:
    """At most one node that catches up. Only the leader has one."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self.id: str | None = None
        self._address = ""
        self._timer: asyncio.TimerHandle | None = None

    def admit(self, node_id: str, address: str) -> None:
        """Let this node catch up, in place of any other. If it does so already, it goes on."""
        self._cancel_timer()
        if (node_id, address) != (self.id, self._address):
            self.dismiss()
            self.id, self._address = node_id, address
            self._driver.learn(node_id, address)

    def dismiss(self) -> None:
        """Stop sending to the node, unless it has become a member."""
        self._cancel_timer()
        if self.id is not None:
            self._driver.unlearn(self.id)
        self.id = None

    def dismiss_after(self, seconds: float) -> None:
        """Dismiss the node, unless it is admitted again within this time."""
        if self.id is not None:
            self._timer = asyncio.get_running_loop().call_later(seconds, self.dismiss)

    def progress(self) -> Joining | None:
        """How far the node has come; None if there is none, or if this node no longer leads."""
        if self.id is None or not self._driver.engine.is_leader:
            return None
        connection = self._driver.mesh.connections.get(self.id)
        copied_bytes = 0 if connection is None else connection.copied_bytes
        return Joining(self.id, copied_bytes, self._driver.engine.match_index(self.id) or 0)

    def has_moved_since(self, before: Joining | None) -> bool:
        """Whether the node has received anything since `progress` returned *before*."""
        now = self.progress()
        if now is None or before is None:
            return False
        is_reconnected = now.copied_bytes < before.copied_bytes  # It then counts from zero.
        copied_bytes = now.copied_bytes - (0 if is_reconnected else before.copied_bytes)
        return copied_bytes >= _PROGRESS_BYTES or now.match_index > before.match_index

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None
