"""A simulated cluster: its hosts, the faults injected into them, and how they are healed.

This module checks nothing: the checks are in the package `invariants` and in the workloads.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import count
from typing import TypeVar

from quorate.base.values.rule_versions import OLDEST_SERVED_VERSION
from quorate.chaos.simulation.clients.cluster_admin import Operator
from quorate.chaos.simulation.faults import injector
from quorate.chaos.simulation.faults.crash_points import Crashes
from quorate.chaos.simulation.faults.fault import LEADER, Fault
from quorate.chaos.simulation.faults.wording import REPAIRS, in_words
from quorate.chaos.simulation.hosts.clock import World, seeded_rng
from quorate.chaos.simulation.hosts.disk import Disk
from quorate.chaos.simulation.hosts.network import BYTES_PER_SECOND, Link, Network, both_ways
from quorate.chaos.simulation.hosts.node import RAFT_PORT, NodeHost, SimulatedNode
from quorate.chaos.simulation.invariants.raft import Judge, engine_of
from quorate.chaos.simulation.plan import Plan
from quorate.chaos.simulation.workload_catalogue import WORKLOADS

SUPERVISOR_SECONDS = (0.2, 1.5)  # The delay before a node that exited is restarted.

Direction = tuple[str, str]
W = TypeVar("W")


class Cluster:
    """All nodes of a plan, and their faults."""

    def __init__(self, world: World, plan: Plan) -> None:
        self.world = world
        self.plan = plan
        self.network = Network(
            world,
            seeded_rng(plan.seed, "network"),
            Link(plan.latency, plan.bytes_per_second, plan.split),
        )
        self.judge = Judge(world, self.network)
        self.crashes = Crashes(world)
        self._numbers = count(1)
        names = [self._next_name() for _ in range(plan.nodes)]
        self.nodes = [self._node(name, names) for name in names]
        if plan.is_upgraded:
            for node in self.nodes:
                node.install(OLDEST_SERVED_VERSION)
        for node, priority in zip(self.nodes, plan.priorities, strict=False):
            node.configure(leader_priority=priority)
        self.judge.nodes = self.nodes
        self.operator = Operator(world, self)
        self.retired: set[str] = set()  # Nodes whose hosts were removed permanently.
        self.clients: list[str] = []  # Names of client hosts, for faults between clients and nodes.
        self._rng = seeded_rng(plan.seed, "supervisor")
        self._leader: SimulatedNode = self.nodes[0]  # The latest known leader.
        # For each kind of fault, the (source, target) links that it blocks.
        self._cuts: dict[str, set[Direction]] = {}
        self._is_healed = False
        # No fault that needs a healthy cluster (`healthy_cluster.py`) may start before this time.
        self.reserved_until = 0.0
        self.watchers = [kind(self) for workload in WORKLOADS for kind in workload.watchers]
        self.judge.watchers = self.watchers

    def watcher(self, kind: type[W]) -> W:
        """The watcher of this *kind*, which a workload must have declared."""
        return next(watcher for watcher in self.watchers if isinstance(watcher, kind))

    def _host(self, name: str) -> NodeHost:
        seed = self.plan.seed
        disk = Disk(seeded_rng(seed, f"disk of {name}"), sync_seconds=self.plan.sync_seconds)
        return NodeHost(self.world, name, seeded_rng(seed, f"host {name}"), disk)

    def _node(self, name: str, members: Iterable[str], *, node_id: str = "") -> SimulatedNode:
        plan = self.plan
        addresses = {member: f"{member}:{RAFT_PORT}" for member in members}
        addresses[node_id or name] = f"{name}:{RAFT_PORT}"
        node = SimulatedNode(
            self.world,
            self.network,
            self._host(name),
            addresses,
            self.judge,
            node_id=node_id or name,
            lease_seconds=plan.lease_seconds,
            disk_quotas=plan.disk_quotas,
            segment_bytes=plan.segment_bytes,
            snapshot_bytes=plan.snapshot_bytes,
            tail_entries=plan.tail_entries,
        )
        node.configure(
            pack_bytes=plan.pack_bytes,
            body_cache_bytes=plan.body_cache_bytes,
            erase_seconds=plan.erase_seconds,
            compare_seconds=plan.compare_seconds,
        )
        if plan.block_rows:
            node.configure(archive=plan.archive, idempotency_seconds=plan.key_seconds)
        node.host.disk.on_change = lambda: self._disk_changed(node)
        return node

    def _disk_changed(self, node: SimulatedNode) -> None:
        for watcher in self.watchers:
            watcher.disk_changed(node)

    def _next_name(self) -> str:
        return f"node{next(self._numbers)}"

    def start(self) -> None:
        """Start every node, the operator, and the supervisor, which restarts nodes that exit."""
        for node in self.nodes:
            node.start()
        self._supervise()
        self.operator.begin()

    def _supervise(self) -> None:
        """Restart nodes that exited; a node with a damaged disk restarts with an empty one."""
        for node in self.nodes:
            if node.has_exited or (self._is_healed and not node.is_up):
                node.has_exited = False
                restart = node.renew if node.refuses_to_start else node.start
                self.world.after(self._rng.uniform(*SUPERVISOR_SECONDS), restart)
        self.world.after(0.1, self._supervise)

    # Nodes by role.

    @property
    def leader(self) -> SimulatedNode:
        """The leader of the latest term. If no node leads now, the one that this last returned."""
        self._leader = self._newest_leader()
        return self._leader

    def _newest_leader(self) -> SimulatedNode:
        leading = [
            (engine.term, node)
            for node in self.nodes
            if (engine := engine_of(node)) is not None and engine.is_leader
        ]
        return max(leading, key=lambda pair: pair[0])[1] if leading else self._leader

    def named(self, name: str) -> SimulatedNode:
        """Return the node called *name*, or the leader if *name* is `LEADER`."""
        if name == LEADER:
            return self.leader
        return next(node for node in self.nodes if node.name == name)

    @property
    def living(self) -> list[SimulatedNode]:
        """The members, except those that refuse to start because their disk is damaged."""
        members = self.members
        return [node for node in self.nodes if node.name in members and not node.refuses_to_start]

    # Members.

    @property
    def members(self) -> frozenset[str]:
        """The names of the members in the latest committed configuration."""
        names = self.judge.members.names
        return frozenset(node.name for node in self.nodes) if names is None else names

    @property
    def is_formed(self) -> bool:
        """Whether the cluster has formed. Forming needs every member, not just a majority."""
        return self.judge.members.names is not None

    def start_new_node(self) -> SimulatedNode:
        """Start a new node that knows the current members but is not a member yet."""
        name = self._next_name()
        node = self._node(name, [*sorted(self.members), name])
        self.nodes.append(node)
        self.judge.health.disturb(name)
        node.start()
        return node

    def clone(self, node: SimulatedNode, name: str) -> SimulatedNode:
        """Create a node with the id of *node* on a new host, without adding it to `nodes`."""
        return self._node(name, sorted(self.members), node_id=node.name)

    def retire(self, node: SimulatedNode) -> None:
        """Remove the host permanently."""
        node.kill("removed permanently")
        node.is_retired = True
        self.nodes.remove(node)
        self.retired.add(node.name)

    # Faults.

    def inject(self, fault: Fault) -> None:
        """Inject *fault* now, unless it targets a host that was removed."""
        self.world.record(str(fault).encode())
        if self.retired.isdisjoint(fault.args):
            # Not `self.leader`, which remembers its result: a log line must not change the run.
            sentence = in_words(fault, leader=self._newest_leader().name)
            self.judge.log(f"{'repair' if fault.kind in REPAIRS else 'fault'}: {sentence}")
            injector.KINDS[fault.kind](self, *fault.args)
            for watcher in self.watchers:
                watcher.injected(fault)

    def heal(self) -> None:
        """Undo all faults that can be undone, and keep all nodes running from now on."""
        if not self.world.is_halted:
            self.judge.log("repair: all faults end, and the cluster must accept writes again")
        self._is_healed = True
        self.crashes.disarm()
        injector.heal(self)
        if self.plan.payload_bytes > self.plan.bytes_per_second:
            # Such links count as a fault, because the clients submit more than they can carry.
            self.network.usual = self.network.usual._replace(bytes_per_second=BYTES_PER_SECOND)
        injector.mend_disks(self)
        injector.start_all(self)
        for node in self.nodes:
            if node.process is not None:
                node.process.resume()

    def cut(self, kind: str, directions: Iterable[Direction]) -> None:
        """Block traffic in *directions* until `heal_cuts` is called for this *kind* of fault."""
        cut = {pair for pair in directions if pair[0] != pair[1]}
        self._cuts.setdefault(kind, set()).update(cut)
        self.network.cut(cut)
        self.judge.health.disturb_pairs(sorted(cut))

    def heal_cuts(self, kind: str) -> None:
        """Unblock the links that this *kind* of fault blocked, unless another kind blocks them."""
        healed = self._cuts.pop(kind, set()).difference(*self._cuts.values())
        self.judge.health.disturb_pairs(sorted(healed))
        self.network.heal(healed)

    def change_links(self, node: SimulatedNode, link: Link) -> None:
        """Set the network conditions between *node* and all other nodes, in both directions."""
        directions = both_ways([node.name], self.others(node))
        self.network.unusual.update(dict.fromkeys(directions, link))
        self.judge.health.disturb_pairs(directions)

    @property
    def cut_kinds(self) -> list[str]:
        """The kinds of faults that are currently blocking network traffic."""
        return list(self._cuts)

    def others(self, node: SimulatedNode) -> list[str]:
        """The names of all nodes except *node*."""
        return [other.name for other in self.nodes if other is not node]
