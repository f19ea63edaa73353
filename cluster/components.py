"""Creates the components of a replica from its settings."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Executor
from functools import partial

from quorate.cluster.clock import MajorityClock
from quorate.cluster.host import Host
from quorate.cluster.raft import disk_records
from quorate.cluster.raft.driver import Driver, DriverHooks
from quorate.cluster.raft.interfaces import Timing
from quorate.cluster.replication.admission import Backlog
from quorate.cluster.replication.sequencer import Sequencer
from quorate.cluster.replication.upgrade import Upgrade
from quorate.cluster.settings import ReplicaSettings
from quorate.cluster.snapshots.recovery import Recovered
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.transport.auth import Security
from quorate.cluster.transport.wire import WIRE_VERSION, Greeting


def open_sequencer(
    settings: ReplicaSettings,
    *,
    driver: Driver,
    machine: StateMachine,
    clock: MajorityClock,
    dispatch: Callable[[], None],
) -> Sequencer:
    """What appends commands to the log while this node leads."""
    return Sequencer(
        driver,
        machine,
        backlog=open_backlog(settings),
        clock=clock,
        lease_ms=round(settings.lease_seconds * 1000),
        memory_bytes_max=lambda: _memory_quota(settings, machine),
        dispatch=dispatch,
    )


def _memory_quota(settings: ReplicaSettings, machine: StateMachine) -> int | None:
    """What a new leader proposes. A measurement never lowers the quota, which removes tasks."""
    own = settings.memory_bytes_max
    if own is None or not settings.is_memory_measured:
        return own
    return max(own, machine.memory_bytes_max or 0)


def open_backlog(settings: ReplicaSettings) -> Backlog:
    """A count of the commands that are not applied yet."""
    return Backlog(commands_max=settings.backlog_commands, bytes_max=settings.backlog_bytes)


def open_upgrade(settings: ReplicaSettings, driver: Driver, machine: StateMachine) -> Upgrade:
    """What decides when the cluster switches to newer rules."""
    return Upgrade(
        driver,
        machine,
        newest_version=settings.newest_version,
        after_seconds=settings.upgrade_after_seconds,
    )


def open_driver(
    settings: ReplicaSettings,
    host: Host,
    recovered: Recovered,
    hooks: DriverHooks,
    log_thread: Executor,
) -> Driver:
    """What runs Raft on the recovered log."""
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
        timing=Timing.of(settings.election_seconds),
        security=Security.of(
            secret=settings.secret, second_secret=settings.second_secret, tls=settings.tls
        ),
        random=host.random,
        nonce=host.token,
        wall_ms=host.wall_ms,
    )
