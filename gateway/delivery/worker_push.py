"""Push tasks to workers over `/connect`, and tell workers when to stop a task or to drain.

A session tracks which leases its worker knows about, and sends whatever differs in the replicated
state: new leases, lost leases, and tasks to cancel. So if a worker reconnects after its node has
failed, it gets the tasks that were leased to it in the meantime.

Events tell a session that leases were granted or have ended. The session then reads the new leases
from this node's state. If events were missed, or if the worker sends its list of leases again, the
session compares all of the worker's leases with the state.

A worker asks for tasks with an offer, which states its number of slots and has a sequence number
(the epoch). The gateway doubles the epoch, which leaves the odd numbers free for withdrawals. When
the worker's connection ends, the gateway withdraws the offer by offering zero slots with the next
odd epoch. If the worker has meanwhile made a new offer through any node, the withdrawal has no
effect.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Iterable, Iterator
from typing import NamedTuple, TypeVar

from quorate.base.errors import NotCommitted, OutcomeUnknown
from quorate.base.timeouts import PROPOSE_TIMEOUT_SECONDS
from quorate.base.values.events import Event
from quorate.cluster.replica import Replica
from quorate.cluster.results import Consistency
from quorate.cluster.state_machine.commands import Command, Refusal, Refused
from quorate.cluster.state_machine.model import Lease, WorkerStatus
from quorate.cluster.state_machine.scheduling.commands import Offer
from quorate.cluster.state_machine.scheduling.queries import GetWorker, HeldLeases, WorkerLeases
from quorate.gateway import time_slices
from quorate.gateway.delivery.cleanups import Cleanups, until_committed
from quorate.gateway.delivery.lease_reads import read_leases, restatement, with_arriving
from quorate.gateway.delivery.leases import leases_fitting, serialize_lease
from quorate.gateway.delivery.notifier import Notifier
from quorate.gateway.delivery.registrations import NO_ABILITIES, Abilities
from quorate.gateway.schema.outcomes import accepted
from quorate.gateway.schema.problems import Problem
from quorate.protocol.wire import frames
from quorate.protocol.wire.encoding import Format, serialize
from quorate.protocol.wire.send_buffer import SendBuffer

LEASED_BYTES_AIMED = 1 << 20  # Target size of a frame with leases; a larger lease is sent alone.
# While this many bytes are unsent, no more leases are read. So replies and orders never queue
# behind much data, and a lease that ends meanwhile is never sent.
UNSENT_BYTES_MAX = 256 << 10

# Kinds of events that end a lease. Without an error, those of the first set come from the worker's
# own report. After the others, the worker is told that the lease is lost.
_ENDED_BY_WORKER = frozenset({"completed", "blocked", "restarted"})
_ENDS_BY_ITSELF = frozenset({"retrying", "snoozed", "failed", "cancelled", "blocked"})
_GONE = {"worker_left": Refusal.WORKER_UNKNOWN, "worker_lost": Refusal.WORKER_LOST}
# How long a stopping node waits for withdrawals. An offer that is not withdrawn by then stays in
# effect until its worker makes another, or its session ends.
WITHDRAWAL_SECONDS = 1.0

R = TypeVar("R")
_log = logging.getLogger(__name__)


class Offering(NamedTuple):
    """A worker's request for tasks over `/connect`, with its slot count and current leases."""

    epoch: int
    slots: int
    # None means that the worker holds every lease that was sent on this connection.
    lease_tokens: tuple[int, ...] | None
    ahead: tuple[tuple[str, int], ...] = ()  # As in `Offer`.
    abilities: Abilities = NO_ABILITIES
    batching: tuple[tuple[str, int, int, bool], ...] = ()  # As in `Offer`.
    arriving_after: int | None = None  # See `with_arriving`.
    ahead_timeouts: bool = False  # As in `Offer`.


class Pusher:
    """Tracks which leases one worker knows about, and pushes changes to that worker."""

    def __init__(self, replica: Replica, worker_id: str, buffer: SendBuffer) -> None:
        self._replica = replica
        self._machine = replica.machine
        self._worker_id = worker_id
        self._buffer = buffer
        self._woken = asyncio.Event()
        self._known: dict[int, None] = {}  # Tokens of the leases that the worker knows.
        self._newest_token = 0  # The newest token among the leases read so far.
        self._granted_token = 0  # The newest token that the worker was granted.
        self._is_behind = True  # If true, `_known` must be compared with the state again.
        self._cancel: list[str] = []  # Ids of the tasks to cancel, not yet sent.
        self._lost: list[int] = []  # Tokens of lost leases, not yet sent.
        self._overdue: list[int] = []  # The same for overdue leases. Heartbeats repeat these.
        self._is_draining = False
        self._is_drain_sent = False
        self._gone: str | None = None  # Once the worker has left or is lost: the refusal's code.

    def restate(self, tokens: Iterable[int] | None, arriving_after: int | None = None) -> None:
        """Compare the state with the leases that the worker holds, and send the missing ones.

        *tokens* identify the leases that the worker holds. If *tokens* is None, the worker is
        assumed to hold all leases that were sent to it. Those after *arriving_after* are not sent
        a second time either.
        """
        if tokens is not None:
            after = math.inf if arriving_after is None else arriving_after
            self._known = dict.fromkeys((*tokens, *(sent for sent in self._known if sent > after)))
        self.wake()

    def on_event(self, event: Event) -> None:
        """Handle an event of the worker (`notifier.Subscriber`)."""
        kind = event.kind
        if kind == "leased":
            self._granted_token = event.lease_token or 0
            self._woken.set()
            return
        if kind in _ENDED_BY_WORKER and event.detail is None:  # The worker knows already.
            self._known.pop(event.lease_token or 0, None)
            return
        if kind == "cancel_requested" and event.task_id is not None:
            self._cancel.append(event.task_id)
        elif kind == "overdue":
            self._overdue.append(event.lease_token or 0)
        elif kind == "released" or kind in _ENDS_BY_ITSELF:
            self._end(event)
        elif kind == "worker_draining":
            self._is_draining = True
        elif kind in _GONE:
            self._gone = _GONE[kind]
        else:
            return
        self._woken.set()

    def wake(self) -> None:
        """Compare the worker's leases with the state (`notifier.Subscriber`)."""
        self._is_behind = True
        self._woken.set()

    async def run(self, notifier: Notifier) -> None:
        """Push changes to the worker until its session ends or this coroutine is cancelled."""
        with notifier.subscribed(self._worker_id, self):
            while self._gone is None:
                await self._woken.wait()
                self._woken.clear()
                await self._buffer.wait_writable(UNSENT_BYTES_MAX)
                await self._send_changes()
            self._buffer.put(frames.packed_push("gone", frames.packed(str(self._gone))))

    def _end(self, event: Event) -> None:
        """Handle a lease that ended without a result."""
        token = event.lease_token
        if token not in self._known:
            return
        del self._known[token]
        is_released_by_worker = event.kind == "released" and event.detail is None
        if not is_released_by_worker:
            self._lost.append(token)

    async def _send_changes(self) -> None:
        if self._replica.is_out:
            return  # The connection is being closed.
        if self._is_behind:
            self._is_behind = False
            self._compare()
        if self._gone is not None:
            return
        query = WorkerLeases(
            self._worker_id, self._newest_token, skips=self._is_known, bytes_max=LEASED_BYTES_AIMED
        )
        # The leases are current, and become known before the next event can end one of them.
        if leases := await read_leases(self._replica, query):
            self._newest_token = leases[-1].token
            self._known |= {lease.token: None for lease in leases}
            if self._newest_token < self._granted_token:  # One read has a limited size.
                self._woken.set()
            await self._send_leases(list(leases))
        self._send_orders()

    def _is_known(self, token: int) -> bool:
        return token in self._known  # `restate` may replace the table while bodies load.

    def _compare(self) -> None:
        """Find which of the worker's known leases are lost, and which tasks it must cancel.

        Also reset `_newest_token`, so that all leases are read from the state again.
        """
        worker = self._machine.answer(GetWorker(self._worker_id))
        if worker is None or worker.status is WorkerStatus.LOST:
            self._gone = Refusal.WORKER_UNKNOWN if worker is None else Refusal.WORKER_LOST
            return
        current = {
            lease.token: lease for lease in self._machine.answer(HeldLeases(self._worker_id))
        }
        self._lost += [token for token in self._known if token not in current]
        self._known = {token: None for token in self._known if token in current}
        self._cancel += [
            current[token].task_id for token in self._known if current[token].cancel_requested
        ]
        self._is_draining = worker.status is WorkerStatus.DRAINING
        self._newest_token = 0
        self._granted_token = max(current, default=0)

    async def _send_leases(self, leases: list[Lease]) -> None:
        parts = _parts(leases) if len(leases) > 1 else [leases]
        for part in parts:
            if len(part) < len(leases):
                await time_slices.next_step()
            content = await serialize([serialize_lease(lease) for lease in part], Format.MSGPACK)
            await self._buffer.send(frames.packed_push("leased", content))

    def _send_orders(self) -> None:
        """Tell the worker which tasks to cancel, which leases it has lost, and whether to drain."""
        is_drain_new = self._is_draining and not self._is_drain_sent
        if not (self._cancel or self._lost or self._overdue or is_drain_new):
            return
        orders = {"cancel": self._cancel, "lost": self._lost, "drain": self._is_draining}
        if self._overdue:
            orders["overdue"] = self._overdue
        self._buffer.put(frames.packed_push("orders", frames.packed(orders)))
        self._cancel, self._lost, self._overdue = [], [], []
        self._is_drain_sent = self._is_draining


def _parts(leases: list[Lease]) -> Iterator[list[Lease]]:
    """Split the leases into frames of limited size, in order."""
    while leases:
        count = leases_fitting(leases, LEASED_BYTES_AIMED)
        yield leases[:count]
        leases = leases[count:]


class Session:
    """The state of one worker's request for tasks (its offer) on one connection."""

    def __init__(self, worker_id: str, buffer: SendBuffer, epoch: int) -> None:
        self.worker_id = worker_id
        self.buffer = buffer
        self.epoch = epoch
        self.abilities = NO_ABILITIES  # Those that its offers have named.
        self.pusher: Pusher | None = None  # Set once an offer is accepted.
        self.task: asyncio.Task[None] | None = None  # Runs `pusher`.


class Sessions:
    """The sessions of this node. Each worker has one, which uses its newest connection."""

    def __init__(self, replica: Replica, notifier: Notifier) -> None:
        self._replica = replica
        self._notifier = notifier
        self._by_worker: dict[str, Session] = {}
        self._cleanups = Cleanups()
        self._withdrawing: dict[str, int] = {}  # The epoch to withdraw, by worker.

    async def offer(
        self,
        worker_id: str,
        offering: Offering,
        buffer: SendBuffer,
        timeout_seconds: float = PROPOSE_TIMEOUT_SECONDS,
    ) -> int:
        """Accept a worker's offer, and from now on push its tasks into *buffer*.

        Instructions to stop a task or to drain are pushed in the same way.

        Returns the log index of the offer.

        Raises:
            Problem: the worker is unknown or lost, or has made an offer with a higher epoch.
            QuorateError: see `Replica.propose`; repeating the offer with the same epoch is safe.
        """
        former = self._by_worker.get(worker_id)  # Read it first: `_session` may replace it.
        session = self._session(worker_id, offering.epoch, buffer)
        if offering.abilities != NO_ABILITIES:
            session.abilities = offering.abilities
        tokens = offering.lease_tokens
        if tokens is None and session.pusher is None:
            tokens = ()  # The worker did not list its leases, so send it all of them.
        try:
            index = await self._commit(worker_id, offering, tokens, timeout_seconds)
        except NotCommitted as error:
            if former is None or former is session:
                raise
            self._end(former)  # Its offer is still in effect, but its tasks are no longer pushed.
            ended = "the offer of the previous connection has ended"
            raise OutcomeUnknown(f"{ended}, but then: {error}") from error
        except Problem:
            if session.epoch == offering.epoch:  # Otherwise a newer offer uses the session now.
                self._forget(session)
            raise
        except asyncio.CancelledError:  # The offer may still be committed.
            if self._by_worker.get(worker_id) is session and session.pusher is None:
                self._end(session)
            raise
        if self._by_worker.get(worker_id) is not session:
            raise _superseded(worker_id)
        self._pusher(session).restate(tokens, offering.arriving_after)
        return index

    def abilities_of(self, worker_id: str) -> Abilities:
        """What a worker has offered through this node, which the rules may have lacked."""
        session = self._by_worker.get(worker_id)
        return NO_ABILITIES if session is None else session.abilities

    def end(self, buffer: SendBuffer) -> None:
        """Withdraw the offers of a connection that has ended."""
        for session in list(self._by_worker.values()):
            if session.buffer is buffer:
                self._end(session)

    async def close(self) -> None:
        """Wait until every withdrawal has succeeded, or its time is up."""
        await self._cleanups.close(timeout_seconds=WITHDRAWAL_SECONDS)

    def _session(self, worker_id: str, epoch: int, buffer: SendBuffer) -> Session:
        """Return the worker's session on this connection, and end any on another connection."""
        existing = self._by_worker.get(worker_id)
        if existing is not None and existing.epoch > epoch:
            raise _superseded(worker_id)
        if existing is not None and existing.buffer is buffer:
            existing.epoch = epoch
            return existing
        if existing is not None:
            self._forget(existing)
        session = self._by_worker[worker_id] = Session(worker_id, buffer, epoch)
        return session

    async def _commit(
        self, worker_id: str, offering: Offering, tokens: tuple[int, ...] | None, seconds: float
    ) -> int:
        """Assign the worker to this node and commit its offer, in one batch."""
        epoch = offering.epoch << 1  # The odd numbers are for withdrawals.
        offer = Offer(
            worker_id,
            epoch,
            offering.slots,
            is_standing=True,
            ahead=offering.ahead,
            batching=offering.batching,
            ahead_timeouts=offering.ahead_timeouts,
        )
        if tokens is None:
            index = await self._propose(offer, seconds)
        else:
            named = with_arriving(self._replica, worker_id, tokens, offering.arriving_after)
            heartbeat = restatement(self._replica, worker_id, named)
            # Only the offer's outcome counts: an error of the heartbeat must not hide its success.
            renewing = self._replica.propose_nowait(heartbeat, timeout_seconds=seconds)
            try:
                index = await self._propose(offer, seconds)
            finally:
                if not renewing.cancel():
                    renewing.exception()  # Retrieve it, so that asyncio does not log it.
        # With `min_index`, the read waits until this node has applied the offer.
        stale = Consistency.STALE
        worker = await self._replica.read(GetWorker(worker_id), consistency=stale, min_index=index)
        if worker.value is None or worker.value.epoch != epoch:
            raise _superseded(worker_id)
        return index

    async def _propose(self, command: Command[R | Refused], seconds: float) -> int:
        return accepted(await self._replica.propose(command, timeout_seconds=seconds)).index

    def _pusher(self, session: Session) -> Pusher:
        if session.pusher is None:
            session.pusher = Pusher(self._replica, session.worker_id, session.buffer)
            session.task = asyncio.create_task(session.pusher.run(self._notifier))
            session.task.add_done_callback(_log_failure)
        return session.pusher

    def _end(self, session: Session) -> None:
        """Forget *session*, and withdraw its offer in the background."""
        self._forget(session)
        worker_id = session.worker_id
        if worker_id not in self._withdrawing:
            self._cleanups.start(worker_id, self._withdraw(worker_id))
        self._withdrawing[worker_id] = max(session.epoch, self._withdrawing.get(worker_id, 0))

    def _forget(self, session: Session) -> None:
        if self._by_worker.get(session.worker_id) is session:
            del self._by_worker[session.worker_id]
        if session.task is not None:
            session.task.cancel()

    async def _withdraw(self, worker_id: str) -> None:
        """Withdraw the offers of the worker's ended connections, however long that takes."""

        async def attempt() -> int:
            epoch = self._withdrawing[worker_id]
            await self._replica.propose(Offer(worker_id, epoch << 1 | 1, slots=0, is_standing=True))
            return epoch

        what = f"withdrawing the offer of worker {worker_id}"
        try:
            while await until_committed(attempt, what) < self._withdrawing[worker_id]:
                pass  # Another connection of the worker has ended meanwhile.
        finally:
            del self._withdrawing[worker_id]


def _log_failure(pusher: asyncio.Task[None]) -> None:
    if not pusher.cancelled() and (error := pusher.exception()):
        _log.error("pushing tasks to a worker failed", exc_info=error)


def _superseded(worker_id: str) -> Problem:
    return Problem(
        "offer_superseded",
        f"worker {worker_id} has made an offer with a higher epoch: use an epoch above that",
    )
