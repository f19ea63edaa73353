"""Forwards the Raft driver's callbacks to the components of a replica."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from typing import Any

from quorate.base.crash_points import reach
from quorate.base.errors import UnsupportedVersion, WireError
from quorate.base.values.rule_versions import FIRST_VERSION
from quorate.cluster.components import Components
from quorate.cluster.entries import apply_entry
from quorate.cluster.host import Host
from quorate.cluster.raft import retirement
from quorate.cluster.replication.sequencer import NOBODY
from quorate.cluster.results import OUT_OF_SERVICE
from quorate.cluster.settings import ReplicaSettings
from quorate.cluster.snapshots.file import SnapshotPoint
from quorate.cluster.snapshots.recovery import Recovered
from quorate.cluster.transport.connection import PeerConnection
from quorate.cluster.transport.wire import Channel


class Hooks:
    """A replica's `DriverHooks`. The functions in the lists of listeners must not raise."""

    def __init__(self, settings: ReplicaSettings, host: Host, recovered: Recovered) -> None:
        self._loop = asyncio.get_running_loop()
        self.failure: asyncio.Future[BaseException] = self._loop.create_future()
        self.leader_listeners: list[Callable[[], None]] = []
        self.out_listeners: list[Callable[[], None]] = []  # Called when `is_out` becomes true.
        # The term, the leader and the connection to it, as `engine_moved` last saw them.
        self._leadership: tuple[int, str | None, PeerConnection | None] = (-1, None, None)
        self._was_serving = False  # `Engine.is_serving`, as `engine_moved` last saw it.
        self._applied_term = 0
        self._rules = recovered.machine.version  # As `_follow_rules` last saw them.
        self._planned_index = 0  # The applied index for which `plan` was last scheduled.
        self.parts = Components(
            settings,
            host,
            recovered,
            self,
            on_installed=self._installed,
            on_out=self._went_out_of_service,
        )

    def apply(self, index: int, term: int, command: bytes | None) -> None:
        parts = self.parts
        if term > self._applied_term:
            self._applied_term = term
            parts.proposals.term_applied(term)
        if command is None:
            return
        parts.sequencer.committed(index)
        reach("replica.before_entry")
        newest = parts.settings.newest_version
        try:
            entry, applied = apply_entry(parts.machine, command, index, term, newest)
        except UnsupportedVersion:
            raise
        except Exception as error:  # noqa: BLE001 - After a restart, the entry would raise again.
            parts.watchdog.halt(index, command, error)
            return
        parts.view.entry_applied()
        parts.watchdog.marks.entry_applied()
        reach("replica.before_answers")
        # Events go first, so that a worker gets its task before the client gets its reply.
        parts.watches.push(applied.events)
        start = 0  # The replies are in the order of the commands of all groups.
        for group in entry.groups:
            stop = start + len(group.commands)
            if group.origin.startswith(parts.proposals.origin):
                parts.proposals.committed(group.request, applied.replies[start:stop], index, term)
            elif group.origin == NOBODY:  # A leader has generated these commands itself.
                parts.sequencer.duty_applied(group.request)
                # A new cluster has no entries of older rules that would have to leave the disk.
                if FIRST_VERSION < self._rules < parts.machine.version:
                    parts.snapshots.eraser.raised_index = index
                self._follow_rules()
            start = stop

    def engine_moved(self) -> None:
        parts, engine = self.parts, self.parts.engine
        leadership = (engine.term, engine.leader, parts.driver.leader_connection)
        if leadership != self._leadership:
            # The last ping of a leader that is gone may be newer than the last regular check.
            _, _, former_connection = self._leadership
            parts.clock.follow_leader(former_connection)
            self._leadership = leadership
            self._leader_changed()
        if engine.is_serving != self._was_serving:
            self._was_serving = engine.is_serving
            for planner in parts.planners:
                planner.stop()
            if self._was_serving:
                parts.sequencer.begin(parts.upgrade.first_command())
                for planner in parts.planners:
                    planner.begin()
                parts.upkeep.begin()
                self.timer_fired()
        if self._was_serving and self._planned_index != engine.applied_index:
            # Plan later, so that the replies and leases of the new entries are sent first.
            self._planned_index = engine.applied_index
            self._loop.call_soon(parts.driver.guarded, self.plan)

    def timer_fired(self) -> None:
        self._check_regularly()
        self.plan()

    def peer_message(self, peer: str, channel: Channel, content: Any) -> None:
        parts = self.parts
        if channel is Channel.SNAPSHOT:
            parts.snapshots.message(peer, content)
            return
        if channel is Channel.TOPICS:
            parts.topics.message(peer, content)
            return
        if channel is Channel.HASHES:
            parts.watchdog.message(peer, content)
            return
        parts.engine.note_clients(peer)
        match content:
            case ["propose" | "refuse", *_]:
                parts.proposals.message(peer, content)
            case ["read" | "read_at", *_]:
                parts.read_index.message(peer, content)
            case ["steer" | "steered", *_]:
                parts.membership_changes.message(peer, content)
            case ["priority", *_]:
                parts.priorities.message(peer, content)
            case _:
                raise WireError(f"unknown message from a replica: {content!r:.80}")

    def needs_snapshot(self, peer: str) -> None:
        # Never spread a state that may be wrong: its copy would seem to confirm it.
        if not self.parts.engine.is_out and not self.parts.watchdog.is_disputed:
            self.parts.snapshots.send(peer)

    def log_damaged(self) -> None:
        self.parts.snapshots.scrubber.hurry()

    def entries_contradicted(self, first_index: int) -> None:
        self.parts.snapshots.save_lost_entries(first_index)

    def peer_reached(self) -> None:
        self.parts.topics.peer_reached()

    def peer_disconnected(self, peer: str) -> None:
        parts = self.parts
        parts.snapshots.peer_disconnected(peer)
        parts.read_index.peer_disconnected(peer)
        parts.sequencer.peer_disconnected(peer)
        parts.membership_changes.peer_disconnected(peer)
        parts.priorities.peer_disconnected(peer)
        parts.topics.peer_disconnected(peer)
        parts.watchdog.peer_disconnected(peer)

    def successor_met(self, cluster_id: str) -> None:
        if error := retirement.retire(self.parts.storage, cluster_id):
            self.parts.driver.fail(error)

    def failed(self, error: BaseException) -> None:
        if not self.failure.done():
            self.failure.set_result(error)
        self.parts.proposals.stop()

    def plan(self) -> None:
        """On the leader, set the timer for the next deadline, and start the work that is due."""
        if self._was_serving:
            self.parts.sequencer.plan_tick()
            for planner in self.parts.planners:
                planner.poll()

    def _check_regularly(self) -> None:
        parts = self.parts
        parts.watchdog.poll()
        parts.snapshots.consider()
        parts.view.poll()
        parts.priorities.poll(may_transfer=parts.membership_changes.newcomer.id is None)
        parts.sequencer.failures.attempt("comparing the members' versions", parts.upgrade.poll)
        parts.sequencer.failures.attempt("setting disk quotas", parts.disk_quotas.poll)
        if self._was_serving:
            parts.upkeep.poll()
        else:
            parts.clock.follow_leader(parts.driver.leader_connection)
            parts.old_rules.check_leader()
            if parts.watches.are_awaited:
                parts.engine.want_entries()

    def _follow_rules(self) -> None:
        machine = self.parts.machine
        if machine.version != self._rules and not machine.has_old_rules:
            self.parts.proposals.release()
        self._rules = machine.version

    def _installed(self, place: SnapshotPoint) -> None:
        """Fail sent proposals, whose outcome is now unknown, and let event readers catch up."""
        parts = self.parts
        self._applied_term = max(self._applied_term, place.term)
        parts.proposals.skipped()
        self._follow_rules()
        if parts.watchdog.installed():
            parts.watches.restart()
        elif not parts.engine.is_out:
            parts.watches.jumped()

    def _went_out_of_service(self) -> None:
        self.parts.proposals.expire(math.inf)
        self.parts.applied_waiters.fail_all(OUT_OF_SERVICE)
        self.parts.watches.close()
        for listener in self.out_listeners:
            listener()

    def _leader_changed(self) -> None:
        parts = self.parts
        parts.sequencer.leader_changed()
        parts.read_index.leader_changed()
        parts.proposals.leader_changed()
        parts.snapshots.leader_changed()
        parts.priorities.leader_changed()
        for listener in self.leader_listeners:
            listener()
