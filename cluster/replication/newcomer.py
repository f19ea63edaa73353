"""The node that the leader is about to add, while it catches up without a vote.

Copying the cluster's data may take longer than a request can wait. So the new node keeps copying
between two requests to add it. It becomes a member only while such a request is waiting, so a
refused request has added no member.
"""

from __future__ import annotations

import asyncio
from typing import NamedTuple

from quorate.cluster.raft.driver import Driver

_PROGRESS_BYTES = 4_096  # Fewer bytes are only control messages, not snapshot or body data.


class Joining(NamedTuple):
    """The progress of a node that is catching up."""

    id: str
    copied_bytes: int  # Bytes of snapshots and bodies that were sent on the current connection.
    match_index: int


class Newcomer:
    """Tracks the node that is catching up. There is at most one, and only on the leader."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self.id: str | None = None
        self._address = ""
        self._timer: asyncio.TimerHandle | None = None

    def admit(self, node_id: str, address: str) -> None:
        """Let *node_id* start or continue to catch up. It replaces any other new node."""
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
        """The new node's progress; None if there is no new node, or this node no longer leads."""
        if self.id is None or not self._driver.engine.is_leader:
            return None
        connection = self._driver.mesh.connections.get(self.id)
        copied_bytes = 0 if connection is None else connection.copied_bytes
        return Joining(self.id, copied_bytes, self._driver.engine.match_index(self.id) or 0)

    def has_progressed_since(self, before: Joining | None) -> bool:
        """Whether the node has received anything since `progress` returned *before*."""
        now = self.progress()
        if now is None or before is None:
            return False
        is_reconnected = now.copied_bytes < before.copied_bytes  # The count restarts at zero.
        copied_bytes = now.copied_bytes - (0 if is_reconnected else before.copied_bytes)
        return copied_bytes >= _PROGRESS_BYTES or now.match_index > before.match_index

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None
