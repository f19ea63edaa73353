"""Restores a finished run from one of its disks, and boots its hosts with mixes of disks.

Each host has three volumes: the old cluster's, the restored cluster's, and an empty one. The run's
judge can follow only one cluster's log, so this module has its own simulated world and checks.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from itertools import count, permutations
from typing import TYPE_CHECKING, Any

from quorate.base.errors import ClusterReplaced, QuorateError
from quorate.base.lineage import successor_id
from quorate.base.values.new_task import NewTask
from quorate.chaos.simulation.clients.caller import Caller, ConnectionBroken, NotServed
from quorate.chaos.simulation.hosts.clock import World, seeded_rng
from quorate.chaos.simulation.hosts.disk import Disk, SimulatedStorage
from quorate.chaos.simulation.hosts.network import Link, Network
from quorate.chaos.simulation.hosts.node import RAFT_PORT, NodeHost, SimulatedNode
from quorate.client.known_cluster import KnownCluster, OtherCluster
from quorate.cluster.replica import Replica
from quorate.cluster.snapshots.offline import read_files
from quorate.cluster.snapshots.restore import restore_to
from quorate.cluster.state_machine.tasks.commands import Submit

if TYPE_CHECKING:
    from quorate.chaos.simulation.invariants.entries import Finding
    from quorate.chaos.simulation.runner import Simulation

OLD, NEW, EMPTY = "old", "new", "empty"
MEET_SECONDS = 4.0
SERVE_SECONDS = 40.0

RETIRED = "an old node that has met its successor never serves again"
SPARED = "only a successor that has the secret stops a node"
USABLE = "a restored cluster with a majority accepts writes"
STAYS = "a client does not return to the cluster that it has left"
APART = "no node stays connected to another cluster"


def aftermath(run: Simulation) -> list[Finding]:
    """Simulate a restore, if the plan has one, and return the first violation."""
    if not run.plan.knobs["reboots"]:
        return []
    site = _Site(run)
    try:
        site.play(run.plan.knobs["reboots"])
    finally:
        site.world.end()
    run.judge.counters["nodes retired"] += len(site.retired)
    return site.findings[:1]


class _Writer(Caller):
    """Writes through any node that the product's client would use."""

    known: KnownCluster
    cluster_ids: list[str]  # The cluster of each acknowledged write.

    async def run(self) -> None:
        for number in count():
            await self.rest(0.2)
            with suppress(NotServed, ConnectionBroken, TimeoutError, QuorateError):
                await self.ask(self.pick(), partial(self._write, number), timeout_seconds=1)

    async def _write(self, number: int, replica: Replica) -> None:
        with suppress(OtherCluster):
            self.known.meet(replica.node_id, replica.cluster_id)
            task = NewTask.of(f"later-{number}", "echo", b"", "text/plain")
            await replica.propose(Submit((task,)))
            self.cluster_ids.append(replica.cluster_id)


class _Site:
    """The hosts, each with a node for each of its volumes. It is also their `Witness`."""

    def __init__(self, run: Simulation) -> None:
        self._plan = plan = run.plan
        self._rng = seeded_rng(plan.seed, "aftermath")
        self.world = World()
        self._network = Network(self.world, self._rng, Link(plan.latency, split=plan.split))
        self.findings: list[Finding] = []
        self.retired: set[SimulatedNode] = set()
        self._names = [node.name for node in run.cluster.nodes]
        # Whether the restored cluster names the old one as replaced, and whether it has the old
        # cluster's secret. Old nodes must retire only if both are true.
        self._is_replacing, self._has_secret = self._rng.choice(
            ((True, True), (True, True), (True, False), (False, True))
        )
        self._nodes = {
            volume: [self._node(name, volume) for name in self._names]
            for volume in (OLD, NEW, EMPTY)
        }
        for node, former in zip(self._nodes[OLD], run.cluster.nodes, strict=True):
            node.host.disk.put_back(former.host.disk.copy())
        self._booted: list[SimulatedNode] = []
        self._writer = _Writer(self.world, self._network, "writer", self._booted, self._rng)
        self._writer.known = KnownCluster()
        self._writer.cluster_ids = []
        self._new_id = self._rescue(self._rng.randrange(len(self._names)))

    def play(self, reboots: int) -> None:
        """Form the new cluster, then reboot with random volumes, and last with an empty one."""
        self._writer.begin()
        self._boot([NEW] * len(self._names))
        for reboots_left in reversed(range(reboots)):
            volumes = self._rng.choice(((OLD, NEW), (OLD, NEW), (OLD,)))
            mix = [self._rng.choice(volumes) for _ in self._names]
            if not reboots_left:
                mix = self._rng.sample([EMPTY, OLD, *[NEW] * (len(mix) - 2)], len(mix))
            self._boot(mix)

    def _node(self, name: str, volume: str) -> SimulatedNode:
        plan = self._plan
        disk = Disk(self._rng, sync_seconds=plan.sync_seconds)
        node = SimulatedNode(
            self.world,
            self._network,
            NodeHost(self.world, name, self._rng, disk),
            {peer: f"{peer}:{RAFT_PORT}" for peer in self._names},
            self,
            node_id=name,
            lease_seconds=plan.lease_seconds,
            disk_quotas=(),
            segment_bytes=plan.segment_bytes,
            snapshot_bytes=plan.snapshot_bytes,
            tail_entries=plan.tail_entries,
        )
        node.configure(secret=b"old" if volume == OLD or self._has_secret else b"new")
        return node

    def _rescue(self, number: int) -> str:
        """Restore host *number*'s old volume to its new one. Return the new cluster's id."""
        old, new = self._nodes[OLD][number].host, self._nodes[NEW][number].host
        backup = read_files(SimulatedStorage(old.disk, old.name))
        old_id = backup.place.configuration.cluster_id
        for name in self._names:
            self._writer.known.meet(name, old_id)
        new_id = successor_id(new.token(), [old_id] if self._is_replacing else [])
        storage = SimulatedStorage(new.disk, new.name)
        restore_to(backup, storage, cluster_id=new_id, wall_ms=new.wall_ms())
        return new_id

    def _boot(self, mix: list[str]) -> None:
        """Boot each host from its volume in *mix*, let the nodes meet, and check the result.

        At first, the new nodes may be cut off from the others.
        """
        world = self.world
        nodes = [self._nodes[volume][number] for number, volume in enumerate(mix)]
        for node in self._booted:
            if node not in nodes:
                node.kill()
                node.host.disk.cut_power()
        self._booted[:] = nodes  # In place, because the writer shares this list.
        new = {node.name for node in nodes if node in self._nodes[NEW]}
        cuts = [(a, b) for a, b in permutations(self._names, 2) if (a in new) != (b in new)]
        self._network.cut(cuts if EMPTY in mix or self._rng.random() < 0.5 else ())
        for node in nodes:
            world.after(self._rng.random(), node.start)
        world.run(world.now + self._rng.uniform(1, 8))
        self._network.heal(cuts)
        world.run(world.now + MEET_SECONDS)
        self._check_boot(mix)

    def _check_boot(self, mix: list[str]) -> None:
        """Check the booted nodes. If most are new, first run until a write is acknowledged."""
        world, cluster_ids = self.world, self._writer.cluster_ids
        if self._is_replacing and self._has_secret and NEW in mix:
            running = (old.name for old in self._booted if old in self._nodes[OLD] and old.is_up)
            self.findings += [(RETIRED, f"{name} still runs in {mix}") for name in running]
        if 2 * mix.count(NEW) > len(mix):
            before, deadline = len(cluster_ids), world.now + SERVE_SECONDS
            while len(cluster_ids) == before and world.now < deadline:
                world.run(world.now + 0.5)
            if len(cluster_ids) == before:
                self.findings.append((USABLE, f"it has accepted none in {mix}"))
        if set(cluster_ids) - {self._new_id}:
            self.findings.append((STAYS, f"it has written to the old cluster in {mix}"))
        self._check_connections()

    def _check_connections(self) -> None:
        replicas = {node.name: node.replica for node in self._booted if node.replica}
        joined = {name: replica for name, replica in replicas.items() if replica.cluster_id}
        for name, replica in joined.items():
            for member in replica.status().members:
                peer = joined.get(member.id, replica)  # A peer without a cluster always passes.
                if member.is_reachable and peer.cluster_id != replica.cluster_id:
                    self.findings.append((APART, f"{name} is connected to {member.id}"))

    # The methods of `Witness`.

    def started(self, node: SimulatedNode) -> None:
        if node in self.retired:
            self.findings.append((RETIRED, f"{node.name} has started again"))

    def failed(self, node: SimulatedNode, error: BaseException) -> None:
        must_retire = self._is_replacing and self._has_secret and node in self._nodes[OLD]
        if must_retire and isinstance(error, ClusterReplaced):
            self.retired.add(node)
        else:
            self.findings.append((SPARED, f"{node.name} has stopped: {error!r}"))

    def raised(self, node: SimulatedNode, context: dict[str, Any]) -> None:
        self.findings.append((SPARED, f"{node.name} has raised {context.get('exception')!r}"))

    def _ignore(self, *_args: Any, **_kwargs: Any) -> None:
        """Ignore the notifications that the main run has already checked."""

    applied = configured = ticked = ended = _ignore
