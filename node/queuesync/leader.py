"""The leader's part of the replicated queue: it takes requests from the queue, one at a time.

The leader registers as a worker with a single slot in the replicated state machine. It then ends
the previous leader's worker session, which returns any unfinished request to the front of the
queue. The leader asks for requests only when no other session is left, so that two coordinators
never handle requests at the same time.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable

from quorate.base.errors import QuorateError
from quorate.cluster.replica import Replica
from quorate.cluster.state_machine.model import PROCESSING, Lease, WorkerStatus
from quorate.cluster.state_machine.read_only.searches.queries import GetTask, TaskView
from quorate.cluster.state_machine.scheduling.commands import Heartbeat, Leave, Offer, Register
from quorate.cluster.state_machine.scheduling.queries import (
    GetWorker,
    HeldLeases,
    ListWorkers,
    WorkerLeases,
)
from quorate.cluster.state_machine.tasks.commands import Fail
from quorate.gateway.delivery.lease_reads import read_leases
from quorate.gateway.delivery.notifier import Notifier, Wakeup
from quorate.protocol.wire.ids import new_id

QUEUE = "queuesync"
POLL_SECONDS = 1.0  # How often a peer checks that it is still the leader while no events arrive.
PAUSE_SECONDS = 0.1  # The pause after a failure.
# A request fails after this many deliveries, because it is probably crashing the coordinators.
DELIVERIES_MAX = 10

_log = logging.getLogger(__name__)

HandOut = Callable[[Lease, TaskView], None]


class RequestDispatcher:
    """While this peer is the leader, passes requests to the thread that handles them.

    Runs on the replica's event loop.
    """

    def __init__(self, replica: Replica, notifier: Notifier, hand_out: HandOut) -> None:
        self._replica = replica
        self._notifier = notifier
        self._hand_out = hand_out

    async def run(self) -> None:
        """Hand out requests whenever this peer is the leader, until cancelled."""
        while True:
            try:
                await self._wait_until_leader()
                await self._lead()
            except QuorateError as error:
                _log.info("no longer the leader: %s", error)
                await asyncio.sleep(PAUSE_SECONDS)

    def _leads(self) -> bool:
        status = self._replica.status()
        return status.leader == self._replica.node_id and status.has_quorum

    async def _wait_until_leader(self) -> None:
        with contextlib.closing(self._replica.watch()) as events:
            if self._leads():
                return
            async for event in events:
                if event.kind == "leader_changed" and self._leads():
                    return

    async def _lead(self) -> None:
        worker_id = new_id()
        with self._notifier.worker_leasing(worker_id) as wakeup:
            heartbeats = asyncio.create_task(self._send_heartbeats(worker_id))
            try:
                await self._begin(worker_id)
                await self._hand_out_all(worker_id, wakeup)
            finally:
                heartbeats.cancel()
                # End the session now, so that the queue need not wait for the next leader to do it.
                with contextlib.suppress(QuorateError):
                    await self._replica.propose(Leave(worker_id), timeout_seconds=POLL_SECONDS)

    async def _begin(self, worker_id: str) -> None:
        """Register this peer's session and end all others.

        If two peers believe that they lead, the one that registers last ends the other's session.
        """
        node = self._replica.node_id
        await self._replica.propose(
            Register(worker_id, name=QUEUE, queues=(QUEUE,), types=(), tags=(), slots=1, node=node)
        )
        page = (await self._replica.read(ListWorkers())).value
        for worker in page.workers:
            if worker.id != worker_id and worker.status is not WorkerStatus.LOST:
                await self._replica.propose(Leave(worker.id))
        await self._replica.propose(Offer(worker_id, slots=1, epoch=1, is_standing=True))

    async def _hand_out_all(self, worker_id: str, wakeup: Wakeup) -> None:
        """Pass on each new lease, until this peer loses leadership or its session ends."""
        loop = asyncio.get_running_loop()
        newest = 0
        while self._leads() and self._is_active(worker_id):
            for lease in await read_leases(self._replica, WorkerLeases(worker_id, newest)):
                newest = lease.token
                await self._dispatch(lease)
            await wakeup.wait(loop.time() + POLL_SECONDS)

    async def _dispatch(self, lease: Lease) -> None:
        task = (await self._replica.read_now(GetTask(lease.task_id))).value
        if task is None or task.status is not PROCESSING or task.lease_token != lease.token:
            return  # The lease has ended while the task was read.
        if task.deliveries <= DELIVERIES_MAX:
            self._hand_out(lease, task)
            return
        reason = f"delivered {DELIVERIES_MAX} times, and each coordinator died before answering"
        await self._replica.propose(Fail(lease.task_id, lease.token, reason, retry=False))

    async def _send_heartbeats(self, worker_id: str) -> None:
        """Renew all leases of the session, including those that no thread has picked up yet."""
        while True:
            await asyncio.sleep(self._replica.settings.lease_seconds / 3)
            leases = self._replica.machine.answer(HeldLeases(worker_id))
            tokens = tuple(lease.token for lease in leases)
            # Ignore a failure, because the next heartbeat may succeed.
            with contextlib.suppress(QuorateError):
                await self._replica.propose(Heartbeat(worker_id, tokens, self._replica.node_id))

    def _is_active(self, worker_id: str) -> bool:
        worker = self._replica.machine.answer(GetWorker(worker_id))
        return worker is not None and worker.status is WorkerStatus.ACTIVE
