"""Long polls: a worker waits for tasks over plain HTTP, and no task is lost if it disconnects.

A poll starts with the command `Offer`, which says how many tasks the worker accepts. Each poll's
offer has its own epoch, a sequence number that orders a worker's offers. The poll ends with two
commands in one batch. The first command repeats the offer, and its reply lists exactly the tasks
that were leased during the poll. The second command closes the poll by offering zero slots with the
next epoch. No task can be leased between the two commands.

While a client waits, its open connection shows that the worker is alive, so the node sends
heartbeats for the worker.

Epochs come from log indexes, not from a clock. A poll begins with a linearizable read. The log
index of this read is at least as high as the index of every poll that was answered earlier. The new
epoch is therefore higher than the epochs of all these polls.
"""

from __future__ import annotations

import asyncio
import logging
from collections import OrderedDict
from collections.abc import Coroutine, Iterable
from dataclasses import replace
from typing import Any, NamedTuple
from weakref import WeakValueDictionary

from quorate.cluster.errors import QuorateError
from quorate.cluster.replica import Replica
from quorate.cluster.results import Committed, Consistency
from quorate.cluster.state_machine.commands import Heartbeat, Offer, Offered, Refused, Release
from quorate.cluster.state_machine.model import Lease, WorkerStatus
from quorate.cluster.state_machine.queries import GetWorker, WorkerLeases, WorkerProgress
from quorate.gateway.delivery.notifier import Bell, Watching
from quorate.gateway.schema.outcomes import accepted
from quorate.gateway.schema.problems import Problem
from quorate.gateway.schema.requests import Wanted
from quorate.gateway.schema.response_sizes import ANSWER_BYTES_MAX, leases_fitting
from quorate.gateway.wire.ids import random_bits

_log = logging.getLogger(__name__)

SIGNS_OF_LIFE_FROM = 3  # From this state machine version on, a heartbeat need not list the leases.
# The node remembers each worker's latest request, so that a retry of the request gets the same
# answer. This is the maximum number of workers that it remembers.
REMEMBERED_MAX = 10_000
# The number of random bits in an epoch. They keep the epochs distinct if two nodes start polls for
# the same worker at the same log index.
_DRAWN_BITS = 15


Given = Committed[tuple[Lease, ...]]


class Poll(NamedTuple):
    """One poll: its worker, its epoch and the maximum number of tasks to lease."""

    worker_id: str
    epoch: int  # Always even. An offer with `epoch + 1` closes the poll.
    slots: int

    def offer(self) -> Offer:
        """The `Offer` command that opens the poll. Repeating it only returns the poll's leases."""
        return Offer(self.worker_id, self.epoch, self.slots, is_standing=False)

    def withdrawal(self) -> Offer:
        """The offer that closes the poll."""
        return Offer(self.worker_id, self.epoch + 1, 0, is_standing=False)


class Known(NamedTuple):
    """A worker's latest request, kept so that a retry of the request gets the same answer."""

    request_id: str | None
    poll: Poll
    tokens: frozenset[int] | None = None  # None until the request is answered.


class Polls:
    """The long polls of this node. Each worker has one poll at a time; further polls wait."""

    def __init__(self, replica: Replica, watching: Watching) -> None:
        self._replica = replica
        self._watching = watching
        self._turns: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._running: dict[str, tuple[str | None, Bell]] = {}
        self._remembered: OrderedDict[str, Known] = OrderedDict()
        self._returning: set[asyncio.Task[None]] = set()

    async def lease(self, worker_id: str, wanted: Wanted) -> Given:
        """Lease tasks to the worker.

        If no task is available, wait for one. If the wait times out, return no leases.

        Raises:
            Problem: there is no such worker, or its session has ended.
            QuorateError: see `Replica.propose`. If tasks were leased despite the error, a retry
                with the same request id returns their leases.
        """
        until = asyncio.get_running_loop().time() + wanted.wait_seconds
        is_repeat = self._end_repeated(worker_id, wanted.request_id)
        turn = self._turns.setdefault(worker_id, asyncio.Lock())
        try:
            async with asyncio.timeout_at(None if is_repeat else until):
                await turn.acquire()
        except TimeoutError:
            status = self._replica.status()
            return Committed((), status.applied_index, status.term)
        try:
            return await self._fitting(worker_id, await self._in_turn(worker_id, wanted, until))
        finally:
            turn.release()

    async def close(self) -> None:
        """Wait until the leases of disconnected clients are released."""
        await asyncio.gather(*self._returning)

    async def _in_turn(self, worker_id: str, wanted: Wanted, until: float) -> Given:
        if again := await self._answered_before(worker_id, wanted.request_id):
            return again
        if wanted.lease_tokens is not None and (unseen := await self._unseen(worker_id, wanted)):
            return unseen
        poll = Poll(worker_id, await self._next_epoch(worker_id), wanted.slots)
        known = Known(wanted.request_id, poll)
        self._remember(known)
        with self._watching.worker_leasing(worker_id) as bell:
            self._running[worker_id] = (wanted.request_id, bell)
            try:
                given = await self._run(poll, bell, until)
            finally:
                del self._running[worker_id]
        self._remember(known._replace(tokens=frozenset(lease.token for lease in given.reply)))
        return given

    async def _run(self, poll: Poll, bell: Bell, until: float) -> Given:
        closing: asyncio.Task[Given] | None = None
        try:
            if asyncio.get_running_loop().time() < until:
                offered = _leased(await self._replica.propose(poll.offer()))
                if len(offered.reply) >= poll.slots:
                    return offered
                if not offered.reply:
                    await self._wait(poll.worker_id, bell, until)
            # Keep the asyncio task that closes the poll. If this request is cancelled, `_give_back`
            # needs its result, because closing the poll a second time would return no leases.
            closing = asyncio.create_task(self._close(poll))
            return await asyncio.shield(closing)
        except asyncio.CancelledError:
            self._give_back(poll, closing)
            raise

    async def _wait(self, worker_id: str, bell: Bell, until: float) -> None:
        """Wait until *bell* rings, and keep the worker's session alive meanwhile."""
        keeping = asyncio.create_task(self._keep(worker_id))
        try:
            await bell.wait(until)
        finally:
            keeping.cancel()
            await asyncio.gather(keeping, return_exceptions=True)

    async def _keep(self, worker_id: str) -> None:
        """Send heartbeats for the worker until cancelled."""
        machine = self._replica.machine
        sign = Heartbeat(worker_id, (), self._replica.node_id, names_leases=False)
        while True:
            await asyncio.sleep(machine.heartbeat_ms / 1000)
            if machine.version < SIGNS_OF_LIFE_FROM:
                continue
            try:
                await self._replica.propose(sign)
            except QuorateError as error:  # Harmless: sessions do not expire without a leader.
                _log.info("heartbeat for worker %s failed: %s", worker_id, error)

    async def _close(self, poll: Poll) -> Given:
        """Close the poll, and return all leases made under it."""
        taken, withdrawn = await asyncio.gather(
            self._replica.propose(poll.offer()), self._replica.propose(poll.withdrawal())
        )
        _leased(withdrawn)
        return _leased(taken)

    async def _next_epoch(self, worker_id: str) -> int:
        answered = await self._replica.read(GetWorker(worker_id))
        if answered.value is None:
            raise Problem("worker_unknown", f"worker {worker_id} is not registered: register it")
        if answered.value.status is WorkerStatus.LOST:
            raise Problem(
                "worker_lost", f"the session of worker {worker_id} has ended: register again"
            )
        return (answered.index << _DRAWN_BITS | random_bits(_DRAWN_BITS)) << 1

    async def _answered_before(self, worker_id: str, request_id: str | None) -> Given | None:
        """Return the leases of an earlier request with this id that are still valid, or None."""
        known = self._remembered.get(worker_id)
        if known is None or request_id is None or known.request_id != request_id:
            return None
        if known.tokens is None:  # The earlier request was not answered, but may have leased tasks.
            closed = await self._close(known.poll)
            return closed if closed.reply else None
        answered = await self._replica.read(WorkerLeases(worker_id))
        leases = tuple(lease for lease in answered.value if lease.token in known.tokens)
        return Committed(leases, answered.index, answered.term) if leases else None

    async def _unseen(self, worker_id: str, wanted: Wanted) -> Given | None:
        """Return the leases that the worker has but did not list in its request, or None."""
        heartbeat = Heartbeat(worker_id, wanted.lease_tokens or (), self._replica.node_id)
        renewed = accepted(await self._replica.propose(heartbeat))
        answered = await self._replica.read(
            WorkerLeases(worker_id), consistency=Consistency.STALE, min_index=renewed.index
        )
        named = frozenset(heartbeat.lease_tokens)
        unseen = tuple(lease for lease in answered.value if lease.token not in named)
        return Committed(unseen[: wanted.slots], renewed.index, renewed.term) if unseen else None

    async def _fitting(self, worker_id: str, given: Given) -> Given:
        """The leases that fit into one response; the others are released at once."""
        if not given.reply:
            return given
        answered = await self._replica.read(
            WorkerProgress(worker_id), consistency=Consistency.STALE, min_index=given.index
        )
        count = leases_fitting(given.reply, answered.value, ANSWER_BYTES_MAX)
        if count < len(given.reply):
            self._return(self._release_all(worker_id, given.reply[count:]))
        return replace(given, reply=given.reply[:count])

    def _remember(self, known: Known) -> None:
        self._remembered[known.poll.worker_id] = known
        self._remembered.move_to_end(known.poll.worker_id)
        if len(self._remembered) > REMEMBERED_MAX:
            self._remembered.popitem(last=False)

    def _end_repeated(self, worker_id: str, request_id: str | None) -> bool:
        """End a waiting poll with the same request id. Returns whether there was one.

        A client repeats a request only after it has disconnected, so nobody waits for that poll.
        """
        running_id, bell = self._running.get(worker_id, (None, None))
        if bell is None or request_id is None or running_id != request_id:
            return False
        bell.ring()
        return True

    def _give_back(self, poll: Poll, closing: asyncio.Task[Given] | None) -> None:
        closed = closing or asyncio.create_task(self._close(poll))
        self._return(self._release_given(poll.worker_id, closed))

    def _return(self, returning: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(returning)
        self._returning.add(task)
        task.add_done_callback(self._returning.discard)

    async def _release_given(self, worker_id: str, closed: asyncio.Task[Given]) -> None:
        """Release the leases of a client that has disconnected."""
        try:
            given = await closed
        except (QuorateError, Problem) as error:
            _log.info("closing a long poll of worker %s failed: %s", worker_id, error)
        else:
            await self._release_all(worker_id, given.reply)

    async def _release_all(self, worker_id: str, leases: Iterable[Lease]) -> None:
        """Release leases that the worker will not get.

        If releasing fails, the leases expire anyway, because the worker's heartbeats do not list
        them.
        """
        try:
            releases = (Release(lease.task_id, lease.token) for lease in leases)
            await asyncio.gather(*map(self._replica.propose, releases))
        except QuorateError as error:
            _log.info("releasing leases of worker %s failed: %s", worker_id, error)


def _leased(committed: Committed[Offered | Refused]) -> Given:
    offered = accepted(committed)
    return Committed(offered.reply.leases, offered.index, offered.term)
