"""Three whole nodes, a client and a worker in virtual time, on the simulation's disks and network.

Unlike the simulation, it runs the real gateway, client and worker. They must use no threads.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import ExitStack
from pathlib import Path
from unittest.mock import patch

from quorate import Client, Worker, WorkerSettings
from quorate.chaos.simulation.hosts.clock import World, seeded_rng
from quorate.chaos.simulation.hosts.disk import Disk
from quorate.chaos.simulation.hosts.event_loop import SimulatedLoop
from quorate.chaos.simulation.hosts.host import EPOCH_MS, SimulatedHost
from quorate.chaos.simulation.hosts.network import Link, Network
from quorate.cluster.replica import Replica
from quorate.cluster.settings import ReplicaSettings
from quorate.gateway.app import create_app, open_app
from quorate.gateway.server.listener import serve
from quorate.gateway.server.submit_defaults import SubmitDefaults
from quorate.worker.session import session_driver

NODES = {f"node{number}": f"127.0.0.{number}" for number in (1, 2, 3)}
HTTP_PORT, RAFT_PORT = 5000, 6000
LATENCY_SECONDS = 0.0001
SYNC_SECONDS = 0.001
# A worker's heartbeats come from a real process, in real time. With this lease, it sends none.
LEASE_SECONDS = 3_600
SETTLE_SECONDS = 3
SECONDS_MAX = 60


class VirtualCluster(ExitStack):
    """While it is open, the clocks of the module `time` show its time."""

    def __enter__(self):
        self._world = world = World()
        self._network = Network(world, seeded_rng(0, "network"), Link((LATENCY_SECONDS,) * 2))
        self._replicas = {}
        self._errors = []
        self.enter_context(patch.object(time, "monotonic", lambda: world.now))
        self.enter_context(patch.object(session_driver, "uptime_seconds", lambda: world.now))
        self.enter_context(
            patch.object(time, "time_ns", lambda: EPOCH_MS * 10**6 + int(world.now * 1e9))
        )
        for name, address in NODES.items():
            self.run(address, self._start_node(name))
        self.run("operator", self._settle())
        return self

    @property
    def acting(self):
        """The role of the process whose code runs now: client, worker, leader or followers."""
        host = self._world.acting.host
        if host not in self._replicas:
            return host
        return "leader" if host == self._leader else "followers"

    def client(self):
        return Client(self._urls)

    @property
    def leader_address(self):
        return self._leader, HTTP_PORT

    def start_worker(self, handler):
        async def start():
            worker = Worker([handler], WorkerSettings(urls=self._urls, name="worker"))
            self._working = asyncio.create_task(worker.run())
            await worker.joined()
            await asyncio.sleep(2 * SETTLE_SECONDS)  # It moves to the leader.

        self.run("worker", start())

    def run(self, host, main):
        """Run the coroutine *main* in a new process, and all other processes until it returns."""
        loop = _Loop(
            self._world,
            host,
            sockets=self._network,
            work_seconds=lambda: SYNC_SECONDS,
            on_error=self._errors.append,
        )
        running = loop.start(main)
        while not running.done():
            assert not self._errors, self._errors
            assert self._world.now < SECONDS_MAX, f"timed out: {running}"
            self._world.run(self._world.now + 0.01)
        return running.result()

    @property
    def _urls(self):
        hosts = sorted(NODES.values(), key=lambda host: host != self._leader)
        return [f"http://{host}:{HTTP_PORT}" for host in hosts]

    async def _start_node(self, name):
        address = NODES[name]
        app = create_app(defaults=SubmitDefaults(), lease_seconds=LEASE_SECONDS)
        await serve(app, address, HTTP_PORT)
        settings = ReplicaSettings(
            node_id=name,
            members={each: f"{host}:{RAFT_PORT}" for each, host in NODES.items()},
            data=Path(name),
            http=f"{address}:{HTTP_PORT}",
            lease_seconds=LEASE_SECONDS,
        )
        host = SimulatedHost(self._world, name, seeded_rng(0, name), Disk(seeded_rng(0, "disk")))
        self._replicas[address] = await Replica.start(settings, host)
        open_app(app, self._replicas[address])

    async def _settle(self):
        """Wait until the nodes have a leader, and use the newest rules."""
        await asyncio.sleep(SETTLE_SECONDS)
        status = self._replicas[NODES["node1"]].status()
        assert not status.is_upgrade_pending
        self._leader = NODES[status.leader]


class _Loop(SimulatedLoop):
    """Adds what aiohttp and a worker need. Their sockets are never connected."""

    def __init__(self, *args, **kwargs):
        super().__init__(*args, **kwargs)
        self._addresses = {}

    async def sock_connect(self, sock, address):
        self._addresses[sock] = address

    async def create_connection(self, protocol_factory, host=None, port=None, *, sock=None, **_):
        if sock is not None:
            host, port = self._addresses.pop(sock)
            sock.close()
        return await super().create_connection(protocol_factory, host, port)

    async def create_server(self, *args, **kwargs):
        server = await super().create_server(*args, **kwargs)
        server.sockets = []
        return server

    def add_reader(self, _descriptor, _callback):
        """Only the link to the process for heartbeats is read so, and it stays silent."""
