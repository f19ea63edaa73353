"""A simulated cluster that a test controls step by step: faults, message loss and requests.

It runs real replicas on the simulator's clock, network and disks, observed by its `Judge`. `verify`
checks the same in every scenario: each proposal has ended, each acknowledged one is committed once,
each failed one is not, and all nodes agree.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import replace
from itertools import combinations
from typing import Any

from quorate.base.errors import NotCommitted
from quorate.base.values.new_task import NewTask
from quorate.chaos.simulation.clients.clients import tag_of
from quorate.chaos.simulation.faults.fault import Argument, Fault
from quorate.chaos.simulation.hosts.clock import World
from quorate.chaos.simulation.hosts.cluster import Cluster
from quorate.chaos.simulation.hosts.node import SimulatedNode
from quorate.chaos.simulation.plan import draw
from quorate.cluster import codec
from quorate.cluster.raft.engine import Engine
from quorate.cluster.raft.membership import Configuration
from quorate.cluster.replica import Replica
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.tasks.commands import Submit
from quorate.cluster.transport.connection import PeerConnection
from quorate.cluster.transport.wire import Channel

STEP_SECONDS = 0.001
LOOK_SECONDS = 1.0
# Deliberately long: the replica must resolve each proposal before this timeout does.
PATIENCE_SECONDS = 60.0
FORMING_SECONDS = 10.0
SETTLING_SECONDS = 15.0

# Source, target, message type, content. Returns False to drop the message on arrival.
Gate = Callable[[str, str, str, Any], bool]


class Fate:
    """The result of one call to a replica."""

    def __init__(self, node: SimulatedNode, tag: str) -> None:
        self.node = node
        self.tag = tag
        self.ended_at: float | None = None
        self.value: Any = None
        self.error: BaseException | None = None
        self.is_broken = False  # The process died before it answered.

    def __repr__(self) -> str:
        end = "open" if self.ended_at is None else f"+{self.ended_at:.3f} s"
        return f"<Fate of {self.tag}: {end} {self.error or self.value or ''}>"

    @property
    def is_ended(self) -> bool:
        return self.ended_at is not None

    @property
    def is_acknowledged(self) -> bool:
        return self.is_ended and self.error is None and not self.is_broken


class Stage:
    """The nodes, and the operations that a test needs."""

    def __init__(
        self,
        seed: int = 1,
        *,
        nodes: int = 3,
        latency: tuple[float, float] = (0.0005, 0.002),
        segment_bytes: int = 16 * 1024 * 1024,
    ) -> None:
        plan = replace(
            draw(seed, nodes=nodes),
            latency=latency,
            split=0.0,
            sync_seconds=(0.0003, 0.001),
            segment_bytes=segment_bytes,
            snapshot_bytes=1 << 40,  # Snapshots are taken only when a test asks for one.
            # A snapshot replaces the whole log, so a lagging node must be sent the snapshot.
            tail_entries=0,
            faults=(),
        )
        self.world = World()
        self.cluster = Cluster(self.world, plan)
        self.nodes = self.cluster.nodes
        self.judge = self.cluster.judge
        self.fates: list[Fate] = []
        self.gate: Gate | None = None
        self.on_turn: Callable[[SimulatedNode], None] | None = None
        self.may_fail: set[str] = set()  # Nodes that the test expects to fail.
        self.failures: dict[str, BaseException] = {}
        self.may_go_wrong = False  # Whether the test plants a bug in a caller.
        self.went_wrong_with: list[BaseException | None] = []
        for node in self.nodes:
            node.witness = self

    # Control.

    def form(self) -> SimulatedNode:
        """Start all nodes, wait until they serve, and return the leader."""
        for node in self.nodes:
            node.start()
        leader = self.wait_leader(self.nodes)
        self.wait(self._is_settled, within=FORMING_SECONDS)
        return leader

    def wait_leader(
        self, among: Iterable[SimulatedNode], *, within: float = FORMING_SECONDS
    ) -> SimulatedNode:
        """Wait until one of *among* leads and serves."""
        candidates = list(among)
        since = self.world.now
        self.wait(lambda: bool(self._serving(candidates)), within=within, since=since)
        return self._serving(candidates)[0]

    def wait(
        self, holds: Callable[[], bool], *, within: float, since: float | None = None
    ) -> float:
        """Run until *holds* is true, and return how many seconds it took."""
        since = self.world.now if since is None else since
        assert self.happens(holds, within=within), f"not within {within:g} s"
        return self.world.now - since

    def happens(self, holds: Callable[[], bool], *, within: float) -> bool:
        """Run until *holds* is true, but at most for *within* seconds; return whether it is."""
        until = self.world.now + within
        while not holds():
            if self.world.now >= until:
                return False
            self.run(STEP_SECONDS)
        return True

    def run(self, seconds: float) -> None:
        """Advance the simulation."""
        until = self.world.now + seconds
        while self.world.now < until:
            look_at = (self.world.now // LOOK_SECONDS + 1) * LOOK_SECONDS
            self.world.run(min(until, look_at))
            assert not self.judge.violations, [str(each) for each in self.judge.violations]
            if self.world.now >= look_at:
                self.judge.check_nodes()

    def do(self, kind: str, *arguments: Argument) -> None:
        """Inject a fault of the simulator now."""
        self.cluster.inject(Fault(self.world.now, kind, arguments))

    def unplug(self, *nodes: SimulatedNode) -> None:
        """Break the connections between *nodes*; both ends notice it, and cannot reconnect."""
        for one, other in combinations(nodes, 2):
            pair = (one.name, other.name)
            self.cluster.network.refusals.update((pair, pair[::-1]))
            self.do("reset", *pair)

    def plug(self, *nodes: SimulatedNode) -> None:
        """Allow *nodes* to connect to each other again."""
        for one, other in combinations(nodes, 2):
            pair = (one.name, other.name)
            self.cluster.network.refusals.difference_update((pair, pair[::-1]))
            self.judge.health.disturb_pairs([pair])

    def cut_off(self, node: SimulatedNode) -> None:
        """Break all connections of *node*."""
        for other in self.others(node):
            self.unplug(node, other)

    def isolate(self, node: SimulatedNode) -> None:
        """Block all messages to and from *node*, without notifying anyone."""
        self.do("isolate", node.name)

    def others(self, node: SimulatedNode) -> list[SimulatedNode]:
        """All nodes except *node*."""
        return [other for other in self.nodes if other is not node]

    # Requests.

    def submit(
        self,
        node: SimulatedNode,
        tag: str,
        *,
        payload: bytes = b"",
        timeout_seconds: float = PATIENCE_SECONDS,
    ) -> Fate:
        """Propose a task named *tag* through *node*."""
        task = NewTask.of(tag, "echo", payload, "application/octet-stream", submitted_by=tag)
        return self.call(
            node,
            lambda replica: replica.propose(Submit((task,)), timeout_seconds=timeout_seconds),
            tag=tag,
        )

    def submit_each(
        self,
        node: SimulatedNode,
        tag: str,
        count: int,
        *,
        every: float = 0.001,
        payload: bytes = b"",
        timeout_seconds: float = PATIENCE_SECONDS,
    ) -> list[Fate]:
        """Propose *count* tasks one after the other, so that each becomes a separate log entry."""
        fates = []
        for number in range(count):
            fates.append(
                self.submit(
                    node, f"{tag}-{number}", payload=payload, timeout_seconds=timeout_seconds
                )
            )
            self.run(every)
        return fates

    def call(
        self, node: SimulatedNode, operation: Callable[[Replica], Awaitable[Any]], *, tag: str = ""
    ) -> Fate:
        """Run *operation* in the process of *node*."""
        fate = Fate(node, tag)
        self.fates.append(fate)

        def answered(value: Any, error: BaseException | None) -> None:
            fate.value, fate.error, fate.ended_at = value, error, self.world.now

        # If the process dies or loses power, `ended` marks its open calls, so the last callback has
        # nothing to do.
        assert node.serve(operation, answered, lambda: None), f"{node.name} is not up"
        return fate

    def take_snapshot(self, node: SimulatedNode) -> None:
        """Make *node* take a snapshot and compact its log."""

        async def take(replica: Replica) -> None:
            await replica._snapshots.take()

        fate = self.call(node, take)
        self.wait(lambda: fate.is_ended, within=2.0)

    # State.

    def leaders(self) -> list[tuple[str, int]]:
        """Every node that considers itself the leader, with its term."""
        return [
            (node.name, engine(node).term)
            for node in self.nodes
            if node.replica is not None and engine(node).is_leader
        ]

    def newest_term(self) -> int:
        """The highest term of any node."""
        return max(engine(node).term for node in self.nodes if node.replica is not None)

    def committed(self) -> Counter[str]:
        """How often each tag occurs in the applied log."""
        return Counter(
            tag
            for applied in self.judge.ledger.values()
            if applied.command is not None
            for group in codec.unpack_entry(applied.command).groups
            for command in group.commands
            if (tag := tag_of(command)) is not None
        )

    def has(self, node: SimulatedNode, fates: Iterable[Fate]) -> bool:
        """Whether the state of *node* contains all these tasks."""
        assert node.replica is not None
        machine = node.replica.machine
        return all(machine.answer(GetTask(fate.tag)) is not None for fate in fates)

    def settle(self) -> None:
        """Undo all faults, start all nodes, and wait until they have applied the same entries."""
        self.gate = None
        self.do("heal")
        for node in self.nodes:
            node.start()
        self.wait(self._is_settled, within=SETTLING_SECONDS)

    def verify(self) -> None:
        """Undo all faults, then check every proposal and the state of all nodes."""
        self.settle()
        self.wait(lambda: all(fate.is_ended for fate in self.fates), within=PATIENCE_SECONDS)
        self.settle()  # Withdrawn proposals may have been proposed again and committed.
        self.judge.check_nodes()
        assert not self.judge.violations
        assert len({node.replica.machine.state_hash for node in self.nodes if node.replica}) == 1
        committed = self.committed()
        proposed = [fate for fate in self.fates if fate.tag]
        assert not [fate for fate in proposed if committed[fate.tag] > 1], "committed twice"
        acknowledged = [fate for fate in proposed if fate.is_acknowledged]
        lost = [fate for fate in acknowledged if committed[fate.tag] != 1]
        assert not lost, "acknowledged and lost"
        for node in self.nodes:
            assert self.has(node, acknowledged), f"{node.name} lacks what was acknowledged"
        denied = [fate for fate in proposed if isinstance(fate.error, NotCommitted)]
        assert not [fate for fate in denied if committed[fate.tag]], "denied and done"

    def close(self) -> None:
        """Kill all processes."""
        self.world.end()

    # The methods of node.Witness.

    def started(self, node: SimulatedNode) -> None:
        assert node.replica is not None
        driver = node.replica._parts.driver
        take = driver.frame_received

        def frame_received(link: PeerConnection, channel: Channel, content: Any) -> None:
            if self.gate is not None:
                if channel is Channel.RAFT:
                    content = [each for each in content if self._passes(link, node, each)]
                elif not self.gate(link.peer, node.name, content[0], content):
                    return
            take(link, channel, content)

        driver.frame_received = frame_received  # type: ignore[method-assign]
        self.judge.started(node)

    def _passes(self, link: PeerConnection, node: SimulatedNode, message: dict[str, Any]) -> bool:
        return self.gate is None or self.gate(link.peer, node.name, message["type"], message)

    def applied(self, node: SimulatedNode, *facts: Any) -> None:
        self.judge.applied(node, *facts)

    def configured(self, node: SimulatedNode, index: int, configuration: Configuration) -> None:
        self.judge.configured(node, index, configuration)

    def ticked(self, node: SimulatedNode) -> None:
        self.judge.ticked(node)
        if self.on_turn is not None:
            self.on_turn(node)

    def ended(self, node: SimulatedNode, why: str) -> None:
        for fate in self.fates:
            if fate.node is node and not fate.is_ended:
                fate.is_broken, fate.ended_at = True, self.world.now
        self.judge.ended(node, why)

    def failed(self, node: SimulatedNode, error: BaseException) -> None:
        self.failures[node.name] = error
        if node.name not in self.may_fail:
            self.judge.failed(node, error)

    def raised(self, node: SimulatedNode, context: dict[str, Any]) -> None:
        self.went_wrong_with.append(context.get("exception"))
        if not self.may_go_wrong:
            self.judge.raised(node, context)

    def _serving(self, candidates: list[SimulatedNode]) -> list[SimulatedNode]:
        return [node for node in candidates if node.replica and engine(node).is_serving]

    def _is_settled(self) -> bool:
        if not all(node.replica is not None for node in self.nodes) or not self.leaders():
            return False
        if any(node.replica.machine.has_old_rules for node in self.nodes):
            return False  # The first entry of a new cluster is still to come.
        places = {
            (engine(node).term, engine(node).log.last_index, engine(node).applied_index)
            for node in self.nodes
        }
        return len(places) == 1 and all(last == applied for _, last, applied in places)


def engine(node: SimulatedNode) -> Engine:
    """The consensus state of a running node."""
    assert node.replica is not None, f"{node.name} is not up"
    return node.replica.engine
