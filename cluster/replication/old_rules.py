"""Keeps a node from serving while its state has old rules, which only replay stored logs.

A leader of this version raises them with its first command (`upgrade.py`), so a request only has to
wait. A leader of the last release goes on serving under them, and then this node stops.
"""

from __future__ import annotations

import asyncio

from quorate.base.errors import (
    NoQuorum,
    NotCaughtUp,
    OutOfService,
    Overloaded,
    UnsupportedVersion,
)
from quorate.base.timeouts import PROPOSE_TIMEOUT_SECONDS
from quorate.base.values.rule_versions import (
    FIRST_VERSION,
    OLDEST_SERVED_RELEASE,
    OLDEST_SERVED_VERSION,
)
from quorate.cluster.bodies.peers import RunInBackground
from quorate.cluster.raft.driver import Driver
from quorate.cluster.replication.read_index import AppliedWaiters, ReadIndex
from quorate.cluster.state_machine.machine import StateMachine


class OldRules:
    """Waits for old rules to be raised, and notices if the leader will not do that."""

    def __init__(
        self,
        driver: Driver,
        machine: StateMachine,
        read_index: ReadIndex,
        applied: AppliedWaiters,
        run: RunInBackground,
    ) -> None:
        self._driver = driver
        self._engine = driver.engine
        self._machine = machine
        self._read_index = read_index
        self._applied = applied
        self._run = run  # If the work raises an exception, the node stops.
        self._checking: asyncio.Task[None] | None = None

    async def wait_until_raised(self, deadline: float) -> None:
        """Wait until this node has left the old rules. Raises as `AppliedWaiters.wait`."""
        while self._machine.has_old_rules:
            self._engine.want_entries()
            await self._applied.wait(self._engine.applied_index + 1, deadline)

    def check_leader(self) -> None:
        """On a follower, stop the node if the leader serves under old rules. Called often."""
        if self._may_keep_old_rules() and (self._checking is None or self._checking.done()):
            self._checking = self._run(self._refuse_once_caught_up())

    def _may_keep_old_rules(self) -> bool:
        leader = self._driver.leader_connection
        if leader is None or leader.handshake is None:
            return False
        is_last_release = leader.handshake.machine_version == OLDEST_SERVED_VERSION
        is_new_cluster = self._machine.version == FIRST_VERSION  # Every release raises that itself.
        return is_last_release and self._machine.has_old_rules and not is_new_cluster

    async def _refuse_once_caught_up(self) -> None:
        """Until this node has caught up, the old rules may be those of entries that it replays."""
        term = self._engine.term
        deadline = asyncio.get_running_loop().time() + PROPOSE_TIMEOUT_SECONDS
        try:
            await self._applied.wait(await self._read_index.index(deadline), deadline)
        except (NoQuorum, NotCaughtUp, OutOfService, Overloaded):
            return  # The next check tries again.
        if self._engine.term == term and self._may_keep_old_rules():
            raise UnsupportedVersion(
                f"the leader runs Quorate {OLDEST_SERVED_RELEASE}, but the upgrade to that release "
                f"was not finished: the cluster still has version {self._machine.version} of the "
                f"rules. Start this node with {OLDEST_SERVED_RELEASE}, run `quorate cluster "
                "upgrade`, and then upgrade it again. Or stop all nodes, install this version on "
                "each, and start them"
            )
