"""Creates the components of one node's replica and connects them to the Raft driver.

The subclass in `replica.py` adds the public methods.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from concurrent.futures import Executor
from functools import partial
from typing import Any, Self

from quorate.cluster import codec
from quorate.cluster.clock import MajorityClock
from quorate.cluster.crash_points import reach
from quorate.cluster.errors import ChangeRefused, WireError
from quorate.cluster.host import Host, RealHost
from quorate.cluster.raft import disk_records
from quorate.cluster.raft.driver import Driver, DriverHooks
from quorate.cluster.raft.interfaces import Timing
from quorate.cluster.replication.admission import Backlog
from quorate.cluster.replication.event_stream import Watches
from quorate.cluster.replication.leader import NOBODY, Leading
from quorate.cluster.replication.maintenance import Maintenance
from quorate.cluster.replication.membership_changes import MembershipChanges
from quorate.cluster.replication.proposals import Proposals
from quorate.cluster.replication.read_index import AppliedWaiters, ReadIndex
from quorate.cluster.replication.schedule_planner import SchedulePlanner
from quorate.cluster.replication.status import View
from quorate.cluster.replication.upgrade import Upgrade, check_version
from quorate.cluster.settings import ReplicaSettings
from quorate.cluster.snapshots.compaction import Snapshots
from quorate.cluster.snapshots.file import Place
from quorate.cluster.snapshots.recovery import Recovered, recover
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.transport.auth import Security
from quorate.cluster.transport.wire import WIRE_VERSION, Channel, Greeting

_CHECK_SECONDS = 0.01  # The minimum interval between checks that need not run on every tick.


class Participant:
    """One node's replica of the state machine. It runs on the event loop that started it.

    - Writes: `Proposals` sends a command to the leader, where `Leading` timestamps it and appends
      it to the log. `Driver` stores the log and replicates it.
    - Committed entries: every node applies them to its state machine. Then `Proposals` returns the
      replies to the callers, and `Watches` publishes the events.
    - Reads: `ReadIndex` finds the log index that a read must see, and `AppliedWaiters` waits until
      this node has applied it.
    - Members: `MembershipChanges` adds and removes members. `Snapshots` sends a snapshot to a
      member that is too far behind.
    """

    def __init__(self, settings: ReplicaSettings, *, host: Host, recovered: Recovered) -> None:
        self.node_id = settings.node_id
        self.settings = settings
        self.machine = machine = recovered.machine
        self._loop = asyncio.get_running_loop()
        self._failed: asyncio.Future[BaseException] = self._loop.create_future()
        self.sync_seconds = host.sync_seconds
        self._storage = recovered.storage
        self._log_thread = host.open_log_thread()
        timing = Timing.of(settings.election_seconds)
        self._driver = driver = _open_driver(
            settings, host, recovered, hooks=self, timing=timing, log_thread=self._log_thread
        )
        self._engine = driver.engine
        self._clock = MajorityClock(driver, machine, wall_ms=host.wall_ms, uptime_ms=host.uptime_ms)
        self._view = View(
            settings, driver=driver, machine=machine, clock=self._clock, timing=timing
        )
        self._snapshots = self._open_snapshots(host)
        self._upgrade = _open_upgrade(settings, driver, machine)
        self._membership_changes = MembershipChanges(driver, machine=machine, upgrade=self._upgrade)
        self._read_index = ReadIndex(driver)
        self._applied_waiters = AppliedWaiters(
            lambda: self._engine.applied_index, driver.after_tick
        )
        self._watches = Watches(machine)
        self._backlog = _open_backlog(settings)
        self._leading = _open_leading(
            settings,
            driver=driver,
            machine=machine,
            clock=self._clock,
            dispatch=self._dispatch_soon,
        )
        self._maintenance = self._open_maintenance()
        self._schedule_planner = SchedulePlanner(machine, leading=self._leading, clock=self._clock)
        self._proposals = Proposals(
            driver,
            backlog=self._backlog,
            leading=self._leading,
            origin=f"{settings.node_id}/{host.token()}",  # Different after each start.
        )
        self._leadership: tuple[object, ...] = ()
        self._was_serving = False
        self._applied_term = 0
        self._next_checks_at = 0.0

    @classmethod
    async def start(cls, settings: ReplicaSettings, host: Host | None = None) -> Self:
        """Recover from the data directory, bind the Raft address, and connect to the members.

        Raises:
            StorageError: the data directory is damaged, is not writable, or belongs to another
                node.
            ConfigurationError: the settings contradict each other.
            OSError: the Raft address cannot be bound.
        """
        host = host or RealHost()
        recovered = await recover(settings, host)
        try:
            replica = cls(settings, host=host, recovered=recovered)
            await replica._driver.start()
        except BaseException:
            recovered.storage.close()
            raise
        return replica

    async def stop(self) -> None:
        """Transfer leadership if this node leads, stop its background work and close its files.

        Pending proposals fail with `OutcomeUnknown`.
        """
        if self._engine.is_serving and not self._failed.done():
            # If the transfer fails, the other members hold an election.
            with contextlib.suppress(ChangeRefused):
                await self._membership_changes.hand_over(None)
        await self._membership_changes.stop()
        self._proposals.stop()
        self._leading.stop()
        self._schedule_planner.stop()
        # Stop the driver first, because a message could start another snapshot transfer.
        await self._driver.stop()
        await self._snapshots.stop()
        self._watches.close()
        self._log_thread.shutdown()
        self._storage.close()

    async def wait_failed(self) -> BaseException:
        """Wait for an error that must stop the process, such as a failed fsync, and return it."""
        return await asyncio.shield(self._failed)

    # The driver calls these methods (`DriverHooks`).

    def apply(self, index: int, term: int, command: bytes | None) -> None:
        if term > self._applied_term:
            self._applied_term = term
            self._proposals.term_applied(term)
        if command is None:
            return
        self._leading.committed(index)
        entry = codec.unpack_entry(command)
        reach("replica.before_entry")
        applied = self.machine.apply_entry(
            [command for group in entry.groups for command in group.commands],
            index=index,
            term=term,
            cluster_time_ms=entry.cluster_time_ms,
            wall_time_ms=entry.wall_time_ms,
        )
        self._view.entry_applied()
        check_version(self.machine, newest=self.settings.newest_version)
        self.machine.seal(command, codec.pack_outcome(self.machine, applied))
        reach("replica.before_answers")
        start = 0
        for group in entry.groups:
            stop = start + len(group.commands)
            if group.origin == self._proposals.origin:
                self._proposals.committed(group.request, applied.replies[start:stop], index, term)
            elif group.origin == NOBODY:
                self._leading.own_applied(group.request)
            start = stop
        self._watches.push(applied.events)

    def engine_moved(self) -> None:
        engine = self._engine
        leadership = (engine.term, engine.leader, self._driver.leader_connection)
        if leadership != self._leadership:
            self._leadership = leadership
            self._leader_changed()
        if engine.is_serving != self._was_serving:
            self._was_serving = engine.is_serving
            self._schedule_planner.stop()
            if self._was_serving:
                self._leading.begin()
                self._schedule_planner.begin()
                self._maintenance.begin()
                self._next_checks_at = 0.0
        if self._loop.time() >= self._next_checks_at:
            self._check_regularly()
        if self._was_serving:
            self._leading.plan_tick()
            self._schedule_planner.look()

    def _check_regularly(self) -> None:
        self._next_checks_at = self._loop.time() + _CHECK_SECONDS
        self._snapshots.consider()
        self._upgrade.look()
        if self._was_serving:
            self._maintenance.look()
        else:
            self._clock.follow_leader()

    def peer_message(self, peer: str, channel: Channel, content: Any) -> None:
        if channel is Channel.SNAPSHOT:
            self._snapshots.message(peer, content)
            return
        self._engine.note_clients(peer)
        match content:
            case ["propose" | "refuse", *_]:
                self._proposals.message(peer, content)
            case ["read" | "read_at", *_]:
                self._read_index.message(peer, content)
            case ["steer" | "steered", *_]:
                self._membership_changes.message(peer, content)
            case _:
                raise WireError(f"unknown message from a replica: {content!r:.80}")

    def needs_snapshot(self, peer: str) -> None:
        self._snapshots.send(peer)

    def log_damaged(self) -> None:
        self._snapshots.scrubber.hurry()

    def entries_contradicted(self, first_index: int) -> None:
        self._snapshots.save_lost_entries(first_index)

    def peer_disconnected(self, peer: str) -> None:
        self._snapshots.peer_disconnected(peer)
        self._read_index.peer_disconnected(peer)
        self._leading.peer_disconnected(peer)
        self._membership_changes.peer_disconnected(peer)

    def _open_snapshots(self, host: Host) -> Snapshots:
        return Snapshots(
            settings=self.settings,
            host=host,
            storage=self._storage,
            driver=self._driver,
            machine=self.machine,
            log_thread=self._log_thread,
            on_installed=self._snapshot_installed,
        )

    def _open_maintenance(self) -> Maintenance:
        return Maintenance(
            self._driver,
            self.machine,
            leading=self._leading,
            clock=self._clock,
            membership_changes=self._membership_changes,
            upgrade=self._upgrade,
            key_retention_ms=round(self.settings.idempotency_seconds * 1000),
        )

    def _snapshot_installed(self, place: Place) -> None:
        """Fail sent proposals, whose outcome is now unknown, and let event readers catch up."""
        self._applied_term = max(self._applied_term, place.term)
        self._proposals.skipped()
        self._watches.jumped()

    def failed(self, error: BaseException) -> None:
        if not self._failed.done():
            self._failed.set_result(error)
        self._proposals.stop()

    def _dispatch_soon(self) -> None:
        self._proposals.dispatch_soon()

    def _leader_changed(self) -> None:
        self._leading.leader_changed()
        self._read_index.leader_changed()
        self._proposals.leader_changed()
        self._snapshots.leader_changed()


def _open_leading(
    settings: ReplicaSettings,
    *,
    driver: Driver,
    machine: StateMachine,
    clock: MajorityClock,
    dispatch: Callable[[], None],
) -> Leading:
    return Leading(
        driver,
        machine,
        backlog=_open_backlog(settings),
        clock=clock,
        lease_ms=round(settings.lease_seconds * 1000),
        memory_bytes_max=settings.memory_bytes_max,
        dispatch=dispatch,
    )


def _open_backlog(settings: ReplicaSettings) -> Backlog:
    return Backlog(commands_max=settings.backlog_commands, bytes_max=settings.backlog_bytes)


def _open_upgrade(settings: ReplicaSettings, driver: Driver, machine: StateMachine) -> Upgrade:
    return Upgrade(
        driver,
        machine,
        newest_version=settings.newest_version,
        after_seconds=settings.upgrade_after_seconds,
    )


def _open_driver(
    settings: ReplicaSettings,
    host: Host,
    recovered: Recovered,
    *,
    hooks: DriverHooks,
    timing: Timing,
    log_thread: Executor,
) -> Driver:
    memory = recovered.memory
    return Driver(
        greeting=Greeting(
            WIRE_VERSION,
            "",
            memory.node_id,
            memory.incarnation,
            settings.http,
            "",
            settings.newest_version,
        ),
        memory=memory,
        save_memory=partial(disk_records.save, recovered.storage),
        addresses=settings.members,
        start=recovered.start,
        bind=settings.raft_bind or settings.members[settings.node_id],
        log=recovered.log,
        log_thread=log_thread,
        hooks=hooks,
        timing=timing,
        security=Security.of(secret=settings.secret, tls=settings.tls),
        random=host.random,
        nonce=host.token,
        wall_ms=host.wall_ms,
    )
