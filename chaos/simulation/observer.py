"""Records what simulated nodes would show from outside: their views, their logs, their restarts.

It checks nothing, and must not change the run.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING

from quorate.chaos.checkers.evidence import ENDED, STOPPED, Entry, Fault, Observation
from quorate.chaos.checkers.nodes import STORE_SECONDS
from quorate.chaos.simulation.hosts.clock import World

if TYPE_CHECKING:
    from quorate.chaos.simulation.hosts.node import SimulatedNode


class Observer:
    """The simulation's counterpart of `lab.observer`, which polls real nodes."""

    def __init__(self, world: World) -> None:
        self.observations: list[Observation] = []
        self.logs: dict[str, dict[int, Entry]] = defaultdict(dict)  # The applied entries.
        self.faults: list[Fault] = []  # Restarts and pauses.
        self.begun_anew: list[tuple[str, float]] = []  # Starts from a replaced disk.
        self._world = world
        self._ended: dict[str, float] = {}
        self._disks: dict[str, int] = {}  # How often each node's disk had been replaced.

    def observe(self, node: SimulatedNode, applied_index: int, state_hash: bytes) -> None:
        """Record what *node*, with this applied index and hash, would report in `GET /cluster`."""
        if node.replica is None:
            return
        engine = node.replica.engine
        is_only_member = len(engine.configuration.members) == 1
        is_elected = engine.is_leader and not is_only_member
        # The checkers assume that a node that is not an elected leader stores its term within
        # `STORE_SECONDS`. That can take two writes, so a node with a slower disk is not observed.
        if not is_elected and 2 * node.host.disk.sync_seconds[1] >= STORE_SECONDS:
            return
        role = "leader" if engine.is_leader else "follower"
        status = engine.term, engine.commit_index, applied_index, state_hash.hex()
        observation = Observation(self._world.now, node.name, role, *status)
        self.observations.append(observation._replace(is_only_member=is_only_member))

    def applied(self, node: SimulatedNode, entry: Entry, state_hash: bytes) -> None:
        """*node* applied *entry*."""
        self.logs[node.name][entry.index] = entry
        self.observe(node, entry.index, state_hash)

    def paused(self, node: SimulatedNode, seconds: float) -> None:
        """The process of *node* is frozen from now on."""
        now = self._world.now
        self.faults.append(Fault("pause", node.name, now, now + seconds, {STOPPED: 1}))

    def ended(self, node: SimulatedNode) -> None:
        """The process of *node* has ended, or has failed and will store nothing more."""
        self._ended.setdefault(node.name, self._world.now)

    def started(self, node: SimulatedNode) -> None:
        """The replica of *node* has started."""
        name, now = node.name, self._world.now
        if name in self._ended:
            self.faults.append(Fault("restart", name, self._ended.pop(name), now, {ENDED: 1}))
        if self._disks.get(name, 0) != node.host.disk.replacements:
            self._disks[name] = node.host.disk.replacements
            self.begun_anew.append((name, now))
