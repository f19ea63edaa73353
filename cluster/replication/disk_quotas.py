"""Keeps each member's disk quota in the replicated state. It does not measure any disk.

Every member proposes its own quota, and the leader removes those of former members. So a quota
still applies while its node is down, whichever node leads.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import Any

from quorate.cluster.errors import NotCommitted
from quorate.cluster.raft.driver import Driver
from quorate.cluster.replication.proposals import Proposals
from quorate.cluster.results import PROPOSE_TIMEOUT_SECONDS
from quorate.cluster.state_machine.disk.part import SetDiskQuota
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.records.disk_use import DISK_QUOTA_FROM


class DiskQuotas:
    """Proposes one correction at a time, until the state is right."""

    def __init__(
        self, driver: Driver, machine: StateMachine, proposals: Proposals, bytes_max: int | None
    ) -> None:
        self._engine = driver.engine
        self._machine = machine
        self._proposals = proposals
        self._bytes_max = bytes_max
        self._is_proposing = False

    def look(self) -> None:
        """Propose a correction if one is needed. Called often, on all nodes."""
        if self._is_proposing or self._machine.version < DISK_QUOTA_FROM:
            return
        command = self._correction()
        if command is None or self._engine.leader is None:
            return
        with contextlib.suppress(NotCommitted):
            self._proposals.add(command, PROPOSE_TIMEOUT_SECONDS).add_done_callback(self._ended)
            self._is_proposing = True

    def _correction(self) -> SetDiskQuota | None:
        engine, quotas = self._engine, self._machine.state.disk.quotas
        members = [member.id for member in engine.configuration.members]
        if engine.node_id in members and quotas.get(engine.node_id) != self._bytes_max:
            return SetDiskQuota(engine.node_id, self._bytes_max)
        former = [node for node in quotas if node not in members]
        return SetDiskQuota(former[0], None) if former and engine.is_serving else None

    def _ended(self, proposal: asyncio.Future[Any]) -> None:
        proposal.exception()  # After a failure, the next look proposes it again.
        self._is_proposing = False
