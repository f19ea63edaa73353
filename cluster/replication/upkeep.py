"""The leader's upkeep: suspends workers, corrects the clock and raises the version of the rules.

The leader compares the members' connections and clocks with the replicated state, and proposes one
command at a time. It transfers leadership if its own clock is wrong or its own disk is slow.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable
from functools import partial
from typing import Any

from quorate.cluster import codec
from quorate.cluster.clock import FAR_OFF_MS, MajorityClock
from quorate.cluster.raft.disk_speed import Outpaced
from quorate.cluster.raft.driver import Driver
from quorate.cluster.raft.log import REGULAR
from quorate.cluster.replication.membership_changes import MembershipChanges
from quorate.cluster.replication.sequencer import Duty, Sequencer
from quorate.cluster.replication.upgrade import Upgrade
from quorate.cluster.state_machine.archive.records import Archive, ArchiveSettings
from quorate.cluster.state_machine.archiving.part import SetArchive
from quorate.cluster.state_machine.commands import Command, Tick
from quorate.cluster.state_machine.idempotency.records import Keys
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.scheduling.commands import ResumeNode, SuspendNode
from quorate.cluster.state_machine.tasks.commands import SetKeyRetention
from quorate.cluster.state_machine.tasks.queries import GetCounts

logger = logging.getLogger(__name__)

# If the leader hears nothing from a node for this long, it suspends the workers that are connected
# to that node. Nodes ping twice a second.
SILENCE_SECONDS = 1.0
# While tasks are pending, the leader appends a `Tick` after a period of this length with no entry.
QUIET_SECONDS = 5.0
# For this fraction of `erase_seconds`, an entry with users' data may stay the last one of the log.
_NEWEST_SHARE = 1 / 12
_POLL_SECONDS = 0.1
_TRANSFER_PAUSE_SECONDS = 5.0  # Seconds between two attempts to transfer leadership.


class Upkeep:
    """The leader's periodic checks. They do not run on a follower."""

    def __init__(
        self,
        driver: Driver,
        machine: StateMachine,
        *,
        sequencer: Sequencer,
        clock: MajorityClock,
        membership_changes: MembershipChanges,
        upgrade: Upgrade,
        key_retention_ms: int,
        archive: ArchiveSettings,
        erase_seconds: float,
    ) -> None:
        self._driver = driver
        self._engine = driver.engine
        self._machine = machine
        self._sequencer = sequencer
        self._clock = clock
        self._membership_changes = membership_changes
        self._upgrade = upgrade
        self._key_retention_ms = key_retention_ms
        self._archive = archive
        self._loop = asyncio.get_running_loop()
        self._heard_at: dict[str, float] = {}  # The event-loop time of each node's last message.
        self._began_at = 0.0
        self._next_poll_at = 0.0
        self._next_transfer_at = 0.0
        self._quiet_until = 0.0
        self._quiet_index = 0  # The applied index when the current period began.
        self._newest_seconds = erase_seconds * _NEWEST_SHARE
        self._newest_index = 0  # The last entry of the log at the last check.
        self._newest_until = math.inf  # When another entry must follow that one.
        driver.disk_speed.on_outpaced = self._transfer_from_slow_disk

    def begin(self) -> None:
        """On becoming leader, restart the silence timeout of every disconnected node."""
        self._heard_at.clear()
        self._began_at = self._next_poll_at = self._loop.time()

    def poll(self) -> None:
        """As the leader, check the nodes and clocks regularly, and propose a command if needed."""
        now = self._loop.time()
        if now < self._next_poll_at:
            return
        self._next_poll_at = now + _POLL_SECONDS
        attempt = self._sequencer.failures.attempt
        attempt("following the clocks", self._sequencer.follow_clock)
        attempt("checking this host's clock", partial(self._transfer_if_clock_is_wrong, now))
        attempt("watching the nodes", self._watch_nodes)
        decisions: dict[str, Callable[[], Command[Any] | None]] = {
            "upgrading the rules": self._upgrade.decision,
            "suspending silent nodes": partial(self._suspension, now),
            "setting the retention of keys": self._key_retention,
            "configuring the archive": self._archive_settings,
            "recording the time": partial(self._tick_if_quiet, now),
            "releasing the last entry": partial(self._tick_after_data, now),
        }
        for work, decision in decisions.items():
            if attempt(work, partial(self._propose, decision)):
                return

    def _propose(self, decision: Callable[[], Command[Any] | None]) -> bool:
        """Propose the result of *decision* unless the duty is busy. Return whether there is one."""
        command = decision()
        if command is not None:
            self._sequencer.decide(Duty.UPKEEP, command)
        return command is not None

    def _watch_nodes(self) -> None:
        for node, connection in self._driver.mesh.connections.items():
            self._heard_at[node] = max(self._heard_at.get(node, 0.0), connection.heard_at)
        for node in self._machine.worker_nodes:
            self._engine.note_clients(node)

    def _transfer_if_clock_is_wrong(self, now: float) -> None:
        """Transfer leadership to a member with a correct clock if this host's clock is far off."""
        if now < self._next_transfer_at or abs(self._clock.own_error_ms()) <= FAR_OFF_MS:
            return
        self._next_transfer_at = now + _TRANSFER_PAUSE_SECONDS
        peers = self._clock.right_peers()
        if peers:
            logger.warning(
                "the clock of this host is %.0f s off; transferring leadership to another member",
                self._clock.own_error_ms() / 1000,
            )
            self._membership_changes.start_transfer(peers)

    def _transfer_from_slow_disk(self, outpaced: Outpaced) -> None:
        """Transfer leadership to the fastest member that will not pass it on for a wrong clock.

        The transfer begins before the next write does. Entries that were appended during that write
        would not reach the other member until it ends.
        """
        right_peers = self._clock.right_peers()
        target = next((peer for peer in outpaced.faster if peer in right_peers), None)
        if target is None or not self._engine.hand_over(target):
            return
        logger.warning(
            "a write to this node's disk takes %.0f ms, but a majority needs only %.0f ms; "
            "transferring leadership to %s",
            outpaced.leader_seconds * 1000,
            outpaced.majority_seconds * 1000,
            target,
        )
        self._driver.wake()

    def _key_retention(self) -> SetKeyRetention | None:
        """Put this node's retention of idempotency keys into the state, if it differs."""
        is_set = self._machine.state.of(Keys).retention_ms == self._key_retention_ms
        return None if is_set else SetKeyRetention(self._key_retention_ms)

    def _archive_settings(self) -> SetArchive | None:
        is_set = self._machine.state.of(Archive).settings == self._archive
        return None if is_set else SetArchive(self._archive)

    def _tick_if_quiet(self, now: float) -> Tick | None:
        """Record cluster time in the log if tasks wait and nothing else writes entries.

        A new leader continues from the time of the last entry. Without these entries, a change of
        leader would reset the age of the waiting tasks just when no worker is running.
        """
        if now < self._quiet_until:
            return None
        self._quiet_until = now + QUIET_SECONDS
        before, self._quiet_index = self._quiet_index, self._machine.applied_index
        if before != self._quiet_index:
            return None
        counts = dict(self._machine.answer(GetCounts()).by_status)
        return Tick() if counts[TaskStatus.PENDING] else None

    def _tick_after_data(self, now: float) -> Tick | None:
        """End an idle log with a tick: the last entry is always kept, and may hold deleted data."""
        log = self._engine.log
        if self._newest_index != log.last_index:
            self._newest_index = log.last_index
            self._newest_until = now + self._newest_seconds
        if now < self._newest_until or self._engine.applied_index < log.last_index:
            return None
        content, _, _ = log[-1]
        groups = codec.unpack_entry(content[1:]).groups if content[:1] == REGULAR else ()
        if all(isinstance(command, Tick) for group in groups for command in group.commands):
            self._newest_until = math.inf
            return None
        return Tick()

    def _suspension(self, now: float) -> Command[Any] | None:
        for node, is_suspended in self._machine.worker_nodes.items():
            is_self = node == self._engine.node_id
            heard_at = now if is_self else self._heard_at.get(node, self._began_at)
            is_silent = now - heard_at > SILENCE_SECONDS
            if is_silent and not is_suspended:
                return SuspendNode(node)
            is_linked = is_self or node in self._driver.mesh.connections
            if is_suspended and is_linked and not is_silent:
                return ResumeNode(node)
        return None
