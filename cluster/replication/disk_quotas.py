"""Keeps each member's disk quota in the replicated state. It does not measure any disk.

Every member proposes its own quota, and the leader removes those of former members. So a quota
still applies while its node is down, whichever node leads.

A lower quota removes tasks on all nodes, and a measurement can be low by accident, for example
if the disk also holds an old copy of the data. So a node never proposes a measured quota that
would remove tasks.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable
from typing import Any

from quorate.base.errors import NotCommitted
from quorate.base.timeouts import PROPOSE_TIMEOUT_SECONDS
from quorate.cluster.raft.driver import Driver
from quorate.cluster.replication.proposals import Proposals
from quorate.cluster.settings import ReplicaSettings
from quorate.cluster.state_machine.commands import Command, Tick
from quorate.cluster.state_machine.disk.part import SetDiskQuota
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.memory import disk_quota
from quorate.cluster.state_machine.records.disk_use import RESERVED_BYTES, capacity_of
from quorate.cluster.state_machine.state import State

logger = logging.getLogger(__name__)

# A cluster counts as empty while its tasks fill at most 1/EMPTY_PARTS of the space for tasks.
EMPTY_PARTS = 64
# Measurements of equal disks differ a little. The alert `QuorateNodeTooSmall` tolerates the same.
_TOLERATED_SHARE = 0.95


def harmless_quota(state: State, node: str, measured: int) -> int:
    """The quota that *node* may propose: *measured*, or more if that could remove tasks."""
    quotas = state.disk.quotas
    used = disk_quota.used(state)
    if node not in quotas and used <= capacity_of(measured) // EMPTY_PARTS:
        return measured
    if quotas:
        return max(measured, min(quotas.values()))
    # A restored or upgraded cluster has tasks but no quota. Pick one whose space they fill to 3/4.
    return max(measured, 2 * used + min(RESERVED_BYTES, 2 * used))


class DiskQuotas:
    """Proposes one correction at a time, until the state has the members' current quotas."""

    def __init__(
        self, driver: Driver, machine: StateMachine, proposals: Proposals, settings: ReplicaSettings
    ) -> None:
        self._engine = driver.engine
        self._machine = machine
        self._proposals = proposals
        self._settings = settings
        self._is_proposing = False
        self._has_warned = False

    def poll(self) -> None:
        """Propose a correction if one is needed. Called often, on all nodes."""
        if self._is_proposing or self._machine.has_old_rules:
            return
        command = self._correction()
        if command is None:
            self._warn_if_too_small()
        elif self._settings.is_disk_measured:
            # A node that replays the log sees the past, in which the cluster may have been empty.
            # Its state is current once it has applied a command of its own.
            self._propose(Tick(), then=self._correct)
        else:
            self._propose(command)

    def _correct(self) -> None:
        if (command := self._correction()) is not None:
            self._propose(command)

    def _correction(self) -> SetDiskQuota | None:
        engine, state = self._engine, self._machine.state
        members = [member.id for member in engine.configuration.members]
        quota = self._settings.disk_bytes_max
        if quota is not None and self._settings.is_disk_measured:
            quota = harmless_quota(state, engine.node_id, quota)
        if engine.node_id in members and state.disk.quotas.get(engine.node_id) != quota:
            return SetDiskQuota(engine.node_id, quota)
        former = [node for node in state.disk.quotas if node not in members]
        return SetDiskQuota(former[0], None) if former and engine.is_serving else None

    def _propose(self, command: Command[Any], then: Callable[[], None] = lambda: None) -> None:
        def ended(proposal: asyncio.Future[Any]) -> None:
            self._is_proposing = False
            if proposal.exception() is None:  # After a failure, the next `poll` starts again.
                then()

        if self._engine.leader is None:
            return
        with contextlib.suppress(NotCommitted):
            self._proposals.add(command, PROPOSE_TIMEOUT_SECONDS).add_done_callback(ended)
            self._is_proposing = True

    def _warn_if_too_small(self) -> None:
        measured = self._settings.disk_bytes_max
        replicated = self._machine.state.disk.quotas.get(self._engine.node_id)
        if self._has_warned or measured is None or replicated is None:
            return
        if measured >= _TOLERATED_SHARE * replicated:
            return
        self._has_warned = True
        logger.warning(
            "this node has measured a disk quota of %d bytes, but the cluster keeps its quota of "
            "%d, so this disk may fill up. Free some space and restart the node, or give "
            "--disk-bytes-max as a size, which may remove finished tasks on all nodes",
            measured,
            replicated,
        )
