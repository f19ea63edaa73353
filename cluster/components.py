"""Creates the components of a replica, connects them, and stops them."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from quorate.base.errors import OutOfService
from quorate.cluster.agreement.watchdog import Watchdog
from quorate.cluster.clock import MajorityClock
from quorate.cluster.host import Host
from quorate.cluster.raft import disk_records
from quorate.cluster.raft.driver import Driver, DriverHooks
from quorate.cluster.raft.interfaces import Timing
from quorate.cluster.replication.admission import Backlog
from quorate.cluster.replication.archive_lookups import ArchiveLookups
from quorate.cluster.replication.body_reads import BodyReads
from quorate.cluster.replication.disk_quotas import DiskQuotas
from quorate.cluster.replication.event_stream import Watches
from quorate.cluster.replication.membership_changes import MembershipChanges
from quorate.cluster.replication.old_rules import OldRules
from quorate.cluster.replication.priorities import Priorities
from quorate.cluster.replication.proposals import Proposal, Proposals
from quorate.cluster.replication.read_index import AppliedWaiters, ReadIndex
from quorate.cluster.replication.reading_planner import ReadingPlanner
from quorate.cluster.replication.schedule_planner import SchedulePlanner
from quorate.cluster.replication.sequencer import Planner, Sequencer
from quorate.cluster.replication.status import View
from quorate.cluster.replication.upgrade import Upgrade
from quorate.cluster.replication.upkeep import Upkeep
from quorate.cluster.results import OUT_OF_SERVICE
from quorate.cluster.settings import ReplicaSettings
from quorate.cluster.snapshots.compaction import Snapshots
from quorate.cluster.snapshots.file import SnapshotPoint
from quorate.cluster.snapshots.recovery import Recovered
from quorate.cluster.topics.relay import Topics
from quorate.cluster.transport.auth import Security
from quorate.cluster.transport.wire import WIRE_VERSION, Handshake


class Components:
    """The components of one replica.

    - Writes: `Proposals` sends a command to the leader, where `Sequencer` timestamps it and appends
      it to the log. `Driver` stores the log and replicates it.
    - Committed entries: every node applies them to its state machine. Then `Watches` publishes the
      events, and `Proposals` returns the replies to the callers.
    - Reads: `ReadIndex` finds the log index that a read must see, and `AppliedWaiters` waits until
      this node has applied it.
    - Members: `MembershipChanges` adds and removes members. `Snapshots` sends a snapshot to a
      member that is too far behind.
    - Bugs: `Watchdog` takes this node out of service if an entry raises or its state diverges.
    """

    def __init__(
        self,
        settings: ReplicaSettings,
        host: Host,
        recovered: Recovered,
        hooks: DriverHooks,
        *,
        on_installed: Callable[[SnapshotPoint], None],
        on_out: Callable[[], None],
    ) -> None:
        self.settings = settings
        self.machine = machine = recovered.machine
        self.storage = recovered.storage
        self.log_thread = host.open_log_thread()
        self.driver = driver = self._open_driver(host, recovered, hooks)
        self.engine = driver.engine
        self.clock = MajorityClock(driver, machine, wall_ms=host.wall_ms, uptime_ms=host.uptime_ms)
        self.snapshots = Snapshots(
            settings=settings,
            host=host,
            recovered=recovered,
            driver=driver,
            log_thread=self.log_thread,
            on_installed=on_installed,
        )
        self.watchdog = Watchdog(settings, driver, machine, self.snapshots, on_out)
        self.priorities = Priorities(driver, self.clock, settings.leader_priority)
        self.view = View(settings, driver, machine, self.clock, self.watchdog, self.priorities)
        self.upgrade = Upgrade(
            driver,
            machine,
            newest_version=settings.newest_version,
            after_seconds=settings.upgrade_after_seconds,
        )
        self.membership_changes = MembershipChanges(driver, machine=machine, upgrade=self.upgrade)
        self.read_index = ReadIndex(driver)
        self.applied_waiters = AppliedWaiters(lambda: self.engine.applied_index, driver.after_tick)
        self.old_rules = OldRules(
            driver, machine, self.read_index, self.applied_waiters, self.snapshots.run
        )
        self.watches = Watches(machine, events_max=settings.kept_events)
        self.topics = Topics(driver)
        bodies = self.snapshots.bodies
        self.reads = BodyReads(machine, bodies.load, lambda: bodies.lost, self.check_in_service)
        self._open_writers(host)

    async def stop(self) -> None:
        await self.membership_changes.stop()
        self.proposals.stop()
        self.sequencer.stop()
        for planner in self.planners:
            planner.stop()
        # Stop the driver first, because a message could start another snapshot transfer.
        await self.driver.stop()
        await self.snapshots.stop()
        self.watches.close()
        self.log_thread.shutdown()
        self.storage.close()

    def check_in_service(self) -> None:
        """Raise `OutOfService` if this node is out of service."""
        if self.engine.is_out:
            raise OutOfService(OUT_OF_SERVICE)

    def _open_driver(self, host: Host, recovered: Recovered, hooks: DriverHooks) -> Driver:
        settings, memory = self.settings, recovered.memory
        return Driver(
            handshake=Handshake(
                wire_version=WIRE_VERSION,
                cluster_id="",  # The mesh fills in this and the nonce.
                node_id=memory.node_id,
                incarnation=memory.incarnation,
                http=settings.http,
                nonce="",
                machine_version=settings.newest_version,
            ),
            memory=memory,
            save_memory=partial(disk_records.save, recovered.storage),
            addresses=settings.members,
            start=recovered.start,
            bind=settings.raft_bind or settings.members[settings.node_id],
            log=recovered.log,
            log_thread=self.log_thread,
            hooks=hooks,
            timing=Timing.of(settings.election_seconds),
            security=Security.of(
                secret=settings.secret, second_secret=settings.second_secret, tls=settings.tls
            ),
            random=host.random,
            nonce=host.token,
            wall_ms=host.wall_ms,
        )

    def _open_writers(self, host: Host) -> None:
        settings, driver, machine = self.settings, self.driver, self.machine
        self.backlog = self._open_backlog()  # For `Proposals`. The sequencer has a separate one.
        self.sequencer = sequencer = Sequencer(
            driver,
            machine,
            backlog=self._open_backlog(),
            clock=self.clock,
            lease_ms=round(settings.lease_seconds * 1000),
            memory_bytes_max=self._memory_quota,
            dispatch=lambda: self.proposals.dispatch_soon(),  # noqa: PLW0108 - Created below.
        )
        self.upkeep = Upkeep(
            driver,
            machine,
            sequencer=sequencer,
            clock=self.clock,
            membership_changes=self.membership_changes,
            upgrade=self.upgrade,
            key_retention_ms=round(settings.idempotency_seconds * 1000),
            archive=settings.archive,
            erase_seconds=settings.erase_seconds,
        )
        self.planners: tuple[Planner, ...] = (
            SchedulePlanner(machine, sequencer=sequencer, clock=self.clock),
            ReadingPlanner(machine, sequencer=sequencer, reads=self.reads),
        )
        self.slow_write_listeners: dict[Callable[[], None], None] = {}  # See `Proposals`.

        def propose(proposal: Proposal) -> None:  # `self.proposals` is created below.
            self.proposals.enqueue(proposal)

        self.proposals: Proposals = Proposals(
            driver,
            backlog=self.backlog,
            sequencer=sequencer,
            origin=f"{settings.node_id}/{host.token()}",  # Different after each start.
            look_up=ArchiveLookups(self.reads, propose, self.snapshots.run).start,
            is_held=machine.has_old_rules,
            on_slow=self.slow_write_listeners,
        )
        self.disk_quotas = DiskQuotas(driver, machine, self.proposals, settings)

    def _open_backlog(self) -> Backlog:
        settings = self.settings
        return Backlog(commands_max=settings.backlog_commands, bytes_max=settings.backlog_bytes)

    def _memory_quota(self) -> int | None:
        """The quota that a new leader proposes.

        A measured size never lowers the cluster's quota, because that would remove tasks.
        """
        quota = self.settings.memory_bytes_max
        if quota is None or not self.settings.is_memory_measured:
            return quota
        return max(quota, self.machine.memory_bytes_max or 0)
