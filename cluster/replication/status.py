"""A node's own view of the cluster: leader, reachable members, log positions, memory and disk use.

It uses only what this node already knows, so it never needs a quorum.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import StrEnum
from functools import cache
from importlib.metadata import version
from typing import NamedTuple

from quorate.cluster.agreement import evidence
from quorate.cluster.agreement.trouble import Trouble
from quorate.cluster.agreement.watchdog import Watchdog
from quorate.cluster.bodies.packs import Packs
from quorate.cluster.clock import MajorityClock
from quorate.cluster.raft import segments
from quorate.cluster.raft.driver import Driver
from quorate.cluster.raft.log import Log
from quorate.cluster.raft.membership import LOST_MAJORITY, Member, Stage, majority_is_lost
from quorate.cluster.raft.storage import Storage
from quorate.cluster.replication.priorities import Priorities
from quorate.cluster.settings import ReplicaSettings
from quorate.cluster.snapshots import file, lost_entries
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.memory import disk_quota
from quorate.cluster.state_machine.memory.quota import unended_bytes_max

logger = logging.getLogger(__name__)

_POLL_SECONDS = 1.0


class Role(StrEnum):
    """A node's role in the current term."""

    LEADER = "leader"
    FOLLOWER = "follower"
    CANDIDATE = "candidate"


class MemberStatus(NamedTuple):
    """One member, as this node sees it."""

    id: str
    raft: str
    http: str | None  # None if the member was never connected.
    role: Role | None
    match_index: int | None  # Known only to the leader.
    last_contact_seconds: float | None  # None if the member was never connected.
    is_reachable: bool
    # If the member's disk is an older copy: the members that must return before it votes.
    waits_for: tuple[str, ...] = ()
    has_new_disk: bool = False  # If so, it does not vote until a leader has sent it all data.
    priority: int | None = None  # None if the member is not connected.
    round_trip_seconds: float | None = None  # None if the member is not connected.
    other_cluster: str | None = None  # The foreign cluster id that the member last claimed.


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterStatus:
    """This node's view of the cluster. `state_hash` is the hash at `applied_index`."""

    node_id: str
    role: Role
    term: int
    leader: str | None
    commit_index: int
    applied_index: int
    members: tuple[MemberStatus, ...]
    # Whether this node recently heard from its leader or, if it is the leader, from a majority.
    has_quorum: bool
    state_hash: str
    cluster_time_ms: int
    version: str
    rules_version: int  # The state machine version that the cluster uses.
    is_upgrade_pending: bool  # Whether this node supports a version above `rules_version`.
    clock_error_seconds: float  # How far this host's clock is ahead of the majority's time.
    staleness_seconds: float = field(default=float("inf"))
    uptime_seconds: float = 0.0  # How long ago this node started.
    is_disk_too_slow: bool = False  # Whether requests would time out waiting for this node's disk.
    slow_disk_transfers: int = 0  # How often this node began a transfer because of its slow disk.
    trouble: Trouble | None = None
    heals: int = 0  # How often this node's state was replaced by the majority's since it started.
    # The members with new disks, if the others are too few to ever elect a leader.
    lost_majority: tuple[str, ...] = ()
    old_nodes: tuple[str, ...] = ()  # See `Mesh.old_nodes`.
    is_forming: bool = False  # Whether the cluster is still forming, which needs all members.
    is_empty: bool = False  # Whether another member has data, and this node has none yet.


class View:
    """Provides this node's view of the cluster."""

    def __init__(
        self,
        settings: ReplicaSettings,
        driver: Driver,
        machine: StateMachine,
        clock: MajorityClock,
        watchdog: Watchdog,
        priorities: Priorities,
    ) -> None:
        self._priorities = priorities
        self._logged: tuple[str, ...] = ()  # The `lost_majority` at the last check.
        self._next_poll_at = 0.0
        self._settings = settings
        self._driver = driver
        self._engine = driver.engine
        self._machine = machine
        self._clock = clock
        self._watchdog = watchdog
        self._loop = asyncio.get_running_loop()
        self._started_at = self._loop.time()
        self._version = _own_version()
        self._applied_at = self._loop.time()  # When the last timestamped entry was applied.

    def entry_applied(self) -> None:
        """Record that cluster time has just changed."""
        self._applied_at = self._loop.time()

    def poll(self) -> None:
        """Log once that a majority is lost. Called often."""
        if self._loop.time() < self._next_poll_at:
            return
        self._next_poll_at = self._loop.time() + _POLL_SECONDS
        lost = self._lost_majority()
        if lost and lost != self._logged:
            logger.error(
                "%s. Keep this node's data, and see %s", majority_is_lost(lost), LOST_MAJORITY
            )
        self._logged = lost

    def cluster_now_ms(self) -> int:
        """The current cluster time: the last entry's time, plus the time since it was applied.

        Like cluster time itself, the result does not advance while this node has no contact with a
        leader.
        """
        elapsed_seconds = self._loop.time() - self._applied_at - self.staleness_seconds()
        return self._machine.cluster_time_ms + round(max(0.0, elapsed_seconds) * 1000)

    def now(self) -> ClusterStatus:
        """The current status."""
        engine, machine = self._engine, self._machine
        return ClusterStatus(
            node_id=self._settings.node_id,
            role=self._role(),
            term=engine.term,
            leader=engine.leader,
            commit_index=engine.certain_index,
            applied_index=engine.applied_index,
            members=tuple(self._member(member) for member in engine.configuration.members),
            has_quorum=self._has_quorum(),
            state_hash=machine.state_hash.hex(),
            cluster_time_ms=machine.cluster_time_ms,
            version=self._version,
            rules_version=machine.version,
            is_upgrade_pending=machine.version < self._settings.newest_version,
            clock_error_seconds=self._clock.own_error_ms() / 1000,
            staleness_seconds=self.staleness_seconds(),
            uptime_seconds=self._loop.time() - self._started_at,
            is_disk_too_slow=self._driver.disk_speed.is_too_slow,
            slow_disk_transfers=self._driver.disk_speed.times_outpaced,
            trouble=self._watchdog.trouble,
            heals=self._watchdog.heals,
            lost_majority=self._lost_majority(),
            old_nodes=self._driver.mesh.old_nodes(),
            is_forming=engine.configuration.stage is not Stage.FORMED,
            is_empty=self._is_empty(),
        )

    def staleness_seconds(self) -> float:
        """Seconds since this node heard from the leader; 0 on the leader, infinity if never."""
        return 0.0 if self._engine.is_leader else self._engine.leader_contact()

    def _role(self) -> Role:
        if self._engine.is_leader:
            return Role.LEADER
        return Role.CANDIDATE if self._engine.is_candidate else Role.FOLLOWER

    def _has_quorum(self) -> bool:
        engine, timing = self._engine, self._engine.timing
        if engine.leader is None or engine.leader in engine.unfit:
            return False
        limit = timing.leader_fallback if engine.is_leader else timing.election_max
        return engine.is_formed and engine.leader_contact() < limit

    def _lost_majority(self) -> tuple[str, ...]:
        members = self._engine.configuration.members
        new = tuple(member.id for member in members if self._engine.has_new_disk(member))
        return new if len(members) - len(new) < self._engine.configuration.votes_needed else ()

    def _is_empty(self) -> bool:
        mesh = self._driver.mesh
        return not mesh.cluster_id and any(
            connection.handshake and connection.handshake.cluster_id
            for connection in mesh.connections.values()
        )

    def _member(self, member: Member) -> MemberStatus:
        id_, engine = member.id, self._engine
        status = MemberStatus(
            id=id_,
            raft=self._settings.members.get(id_, member.raft),
            http=None,
            role=None,
            match_index=engine.match_index(id_),
            last_contact_seconds=None,
            is_reachable=False,
            waits_for=self._driver.disks.waits_for(id_),
            has_new_disk=engine.has_new_disk(member),
            priority=self._priorities.of(id_),
            other_cluster=self._driver.mesh.other_clusters.get(id_),
        )
        if id_ == self._settings.node_id:
            return status._replace(
                http=self._settings.http,
                role=self._role(),
                match_index=engine.log.last_index,
                last_contact_seconds=0.0,
                is_reachable=True,
                round_trip_seconds=0.0,
            )
        if (seen := self._driver.seen(id_)) is not None:
            silence = max(0.0, self._loop.time() - seen.heard_at)
            status = status._replace(http=seen.http, last_contact_seconds=silence)
        if (connection := self._driver.mesh.connections.get(id_)) is None:
            return status
        delay_ms = connection.clock.delay_ms
        return status._replace(
            role=Role.LEADER if id_ == engine.leader else Role.FOLLOWER,
            is_reachable=True,
            round_trip_seconds=None if delay_ms == math.inf else delay_ms / 1000,
        )


class Usage(NamedTuple):
    """Current memory and disk use in bytes, and the range of log entries."""

    state_bytes: int
    state_bytes_max: int | None  # The memory limit; None until a leader has set it.
    # Memory of unfinished and protected tasks. Above `unfinished_bytes_max`, submissions fail.
    unfinished_bytes: int
    unfinished_bytes_max: int | None
    disk_quotas: dict[str, int]  # Each member's `disk_bytes_max`.
    # The four corresponding numbers for the disk. Limits are None until a member has set a quota.
    stored_bytes: int
    stored_bytes_max: int | None
    unfinished_stored_bytes: int
    unfinished_stored_bytes_max: int | None
    protected_bytes: int  # The part of `unfinished_bytes` that protected tasks take.
    protected_stored_bytes: int
    disk_bytes: int  # The size of all files.
    log_first: int
    log_last: int
    log_bytes: int
    snapshot_bytes: int
    damaged_files: int  # How many damaged files the node has found since it started.
    lost_backups: int  # How many files hold tasks that the cluster has lost.
    evidence_files: int  # How many reports say that this node has halted alone or diverged.
    missing_bodies: int  # How many bodies the node lacks, and could not fetch.


def usage(
    machine: StateMachine, log: Log, packs: Packs, *, damaged_files: int, missing_bodies: int
) -> Usage:
    """Measure the state and the files."""
    bytes_max = machine.memory_bytes_max
    disk, storage = machine.state.disk, packs.storage
    memory, stored = machine.state.protected.memory, disk_quota.protected(machine.state)
    others = set(storage.names()).difference(pack.name for pack in packs.all)
    return Usage(
        state_bytes=machine.bytes_used,
        state_bytes_max=bytes_max,
        unfinished_bytes=machine.bytes_unended + memory,
        unfinished_bytes_max=None if bytes_max is None else unended_bytes_max(bytes_max),
        disk_quotas=dict(disk.quotas),
        stored_bytes=disk_quota.used(machine.state),
        stored_bytes_max=disk.capacity if disk.quotas else None,
        unfinished_stored_bytes=disk_quota.unended(machine.state) + stored,
        unfinished_stored_bytes_max=unended_bytes_max(disk.capacity) if disk.quotas else None,
        protected_bytes=memory,
        protected_stored_bytes=stored,
        disk_bytes=packs.size_bytes + _size(storage, others),
        log_first=log.first_index if len(log) else 0,
        log_last=log.last_index,
        log_bytes=_size(storage, segments.names(storage)),
        snapshot_bytes=_size(storage, file.names(storage)),
        damaged_files=damaged_files,
        lost_backups=len(lost_entries.names(storage)),
        evidence_files=len(evidence.names(storage)),
        missing_bodies=missing_bodies,
    )


def _size(storage: Storage, names: Iterable[str]) -> int:
    total = 0
    for name in names:
        with contextlib.suppress(OSError):  # The file may have been deleted since it was listed.
            total += storage.size(name)
    return total


@cache  # It is read from a file, and tests start many nodes.
def _own_version() -> str:
    return version("quorate")
