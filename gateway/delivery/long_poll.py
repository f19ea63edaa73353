"""Long polls: a worker waits for tasks over plain HTTP, and no task is lost if it disconnects.

A poll starts with the command `Offer`, which says how many tasks the worker accepts. Each poll's
offer has its own epoch, a sequence number that orders a worker's offers. The poll ends with two
commands in one batch. The first command repeats the offer, and its reply lists exactly the tasks
that were leased during the poll. The second command closes the poll by offering zero slots with the
next epoch. No task can be leased between the two commands.

A poll that is not answered with its leases, because the client has gone or a step has failed, is
*abandoned*: the node closes it as soon as it can, and releases its leases.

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
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import NamedTuple
from weakref import WeakValueDictionary

from quorate.base.errors import NoQuorum, NotCommitted, OutcomeUnknown, QuorateError
from quorate.base.timeouts import PROPOSE_TIMEOUT_SECONDS
from quorate.cluster.replica import Replica
from quorate.cluster.results import Committed
from quorate.cluster.state_machine.model import HeldLease, Lease, WorkerStatus
from quorate.cluster.state_machine.scheduling.commands import Heartbeat, Offer
from quorate.cluster.state_machine.scheduling.queries import GetWorker, HeldLeases, WorkerLeases
from quorate.cluster.state_machine.tasks.commands import Release
from quorate.gateway.delivery.cleanups import Cleanups, until_committed
from quorate.gateway.delivery.lease_reads import read_leases, restatement
from quorate.gateway.delivery.leases import leases_fitting
from quorate.gateway.delivery.notifier import Notifier, Wakeup
from quorate.gateway.delivery.registrations import NO_ABILITIES, Abilities
from quorate.gateway.schema.outcomes import accepted, after_step
from quorate.gateway.schema.problems import Problem
from quorate.gateway.schema.response_sizes import RESPONSE_BYTES_MAX
from quorate.protocol.wire.ids import random_bits

_log = logging.getLogger(__name__)

# The node remembers each worker's latest request, so that a retry of the request gets the same
# response. This is the maximum number of workers that it remembers.
REMEMBERED_MAX = 10_000
# The number of random bits in an epoch. They keep the epochs distinct if two nodes start polls for
# the same worker at the same log index.
_RANDOM_BITS = 15


_Leases = tuple[HeldLease | Lease, ...]
Granted = Committed[_Leases]  # The leases of a poll, before their bodies are read.
Delivered = Committed[tuple[Lease, ...]]  # The leases of the response, with their bodies.


class PollRequest(NamedTuple):
    """A worker's long poll: how many tasks to lease, how long to wait, and the request's id."""

    slots: int
    wait_seconds: float
    request_id: str | None
    lease_tokens: tuple[int, ...] | None = None  # Leases that the worker holds, if it lists them.
    abilities: Abilities = NO_ABILITIES


@dataclass(slots=True)
class Poll:
    """One poll: its worker, its epoch and the maximum number of tasks to lease."""

    worker_id: str
    epoch: int  # Always even. An offer with `epoch + 1` closes the poll.
    slots: int
    held_token: int  # The newest lease that the worker had before the poll; 0 if it had none.
    timeout_seconds: float  # The time limit of each step.
    is_open: bool = False  # Whether its first offer is known to be committed.

    def offer(self) -> Offer:
        """The `Offer` command that opens the poll. Repeating it only returns the poll's leases."""
        return Offer(self.worker_id, self.epoch, self.slots, is_standing=False)

    def withdrawal(self) -> Offer:
        """The offer that closes the poll."""
        return Offer(self.worker_id, self.epoch + 1, 0, is_standing=False)


class LastRequest(NamedTuple):
    """A worker's latest answered request, kept so that a retry gets the same response."""

    request_id: str | None
    tokens: frozenset[int]


class Polls:
    """The long polls of this node. Each worker has one poll at a time; further polls wait."""

    def __init__(self, replica: Replica, notifier: Notifier) -> None:
        self._replica = replica
        self._notifier = notifier
        self._turns: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        # By worker id: the request id of its running poll, and the wakeup that ends its wait.
        self._running: dict[str, tuple[str | None, Wakeup]] = {}
        self._remembered: OrderedDict[str, LastRequest] = OrderedDict()
        self._cleanups = Cleanups()

    async def lease(
        self, worker_id: str, request: PollRequest, timeout_seconds: float = PROPOSE_TIMEOUT_SECONDS
    ) -> Delivered:
        """Lease tasks to the worker.

        If no task is available, wait for one. If the wait times out, return no leases.

        Raises:
            Problem: there is no such worker, or its session has ended.
            NotCommitted: no task was or will be leased.
            OutcomeUnknown: tasks may have been leased. This node releases them as soon as it can.
        """
        until = asyncio.get_running_loop().time() + request.wait_seconds
        # A repeated request wakes its earlier poll, and awaits that poll's leases without a limit.
        is_repeat = self._end_repeated(worker_id, request.request_id)
        turn = self._turns.setdefault(worker_id, asyncio.Lock())
        try:
            async with asyncio.timeout_at(None if is_repeat else until):
                await turn.acquire()
        except TimeoutError:  # Another poll of the worker has used up the whole wait.
            status = self._replica.status()
            return Committed((), status.applied_index, status.term)
        try:
            return await self._in_turn(worker_id, request, until, timeout_seconds)
        finally:
            turn.release()

    async def close(self) -> None:
        """Wait until the leases of abandoned polls are released, or the time for that is up."""
        await self._cleanups.close(timeout_seconds=PROPOSE_TIMEOUT_SECONDS)

    async def _in_turn(
        self, worker_id: str, request: PollRequest, until: float, seconds: float
    ) -> Delivered:
        # After a new offer, the leases of an abandoned poll could no longer be identified.
        if not await self._cleanups.finished(worker_id, timeout_seconds=seconds):
            raise NoQuorum("the worker's previous lease request could not be closed in time")
        if repeated := await self._earlier_leases(worker_id, request.request_id, seconds):
            return await self._read_fitting(worker_id, repeated)
        if unseen := await self._unlisted(worker_id, request, seconds):
            return await self._read_fitting(worker_id, unseen)
        poll = await self._next_poll(worker_id, request.slots, seconds)
        with self._notifier.worker_leasing(worker_id) as wakeup:
            self._running[worker_id] = (request.request_id, wakeup)
            try:
                granted = await self._run(poll, wakeup, until)
            finally:
                del self._running[worker_id]
        try:
            delivered = await self._read_fitting(worker_id, granted)
        except asyncio.CancelledError:  # The client has gone while the bodies were loading.
            self._cleanups.start(worker_id, self._release_all(worker_id, granted.reply))
            raise
        tokens = frozenset(lease.token for lease in delivered.reply)
        self._remember(worker_id, LastRequest(request.request_id, tokens))
        return delivered

    async def _run(self, poll: Poll, wakeup: Wakeup, until: float) -> Granted:
        closing: asyncio.Task[Granted] | None = None
        try:
            # Suspects (tasks that may have crashed a worker) are leased only at the end of a log
            # entry. So even a poll that does not wait opens in one entry and closes in a later one.
            if asyncio.get_running_loop().time() < until or self._replica.machine.has_suspects:
                offered = await self._offer(poll.offer(), poll.timeout_seconds)
                poll.is_open = True
                if len(offered.reply) >= poll.slots:
                    return offered
                if not offered.reply:
                    await self._wait(poll.worker_id, wakeup, until)
            # Keep the asyncio task that closes the poll. If this request is cancelled, `_give_back`
            # needs its result, because closing the poll a second time would return no leases.
            closing = asyncio.create_task(self._close(poll))
            return await asyncio.shield(closing)
        except (asyncio.CancelledError, OutcomeUnknown):
            self._cleanups.start(poll.worker_id, self._give_back(poll, closing))
            raise

    async def _wait(self, worker_id: str, wakeup: Wakeup, until: float) -> None:
        """Wait for *wakeup*, and keep the worker's session alive meanwhile."""
        sending = asyncio.create_task(self._send_heartbeats(worker_id))
        try:
            await wakeup.wait(until)
        finally:
            sending.cancel()
            await asyncio.gather(sending, return_exceptions=True)

    async def _send_heartbeats(self, worker_id: str) -> None:
        """Send heartbeats for the worker until cancelled."""
        machine = self._replica.machine
        heartbeat = Heartbeat(worker_id, (), self._replica.node_id, names_leases=False)
        while True:
            await asyncio.sleep(machine.heartbeat_ms / 1000)
            await self._replica.idle_heartbeats.wait_for_round(heartbeat)
            try:
                await self._replica.propose(heartbeat)
            except QuorateError as error:  # Harmless: sessions do not expire without a leader.
                _log.info("heartbeat for worker %s failed: %s", worker_id, error)

    async def _close(self, poll: Poll) -> Granted:
        """Close the poll, and return all leases made under it.

        Raises:
            NotCommitted: only if the poll was never opened.
        """
        taken, withdrawn = await asyncio.gather(
            self._offer(poll.offer(), poll.timeout_seconds),
            self._offer(poll.withdrawal(), poll.timeout_seconds),
            return_exceptions=True,
        )
        if isinstance(taken, NotCommitted) and not poll.is_open:
            raise taken
        with after_step("the worker has asked for tasks"):
            if isinstance(taken, BaseException):
                raise taken
            if isinstance(withdrawn, BaseException):
                raise withdrawn
        return taken

    async def _offer(self, offer: Offer, seconds: float) -> Granted:
        offered = accepted(await self._replica.propose(offer, timeout_seconds=seconds))
        return Committed(offered.reply.leases, offered.index, offered.term)

    async def _next_poll(self, worker_id: str, slots: int, seconds: float) -> Poll:
        result = await self._replica.read(GetWorker(worker_id), timeout_seconds=seconds)
        if result.value is None:
            raise Problem("worker_unknown", f"worker {worker_id} is not registered: register it")
        if result.value.status is WorkerStatus.LOST:
            raise Problem(
                "worker_lost", f"the session of worker {worker_id} has ended: register again"
            )
        # The last shift makes it even, which leaves the next number for the withdrawal.
        epoch = (result.index << _RANDOM_BITS | random_bits(_RANDOM_BITS)) << 1
        held = self._replica.machine.answer(HeldLeases(worker_id))
        held_token = held[-1].token if held else 0
        return Poll(worker_id, epoch, slots, held_token, seconds)

    async def _earlier_leases(
        self, worker_id: str, request_id: str | None, seconds: float
    ) -> Granted | None:
        """Return the leases of an earlier request with this id that are still valid, or None."""
        last = self._remembered.get(worker_id)
        if last is None or request_id is None or last.request_id != request_id:
            return None
        result = await self._replica.read(HeldLeases(worker_id), timeout_seconds=seconds)
        leases = tuple(lease for lease in result.value if lease.token in last.tokens)
        return Committed(leases, result.index, result.term) if leases else None

    async def _unlisted(
        self, worker_id: str, request: PollRequest, seconds: float
    ) -> Granted | None:
        """Renew the leases that the request lists, and return the worker's others, or None."""
        if request.lease_tokens is None:
            return None
        listed = frozenset(request.lease_tokens)

        def unseen() -> _Leases:
            held = self._replica.machine.answer(HeldLeases(worker_id))
            return tuple(lease for lease in held if lease.token not in listed)[: request.slots]

        heartbeat = restatement(self._replica, worker_id, request.lease_tokens)
        accepted(await self._replica.propose(heartbeat, timeout_seconds=seconds))
        if not unseen():
            return None
        # End the poll that made these leases. It may still be open, and its node would release
        # them when it closes the poll.
        poll = await self._next_poll(worker_id, slots=0, seconds=seconds)
        ended = await self._offer(poll.withdrawal(), seconds)
        leases = unseen()
        return replace(ended, reply=leases) if leases else None

    async def _read_fitting(self, worker_id: str, granted: Granted) -> Delivered:
        """The leases that fit into one response, with their bodies; the others are released."""
        left = {lease.token: lease for lease in granted.reply}
        leases: tuple[Lease, ...] = ()
        if left:
            query = WorkerLeases(worker_id, min(left) - 1, skips=lambda token: token not in left)
            leases = await read_leases(self._replica, query)
            leases = leases[: leases_fitting(leases, RESPONSE_BYTES_MAX)]
        for lease in leases:
            del left[lease.token]
        if left:
            self._cleanups.start(worker_id, self._release_all(worker_id, tuple(left.values())))
        return Committed(leases, granted.index, granted.term)

    def _remember(self, worker_id: str, last: LastRequest) -> None:
        self._remembered[worker_id] = last
        self._remembered.move_to_end(worker_id)
        if len(self._remembered) > REMEMBERED_MAX:
            self._remembered.popitem(last=False)

    def _end_repeated(self, worker_id: str, request_id: str | None) -> bool:
        """End a waiting poll with the same request id. Returns whether there was one.

        A client repeats a request only after it has disconnected, so nobody waits for that poll.
        """
        running_id, wakeup = self._running.get(worker_id, (None, None))
        if wakeup is None or request_id is None or running_id != request_id:
            return False
        wakeup.wake()
        return True

    async def _give_back(self, poll: Poll, closing: asyncio.Task[Granted] | None) -> None:
        """Close an abandoned poll, and release its leases."""
        poll.timeout_seconds = PROPOSE_TIMEOUT_SECONDS  # No client waits any more.
        closed = None
        with suppress(Problem):  # The worker's session has ended, and its leases with it.
            if closing is not None:
                with suppress(QuorateError):
                    closed = await closing
            what = f"closing a long poll of worker {poll.worker_id}"
            closed = closed or await until_committed(partial(self._close, poll), what)
            await self._release_all(poll.worker_id, closed.reply or self._left_by(poll))

    def _left_by(self, poll: Poll) -> _Leases:
        """The leases of a poll that was closed by a command whose reply is lost."""
        machine = self._replica.machine
        worker = machine.answer(GetWorker(poll.worker_id))
        if not poll.is_open or worker is None or worker.epoch != poll.withdrawal().epoch:
            return ()  # They may belong to another poll. The worker's heartbeats sort that out.
        return machine.answer(HeldLeases(poll.worker_id, above=poll.held_token))

    async def _release_all(self, worker_id: str, leases: _Leases) -> None:
        """Release leases that the worker will not get."""
        releases = [Release(lease.task_id, lease.token) for lease in leases]
        await until_committed(
            lambda: asyncio.gather(*map(self._replica.propose, releases)),
            f"releasing leases of worker {worker_id}",
        )
