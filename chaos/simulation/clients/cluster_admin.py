"""A simulated operator, who adds and removes cluster members and transfers leadership.

The operator makes one membership change at a time, and repeats a change until its outcome is known.
So at most one host is missing at a time, and no host is shut down while it is still a member.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from quorate.base.errors import ChangeRefused, NoQuorum
from quorate.chaos.simulation.clients.caller import Caller, NotServed
from quorate.chaos.simulation.history import Outcome
from quorate.chaos.simulation.hosts.clock import World, seeded_rng
from quorate.chaos.simulation.hosts.node import RAFT_PORT, Operation, SimulatedNode

if TYPE_CHECKING:
    from quorate.chaos.simulation.hosts.cluster import Cluster

TIMEOUT_SECONDS = 5.0  # Timeout of one request.
POLL_SECONDS = 0.05  # How often the operator checks for a queued membership change.
MEMBERS_MAX = 7

Job = Callable[[], Awaitable[None]]


@dataclass(slots=True)
class AdminRequest:
    """One request of the operator, and its outcome."""

    action: str  # "add", "remove" or "lead".
    name: str  # The node. Empty if a leadership transfer names no target.
    outcome: Outcome = Outcome.OPEN

    def __str__(self) -> str:
        action = "hand over to" if self.action == "lead" else self.action
        name = self.name or "another node"
        outcomes = {Outcome.OK: "has succeeded", Outcome.FAIL: "has failed"}
        return f"the request to {action} {name} {outcomes.get(self.outcome, 'has no answer')}"


class Operator(Caller):
    """A process that changes the cluster's membership, one change at a time."""

    def __init__(self, world: World, cluster: Cluster) -> None:
        rng = seeded_rng(cluster.plan.seed, "operator")
        super().__init__(world, cluster.network, "operator", cluster.nodes, rng)
        self.requests: list[AdminRequest] = []
        self._cluster = cluster
        self._jobs: list[Job] = []
        self._is_finishing = False
        self.is_busy = False  # A membership change is in progress.

    async def run(self) -> None:
        """Run the queued membership changes (jobs) in order."""
        while not self._is_finishing:
            if self._jobs and self._cluster.is_formed:
                self.is_busy = True
                await self._jobs.pop(0)()
                self.is_busy = False
            await asyncio.sleep(POLL_SECONDS)

    def pick(self) -> SimulatedNode:
        """Choose a random member. A node that has not been added yet does not know the leader."""
        members = [node for node in self.nodes if node.name in self._cluster.members]
        return self.rng.choice(members or list(self.nodes))

    # The fault injector calls these methods.

    def add(self) -> None:
        """Set up a new host and add it as a member."""
        self._jobs.append(self._add)

    def remove(self, node: SimulatedNode) -> None:
        """Remove *node* from the members, then remove its host."""
        self._jobs.append(partial(self._remove, node))

    def replace(self, node: SimulatedNode) -> None:
        """Replace *node*, whose host and disk are lost, by a new member."""
        self._jobs.append(partial(self._replace, node))

    def change_leader(self, node: SimulatedNode | None) -> None:
        """Request one leadership transfer to *node*, or to the most up-to-date member if None."""
        name = None if node is None else node.name
        self.process.create_task(
            self._request("lead", name or "", lambda replica: replica.change_leader(name))
        )

    def finish(self) -> None:
        """Start no more jobs, but complete the current one."""
        self._is_finishing = True

    # These methods carry out the jobs.

    async def _add(self) -> None:
        if len(self._cluster.members) >= MEMBERS_MAX:
            return
        name = self._cluster.start_new_node().name
        await self._until_known(
            "add", name, lambda replica: replica.add_member(name, f"{name}:{RAFT_PORT}")
        )

    async def _remove(self, node: SimulatedNode) -> None:
        if len(self._cluster.members) > 1 and node.name in self._cluster.members:
            await self._remove_member(node.name)
            await self.rest(1.0)  # A removed node may learn of its removal late or never.
            self._cluster.retire(node)

    async def _replace(self, node: SimulatedNode) -> None:
        # The other members must be a majority without the lost host.
        if len(self._cluster.members) > 2 and node.name in self._cluster.members:
            self._cluster.retire(node)
            await self.rest(1.0)
            await self._remove_member(node.name)
            await self._add()

    async def _remove_member(self, name: str) -> None:
        await self._until_known("remove", name, lambda replica: replica.remove_member(name))

    async def _until_known(self, action: str, name: str, operation: Operation) -> None:
        """Repeat the request until the membership is as requested."""
        must_be_member = action == "add"
        while (name in self._cluster.members) != must_be_member:
            await self._request(action, name, operation)
            await self.rest(0.3)

    async def _request(self, action: str, name: str, operation: Operation) -> None:
        request = AdminRequest(action, name)
        self.requests.append(request)
        try:
            await self.ask(self.pick(), operation, timeout_seconds=TIMEOUT_SECONDS)
        except (ChangeRefused, NoQuorum, NotServed):
            request.outcome = Outcome.FAIL
        except Exception:  # noqa: BLE001 - after other errors, the outcome is unknown.
            request.outcome = Outcome.INFO
        else:
            request.outcome = Outcome.OK
        self.world.record(str(request).encode())
        self._cluster.judge.log(str(request))
