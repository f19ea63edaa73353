"""A simulated node: the product's real replica, in a process that can be killed.

The node's host and disk outlive the process.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, Protocol, cast

from quorate.base.errors import QuorateError, StorageDamaged, StorageMismatch
from quorate.chaos.simulation.hosts.clock import World
from quorate.chaos.simulation.hosts.event_loop import SimulatedLoop
from quorate.chaos.simulation.hosts.host import SimulatedHost
from quorate.chaos.simulation.hosts.network import Network
from quorate.cluster.agreement.trouble import Trouble
from quorate.cluster.hooks import Hooks
from quorate.cluster.host import Host
from quorate.cluster.raft.engine import Engine
from quorate.cluster.raft.membership import Configuration, unpack
from quorate.cluster.replica import Replica
from quorate.cluster.replication.sequencer import Duty
from quorate.cluster.settings import ReplicaSettings
from quorate.cluster.snapshots.recovery import Recovered
from quorate.cluster.state_machine.commands import Command
from quorate.cluster.state_machine.machine import StateMachine

RAFT_PORT = 7000
SCRUB_SECONDS = 5.0
UPGRADE_SECONDS = 0.5  # How soon the rules change after all members support newer ones.
EXIT_SECONDS = 0.01  # Time between the failure of a replica and the exit of its process.

Operation = Callable[[Replica], Awaitable[Any]]


def _change_hash(machine: StateMachine) -> None:
    machine.state_hash = bytes(byte ^ 1 for byte in machine.state_hash)


def _break_events(machine: StateMachine) -> None:
    """Make the next entry raise an exception at its very end, after all its changes."""
    machine.state.ring = cast("Any", None)


def _change_state(machine: StateMachine) -> None:
    """Change the state in a way that no event reveals."""
    machine.state.term_starts = ((0, 0), *machine.state.term_starts)


# The ways in which the fault `corrupt` can damage a node's state machine.
CORRUPTIONS = {"diverge": _change_hash, "raise": _break_events, "drift": _change_state}


class Witness(Protocol):
    """Observes the nodes of a simulation."""

    def started(self, node: SimulatedNode) -> None:
        """The replica of *node* has recovered its state from disk and has started."""

    def applied(
        self, node: SimulatedNode, index: int, term: int, command: bytes | None, state_hash: bytes
    ) -> None:
        """*node* applied one entry."""

    def configured(self, node: SimulatedNode, index: int, configuration: Configuration) -> None:
        """*node* applied an entry that changes the members."""

    def ticked(self, node: SimulatedNode) -> None:
        """The engine of *node* has finished a tick."""

    def ended(self, node: SimulatedNode, why: str) -> None:
        """The process of *node* has ended."""

    def failed(self, node: SimulatedNode, error: BaseException) -> None:
        """The replica of *node* failed, or could not start."""

    def raised(self, node: SimulatedNode, context: dict[str, Any]) -> None:
        """An exception in *node* was not handled."""


class InjectedError(Exception):
    """What the leader's upkeep raises during the fault `fail_upkeep`."""


class WatchedHooks(Hooks):
    """The product's hooks, extended to report each tick and applied entry to a `Witness`."""

    def __init__(self, settings: ReplicaSettings, host: Host, recovered: Recovered) -> None:
        assert isinstance(host, NodeHost)
        self.node = host.node
        super().__init__(settings, host, recovered)

    def apply(self, index: int, term: int, command: bytes | None) -> None:
        if self.node.corruption is not None and command is not None:
            CORRUPTIONS[self.node.corruption](self.parts.machine)
            self.node.corruption = None
        super().apply(index, term, command)
        if self.parts.engine.is_out:
            return  # The node is out of service, so its state does not count.
        witness = self.node.witness
        witness.applied(self.node, index, term, command, self.parts.machine.state_hash)
        if command is None:
            for content, at, _ in self.parts.engine.log.configurations:
                if at == index:
                    witness.configured(self.node, index, unpack(content))

    def engine_moved(self) -> None:
        super().engine_moved()
        self.node.witness.ticked(self.node)


class WatchedReplica(Replica):
    """The product's replica, extended to show what the checks need."""

    _hooks_type = WatchedHooks

    @property
    def engine(self) -> Engine:
        """The Raft engine, exposed for the invariant checks."""
        return self._engine

    @property
    def knows_wall_time(self) -> bool:
        """Whether this process measures the cluster's wall time with its own monotonic clock."""
        return self._parts.clock.stopwatch.is_complete

    @property
    def slow_disk_transfers(self) -> int:
        """How often a slow disk made this node transfer leadership. Cheaper than `status`."""
        return self._parts.driver.disk_speed.times_outpaced

    def fail_upkeep(self, seconds: float) -> None:
        """For this long, the leader's work on the archive raises instead of proposing."""
        decide, until = self._parts.sequencer.decide, self._loop.time() + seconds

        def failing(duty: Duty, command: Command[Any]) -> bool:
            if duty.name.startswith("ARCHIVE") and self._loop.time() < until:
                raise InjectedError(duty.name)
            return decide(duty, command)

        self._parts.sequencer.decide = failing  # type: ignore[method-assign]

    @property
    def trouble(self) -> Trouble | None:
        """Why the node has halted or diverged, as in `status`. None if it is healthy."""
        return self._parts.watchdog.trouble


class NodeHost(SimulatedHost):
    """A host with a reference to its node."""

    node: SimulatedNode


class SimulatedNode:
    """One cluster member. It has at most one running process at a time."""

    def __init__(
        self,
        world: World,
        network: Network,
        host: NodeHost,
        members: Mapping[str, str],
        witness: Witness,
        *,
        node_id: str,
        lease_seconds: float,
        disk_quotas: tuple[int, ...],
        segment_bytes: int,
        snapshot_bytes: int,
        tail_entries: int,
    ) -> None:
        self.name = host.name
        self.host = host
        self.witness = witness
        self.replica: WatchedReplica | None = None
        self.process: SimulatedLoop | None = None
        self.is_powered = True
        self.is_retired = False  # If true, restarts that were planned earlier do nothing.
        # The reason why the node cannot start, if its disk needs a manual repair.
        self.refuses_to_start: str | None = None
        # True if the process has exited and the supervisor should restart it.
        self.has_exited = False
        self._disk_quotas = disk_quotas
        self.starts = 0
        self.started_at = 0.0
        self.corruption: str | None = None  # One of `CORRUPTIONS`, applied with the next entry.
        self._world = world
        self._network = network
        self._settings = ReplicaSettings(
            node_id=node_id,
            members=members,
            data=Path(self.name),
            http=f"{self.name}:8000",
            lease_seconds=lease_seconds,
            segment_bytes=segment_bytes,
            snapshot_bytes=snapshot_bytes,
            tail_entries=tail_entries,
            scrub_seconds=SCRUB_SECONDS,
        )
        # For each open request of a client, the callback that reports a broken connection.
        self._calls: dict[int, Callable[[], None]] = {}
        self._call_count = 0
        host.node = self

    @property
    def is_up(self) -> bool:
        """Whether its process exists."""
        return self.process is not None

    @property
    def is_serving(self) -> bool:
        """Whether its replica has started and its process is not paused."""
        return self.replica is not None and self.process is not None and self.process.can_run

    def _next_settings(self) -> ReplicaSettings:
        """The settings for this start. The disk quota rotates, from an offset set by the name."""
        quotas = self._disk_quotas or (None,)
        turn = self.starts + sum(self.name.encode())
        return replace(self._settings, disk_bytes_max=quotas[turn % len(quotas)])

    # Process control.

    def start(self) -> None:
        """Start a new process, unless the node is already running or its disk is damaged."""
        if self.is_up or self.refuses_to_start or self.is_retired:
            return
        if not self.is_powered:
            self.is_powered = True
            self._network.power_restored(self.name)
        self.starts += 1
        self.started_at = self._world.now
        self.host.disk.is_abandoned = False
        self.process = SimulatedLoop(
            self._world,
            self.name,
            sockets=self._network,
            work_seconds=self.host.disk.work_seconds,
            on_error=lambda context: self.witness.raised(self, context),
        )
        self.process.start(self._main())

    def install(self, version: int) -> None:
        """From its next start on, the node supports the rules up to *version*."""
        self.configure(newest_version=version, upgrade_after_seconds=UPGRADE_SECONDS)

    def configure(self, **settings: Any) -> None:
        """From its next start on, the node has these `ReplicaSettings`."""
        self._settings = replace(self._settings, **settings)

    def renew(self) -> None:
        """Start the node. If its disk is damaged, wipe it first, as the error message advises."""
        if self.refuses_to_start:
            self.refuses_to_start = None
            self.host.disk.wipe()
        self.start()

    async def _main(self) -> None:
        try:
            replica = await WatchedReplica.start(self._next_settings(), self.host)
        except (QuorateError, OSError) as problem:
            if isinstance(problem, StorageDamaged | StorageMismatch):
                self.refuses_to_start = str(problem)
            self.witness.failed(self, problem)
            self._end("exit")
            return
        assert isinstance(replica, WatchedReplica)
        self.replica = replica
        self.witness.started(self)
        error = await replica.wait_failed()
        self.witness.failed(self, error)
        await asyncio.sleep(EXIT_SECONDS)
        self._end("exit")

    def stop(self) -> None:
        """Stop the process gracefully, as SIGTERM does."""
        if self.process is not None and self.replica is not None:
            self.process.create_task(self._leave(self.replica))

    async def _leave(self, replica: Replica) -> None:
        await replica.stop()
        self._end("stop")

    def kill(self, why: str = "killed") -> None:
        """Kill the process as SIGKILL does: all written data is kept, synced or not."""
        self._end(why)

    def cut_power(self, why: str = "power cut") -> None:
        """Cut the power of the host: unsynced data may be lost, and peers are not notified."""
        self._network.power_lost(self.name)
        self.is_powered = False
        self._end(why)
        self.host.disk.cut_power()

    def _end(self, why: str) -> None:
        """End the process. If *why* is "exit", it ended by itself, and is to be restarted."""
        process, self.process = self.process, None
        self.replica = None
        if process is None:
            return
        self.has_exited = why == "exit"
        # Disk work in progress may partly happen, so this comes before the disk is disabled.
        for work in list(process.working.values()):
            self.host.disk.interrupt(work)
        self.host.disk.is_abandoned = True
        process.kill()
        if self.is_powered:
            self._network.process_died(process)
            for on_broken in list(self._calls.values()):
                on_broken()
        self._calls.clear()
        self.witness.ended(self, why)

    # Requests of clients.

    def serve(
        self,
        operation: Operation,
        on_reply: Callable[[Any, BaseException | None], None],
        on_broken: Callable[[], None],
    ) -> bool:
        """Run *operation* in this node's process; return False if the node does not listen.

        *on_reply* is called with the outcome, or *on_broken* is called if the process dies first.
        If the host loses power, neither callback is called.
        """
        if self.process is None or self.replica is None:
            return False
        self._call_count += 1
        number = self._call_count
        self._calls[number] = on_broken
        self.process.create_task(self._run(number, self.replica, operation, on_reply))
        return True

    async def _run(
        self,
        number: int,
        replica: Replica,
        operation: Operation,
        on_reply: Callable[[Any, BaseException | None], None],
    ) -> None:
        value, problem = None, None
        try:
            value = await operation(replica)
        except QuorateError as error:
            problem = error
        if self._calls.pop(number, None) is not None:
            on_reply(value, problem)
