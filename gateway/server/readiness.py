"""Tells load balancers whether this node is up to date and can take requests.

After a restart, a node has to apply all committed entries since its last snapshot. To find out when
it has caught up, the node asks the leader for the commit index, as for a linearizable read.
"""

from __future__ import annotations

import asyncio
import contextlib

from quorate.base.errors import NoQuorum, NotCaughtUp, Overloaded
from quorate.cluster.raft.membership import LOST_MAJORITY, majority_is_lost
from quorate.cluster.replica import Replica
from quorate.gateway.delivery.notifier import Notifier

CHECK_SECONDS = 2.0  # Pause between two checks.
# The time limit for each of a check's two steps: reaching a leader, and catching up.
TIMEOUT_SECONDS = 30.0
# A node is ready only if it knows that it has applied all commits that are older than this.
BEHIND_SECONDS = 10.0
CATCHING_UP = "this node is catching up"


class Readiness:
    """How far this node is behind, for `/readyz` and `/metrics`."""

    def __init__(self, replica: Replica, notifier: Notifier) -> None:
        # Stays true once set. From then on, the counters in `/metrics` never decrease.
        self.has_caught_up = False
        self._replica = replica
        self._notifier = notifier
        self._complete_until = float("-inf")  # All entries committed before this time are applied.

    async def run(self) -> None:
        """Check repeatedly, until cancelled."""
        while True:
            with contextlib.suppress(NoQuorum, NotCaughtUp, Overloaded):
                await self._check()
            await asyncio.sleep(CHECK_SECONDS)

    def unready_reason(self) -> str | None:
        """Why this node should get no requests now; None if it should."""
        status = self._replica.status()
        if self._replica.is_out and status.trouble is not None:
            return f"this node has {status.trouble.message}"
        if status.lost_majority:
            return f"{majority_is_lost(status.lost_majority)}. See {LOST_MAJORITY}"
        if status.is_empty and status.leader is None:
            return (
                "this node has no data yet, and there is no leader to send it. If most members have"
                f" lost their disks, see {LOST_MAJORITY}"
            )
        if not status.has_quorum:
            return "no leader with a quorum is known"
        if status.is_disk_too_slow:
            return "this node's disk is too slow"
        if asyncio.get_running_loop().time() - self._complete_until > BEHIND_SECONDS:
            return CATCHING_UP
        return None

    async def _check(self) -> None:
        """Wait until this node has applied everything committed so far.

        Raises:
            NoQuorum, NotCaughtUp, Overloaded: the node was not ready in time.
        """
        if self._replica.is_out:
            return
        # The answer may arrive late, and may lack whatever was committed after the request.
        asked_at = asyncio.get_running_loop().time()
        index = await self._replica.committed_index(timeout_seconds=TIMEOUT_SECONDS)
        if not self.has_caught_up:
            self._notifier.count_after(index)
        await self._replica.wait_applied(index, timeout_seconds=TIMEOUT_SECONDS)
        self.has_caught_up = True
        self._complete_until = asked_at
