"""A worker behind a narrow link: the product's session, served by the product's pusher.

The log does not show what was on the link, so the client itself reports what is wrong.
"""

from __future__ import annotations

import asyncio
import math
from contextlib import suppress
from functools import partial
from itertools import count

from quorate.base.errors import QuorateError
from quorate.base.values.new_task import NewTask
from quorate.chaos.simulation.clients.caller import ConnectionBroken, NotServed
from quorate.chaos.simulation.clients.clients import Client
from quorate.chaos.simulation.hosts.node import SimulatedNode
from quorate.cluster.replica import Replica
from quorate.cluster.replication.sequencer import HEARTBEATS_PER_LEASE
from quorate.cluster.state_machine.scheduling.commands import Heartbeat, Leave, Offer, Register
from quorate.cluster.state_machine.scheduling.queries import HeldLeases
from quorate.cluster.state_machine.tasks.commands import Submit
from quorate.gateway.delivery import lease_reads
from quorate.gateway.delivery.notifier import Notifier
from quorate.gateway.delivery.worker_push import Pusher
from quorate.protocol.wire import frames
from quorate.protocol.wire.send_buffer import SendBuffer
from quorate.worker.session.actions import Ask
from quorate.worker.session.description import Description
from quorate.worker.session.session import Session

TASKS = 3
TASK_BYTES = 3_000
PART_BYTES = 200
BEATS = 6  # The length of a session.

KEPT = "a lease that is crossing a narrow link is not revoked"
NOTICED = "a lease on a dead link is revoked after one heartbeat interval"


class _Link:
    """A slow link from a node to a session. It carries messages in parts, and dies silently."""

    def __init__(self, session: Session, bytes_per_second: float, dies_at: float) -> None:
        self.session = session
        self.dies_at = dies_at
        self.part_at = -math.inf  # When the newest part arrived.
        self.is_closed = False
        self._part_seconds = PART_BYTES / bytes_per_second

    async def serve(self, replica: Replica) -> None:
        """Do what the gateway does with a connection."""
        buffer, notifier = SendBuffer(), Notifier()
        pusher = Pusher(replica, self.session.worker_id, buffer)
        pusher.restate(())
        jobs = (notifier.run(replica), buffer.run(self._carry), pusher.run(notifier))
        running = [asyncio.create_task(job) for job in jobs]
        while not self.is_closed:  # noqa: ASYNC110 - Another simulated process closes it.
            await asyncio.sleep(1)
        for task in running:
            task.cancel()

    async def _carry(self, message: bytes) -> None:
        clock = asyncio.get_running_loop()
        for _ in range(0, len(message), PART_BYTES):
            await asyncio.sleep(self._part_seconds)
            if clock.time() >= self.dies_at:
                return
            self.part_at = clock.time()
        for pushed in frames.read_server_frames(message):
            assert isinstance(pushed, frames.PushFrame)
            if pushed.kind == "leased":
                self.session.pushed(*pushed)


class FarWorker(Client):
    """Gets the same few tasks in one session after another, and holds them."""

    async def run(self) -> None:
        for number in range(TASKS):
            await self.write_until_known(partial(self._submission, number))
        for number in count():
            await self._work(f"{self.name}-{number}", self.pick())

    def _submission(self, number: int, tag: str) -> Submit:
        id_, data = f"{self.name}-task-{number}", b'"%s"' % (b"x" * TASK_BYTES)
        new = NewTask.of(id_, "far", data, "application/json", queue=self.name, submitted_by=tag)
        return Submit((new,))

    async def _work(self, worker_id: str, home: SimulatedNode) -> None:
        register = partial(Register, worker_id, queues=(self.name,), types=(), tags=(), slots=TASKS)
        await self.write_until_known(partial(register, node=home.name), node=home)
        dies_at = self.world.now + self.rng.choice((math.inf, self.rng.uniform(0, 2)))
        link = _Link(self._session(worker_id), self.plan.client_bytes_per_second, dies_at)
        starts = home.starts
        if home.serve(link.serve, lambda *_: None, lambda: None):
            await self.write(lambda _tag: Offer(worker_id, 2, TASKS, is_standing=True), node=home)
            with suppress(NotServed, ConnectionBroken, TimeoutError, QuorateError):
                for _ in range(BEATS):
                    await asyncio.sleep(self._interval_seconds)
                    if home.starts == starts:  # A restart of the node has ended the link.
                        await self.ask(home, partial(self._beat, link))
        link.is_closed = True
        await self.propose(Leave(worker_id))

    @property
    def _interval_seconds(self) -> float:
        return self.plan.lease_seconds / HEARTBEATS_PER_LEASE

    def _session(self, worker_id: str) -> Session:
        """A session whose registration and offer were accepted."""
        description = Description(name=self.name, slots=TASKS, queues=(self.name,), types=())
        session = Session(description, lambda: worker_id, lambda: self.world.now)
        session.connected()
        for reply in ({"heartbeat_seconds": self._interval_seconds}, {"arriving_after": True}):
            ask = session.take_actions()[-1]
            assert isinstance(ask, Ask)
            session.replied(ask, 200, reply)
        return session

    async def _beat(self, link: _Link, replica: Replica) -> None:
        """Do what the gateway does with a heartbeat, and check which leases it leaves out."""
        session, now = link.session, self.world.now
        after = session.arriving_after(now - link.part_at)
        named = lease_reads.with_arriving(replica, session.worker_id, session.tokens, after)
        held = {lease.token for lease in replica.machine.answer(HeldLeases(session.worker_id))}
        missing = held.difference(session.tokens)
        if missing and now - link.part_at < self._interval_seconds / 4:
            self.judge.counters["heartbeats during a delivery"] += 1
            if left_out := missing.difference(named):
                self.judge.broken(KEPT, f"{session.worker_id} gave up {sorted(left_out)}")
        elif now > link.dies_at + self._interval_seconds and missing.intersection(named):
            self.judge.broken(NOTICED, f"{session.worker_id} has kept {sorted(missing)}")
        await replica.propose(Heartbeat(session.worker_id, named, replica.node_id))
