"""Simulated workers that get no tasks, and check how the nodes treat their heartbeats.

The log does not show how long a heartbeat has waited, so the client itself reports what is wrong.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from itertools import count

from quorate.base.errors import QuorateError
from quorate.chaos.simulation.clients.caller import ConnectionBroken, NotServed
from quorate.chaos.simulation.clients.clients import Client
from quorate.chaos.simulation.hosts.node import SimulatedNode
from quorate.cluster.replica import Replica
from quorate.cluster.replication.sequencer import HEARTBEATS_PER_LEASE
from quorate.cluster.state_machine.scheduling.commands import Heartbeat, Register, Renewed

WORKERS = 20
PAUSES = (*[1.0] * 12, 2.0, 2.9, 3.5)  # Between two heartbeats, in heartbeat intervals.
SLACK_SECONDS = 0.01

WHOLE_LEASE = "a session lasts for a whole lease after each answered heartbeat"
BRIEF = "a heartbeat waits for a twentieth of its interval at most"
URGENT = "a heartbeat that is late or has news does not wait"
NO_LIST = "a heartbeat that has waited revokes no lease"


class IdleFleet(Client):
    """Workers that send heartbeats. Sometimes one is late, or changes its node."""

    @property
    def _interval_seconds(self) -> float:
        return self.plan.lease_seconds / HEARTBEATS_PER_LEASE

    async def run(self) -> None:
        await asyncio.gather(*map(self._keep_worker, range(WORKERS)))

    async def _keep_worker(self, number: int) -> None:
        for session in count():
            await self.rest(self._interval_seconds)
            await self._session(f"{self.name}-{number}-{session}", self.pick())

    async def _session(self, worker_id: str, home: SimulatedNode) -> None:
        register = partial(Register, worker_id, queues=("idle",), types=(), tags=(), slots=1)
        await self.write_until_known(partial(register, node=home.name), node=home)
        promised_until = 0.0
        while True:
            pause = self.rng.choice(PAUSES)
            await asyncio.sleep(pause * self._interval_seconds)
            home = self.pick() if self.rng.random() < 0.1 else home
            sent_at = self.world.now
            with suppress(NotServed, ConnectionBroken, TimeoutError, QuorateError):
                if not await self.ask(home, partial(self._beat, worker_id)):
                    break
                promised_until = sent_at + self.plan.lease_seconds
        if self.world.now < promised_until - SLACK_SECONDS:
            self.judge.broken(WHOLE_LEASE, f"{worker_id} was lost before {promised_until:.3f} s")

    async def _beat(self, worker_id: str, replica: Replica) -> bool:
        """Do what the gateway does with a heartbeat. Return whether the session goes on."""
        heartbeat, arrived_at = Heartbeat(worker_id, (), replica.node_id), self.world.now
        worker = replica.machine.state.tables.workers.get(worker_id)
        is_urgent = (
            worker is None
            or worker.node != replica.node_id
            or worker.deadline_ms - replica.cluster_now_ms() < 1000 * self.plan.lease_seconds / 2
        )
        command = await replica.idle_heartbeats.wait_for_round(heartbeat)
        waited = self.world.now - arrived_at - SLACK_SECONDS
        for rule, is_broken in (
            (BRIEF, waited > self._interval_seconds / 20),
            (URGENT, waited > 0 and is_urgent),
            (NO_LIST, waited > 0 and command.names_leases),
        ):
            if is_broken:
                self.judge.broken(rule, f"that of {worker_id} waited for over {waited:.3f} s")
        return isinstance((await replica.propose(command)).reply, Renewed)
