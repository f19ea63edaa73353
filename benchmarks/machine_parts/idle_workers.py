"""What the heartbeats of idle workers add to the log of three real replicas on a virtual clock."""

from __future__ import annotations

import asyncio
import random
import uuid
from dataclasses import replace
from functools import partial

from quorate.chaos.simulation.hosts.clock import World
from quorate.chaos.simulation.hosts.cluster import Cluster
from quorate.chaos.simulation.plan import ORDINARY, draw
from quorate.cluster.replica import Replica
from quorate.cluster.state_machine.scheduling.commands import Heartbeat, Register

NODES = 3
INTERVAL_SECONDS = 5.0
FORMING_SECONDS = 3.0


def log_growth(workers: int, *, has_rounds: bool) -> tuple[float, float]:
    """The entries and the bytes of their contents in a second, once each worker has its rhythm."""
    plan = replace(
        draw(1, nodes=NODES, profile=ORDINARY),
        latency=(0.0001, 0.0003),
        sync_seconds=(0.0003, 0.001),
        lease_seconds=3 * INTERVAL_SECONDS,
        segment_bytes=1 << 24,
        snapshot_bytes=1 << 40,
        faults=(),
    )
    world = World()
    cluster = Cluster(world, plan)
    for node in cluster.nodes:
        node.start()
    world.run(FORMING_SECONDS)
    for number in range(workers):
        work = partial(_work, random.Random(number), has_rounds=has_rounds)
        cluster.nodes[number % NODES].serve(work, lambda _value, _error: None, lambda: None)
    world.run(world.now + INTERVAL_SECONDS + 1)
    before = max(cluster.judge.ledger)
    world.run(world.now + INTERVAL_SECONDS)
    sizes = [len(each.command or b"") for at, each in cluster.judge.ledger.items() if at > before]
    assert not cluster.judge.violations, cluster.judge.violations
    for node in cluster.nodes:
        assert node.replica is not None, "no node may fail"
        assert len(node.replica.machine.state.sessions) == workers, "no worker may be lost"
        node.kill()
    return len(sizes) / INTERVAL_SECONDS, sum(sizes) / INTERVAL_SECONDS


async def _work(rng: random.Random, replica: Replica, *, has_rounds: bool) -> None:
    worker_id, loop = str(uuid.UUID(int=rng.getrandbits(128))), asyncio.get_running_loop()
    await replica.propose(Register(worker_id, worker_id, ("default",), (), (), 1, replica.node_id))
    due = loop.time() + rng.uniform(0, INTERVAL_SECONDS)
    while True:
        await asyncio.sleep(due - loop.time())
        due += INTERVAL_SECONDS
        heartbeat = Heartbeat(worker_id, (), replica.node_id)
        if has_rounds:
            heartbeat = await replica.idle_heartbeats.wait_for_round(heartbeat)
        await replica.propose(heartbeat)
