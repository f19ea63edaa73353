"""Sends this node's commands to the leader, and tracks each one until its outcome is known.

The leader may be this node. On the leader, `sequencer.py` processes the commands.

Commands are sent in batches (`SentBatch`). A batch has the commands that a node proposes in one
iteration of its event loop, and has a number that is unique on that node. The whole batch goes into
a single log entry, so it is committed atomically. The entry records the node and the batch number,
so the node learns the outcome from the log and needs no reply from the leader.

After most failures, a batch can safely be sent again, for two reasons. First, a leader accepts a
batch only in the term for which it was sent, and terms in the log never decrease. So once a node
applies an entry of a later term, it knows that its pending batches from earlier terms will never be
committed. Second, a leader remembers the newest batch number that it accepted from each node in its
term. So if a node reconnects to the same leader and resends a batch, the leader ignores the
duplicate.

A batch contains either only submissions or only other commands, so that an overloaded leader can
refuse the submissions and accept the rest. Submissions are sent last. A follower sends nothing
while its state has old rules, because the leader may be of the last release and still use them.

While a slow link carries a large command, deadlines are extended, and workers' heartbeats overtake
the command. Their batches use a separate origin, so the leader still sees each origin in order.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

from quorate.base.crash_points import reach
from quorate.base.errors import NoQuorum, OutcomeUnknown, Overloaded, WireError
from quorate.base.timeouts import PROPOSE_TIMEOUT_SECONDS
from quorate.cluster.raft.driver import Driver
from quorate.cluster.replication.admission import Backlog
from quorate.cluster.replication.lingering import Lingering
from quorate.cluster.replication.sequencer import ForwardedBatch, Sequencer, pack_checked
from quorate.cluster.results import OUT_OF_SERVICE, Committed
from quorate.cluster.state_machine.commands import Command, NotLookedUp
from quorate.cluster.state_machine.handlers import COMMANDS
from quorate.cluster.state_machine.registry import Traffic
from quorate.cluster.state_machine.scheduling.commands import Heartbeat
from quorate.cluster.transport.connection import PeerConnection

BATCH_COMMANDS_MAX: Final = 1_000
BATCH_BYTES_MAX: Final = 1024 * 1024
# How long to wait before resending refused commands, to give a new leader time to get ready.
_REFUSED_SECONDS: Final = 0.05
_EXPIRY_SECONDS: Final = 0.1  # Seconds between two checks for proposals that have timed out.
SLOW_SECONDS_MAX: Final = 120.0  # How far a slow link can extend a deadline.
_NOTIFY_SECONDS: Final = 0.5  # How often `on_slow` is called.
_URGENT: Final = "/urgent"  # Appended to the origin of batches that overtake the others.
_SUBMISSION: Final = Traffic.SUBMISSION


class Proposal:
    """One command, and the future that its caller awaits."""

    __slots__ = ("deadline", "deadline_max", "future", "is_urgent", "packed")

    def __init__(
        self, packed: bytes, future: asyncio.Future[Committed[Any]], deadline: float
    ) -> None:
        self.packed = packed
        self.future = future
        self.deadline = deadline
        self.deadline_max = deadline  # A slow link can extend `deadline` up to this time.
        self.is_urgent = False

    def fail(self, error: Exception) -> None:
        """Fail the caller's future with *error*, unless the future is already done."""
        if not self.future.done():
            self.future.set_exception(error)


LookUp = Callable[[Proposal, Committed[NotLookedUp]], asyncio.Future[None]]  # `archive_lookups.py`.


class SentBatch:
    """A numbered batch of commands that was sent to the leader of *term*."""

    __slots__ = ("commands", "is_urgent", "number", "proposals", "sent_at", "term", "traffic")

    def __init__(
        self, number: int, term: int, traffic: Traffic, proposals: list[Proposal], sent_at: float
    ) -> None:
        self.sent_at = sent_at
        self.number = number
        self.term = term
        self.traffic = traffic
        self.proposals = proposals
        self.commands = [proposal.packed for proposal in proposals]
        self.is_urgent = False


class Proposals:
    """This node's proposals whose outcome is not known yet."""

    def __init__(
        self,
        driver: Driver,
        *,
        backlog: Backlog,
        sequencer: Sequencer,
        origin: str,
        look_up: LookUp,
        is_held: bool,
        on_slow: Iterable[Callable[[], None]],
    ) -> None:
        """Each of *on_slow* is called regularly while a slow link delays a proposal."""
        self.origin = origin  # Identifies this process in log entries.
        self._is_held = is_held  # Whether commands must wait for `release`.
        self._on_slow = on_slow
        self._notified_at = -math.inf
        self._driver = driver
        self._engine = driver.engine
        self._backlog = backlog  # Counts each proposal from `add` until it commits or fails.
        self._sequencer = sequencer
        self._look_up = look_up
        self._loop = asyncio.get_running_loop()
        self._waiting: dict[Traffic, list[Proposal]] = {Traffic.UPKEEP: [], Traffic.SUBMISSION: []}
        self._sent: dict[int, SentBatch] = {}  # Sent batches by number, oldest first.
        self.lingering = Lingering(self.dispatch_soon)
        self._number = 0
        self._is_dispatching = False
        # Set while sending is paused after a refusal. Sending resumes when this timer fires.
        self._pause: asyncio.TimerHandle | None = None
        self._expiry: asyncio.TimerHandle | None = None  # The next check for timeouts.
        self._is_stopped = False
        self._forwarded_over: PeerConnection | None = None  # The connection of the last batch.

    def add(
        self, command: Command[Any], timeout_seconds: float, *, may_linger: bool = False
    ) -> asyncio.Future[Committed[Any]]:
        """Propose *command*. See `Replica.propose_nowait`."""
        if self._is_stopped:
            raise NoQuorum("this node is stopping: use another node")
        if self._engine.is_out:
            raise NoQuorum(OUT_OF_SERVICE)
        traffic = COMMANDS[type(command)].traffic
        self.check_backlog(traffic)
        packed = pack_checked(command)
        proposal = Proposal(packed, self._loop.create_future(), self._loop.time() + timeout_seconds)
        if timeout_seconds >= PROPOSE_TIMEOUT_SECONDS:  # Otherwise the caller is in a hurry.
            proposal.deadline_max += SLOW_SECONDS_MAX
        proposal.is_urgent = type(command) is Heartbeat
        self._backlog.add(1, len(packed))
        self._waiting[traffic].append(proposal)
        if may_linger:
            self.lingering.hold()
        else:
            self.dispatch_soon()
            if traffic is _SUBMISSION:
                self.lingering.submitted()
        return proposal.future

    def enqueue(self, proposal: Proposal) -> None:
        """Send a proposal that was admitted before."""
        self._backlog.add(1, len(proposal.packed))
        self._waiting[Traffic.UPKEEP].append(proposal)
        self.dispatch_soon()
        if self._is_stopped or self._engine.is_out:
            self.expire(float("inf"))

    def check_backlog(self, traffic: Traffic) -> None:
        """Check this node's own backlog and, on the leader, the backlog of all nodes' commands.

        Raises:
            Overloaded: the limit for this class of traffic is reached.
        """
        self._backlog.check(traffic)
        self._sequencer.backlog.check(traffic)

    def stop(self) -> None:
        """Fail all pending proposals, and refuse new ones."""
        self._is_stopped = True
        for timer in (self._expiry, self._pause):
            if timer is not None:
                timer.cancel()
        self.expire(float("inf"))

    # Sending.

    def dispatch_soon(self) -> None:
        """Schedule one send for all the commands that are proposed in this event-loop iteration."""
        if not self._is_dispatching:
            self._is_dispatching = True
            self._loop.call_soon(self._dispatch)

    def release(self) -> None:
        """Begin to send commands, because this node's state has left the old rules."""
        self._is_held = False
        self.dispatch_soon()

    def leader_changed(self) -> None:
        """Resend the batches that may have been lost when the previous connection broke.

        A batch is never sent twice on the same connection, because both copies would arrive, and
        the leader might refuse the first and accept the second.
        """
        connection = self._driver.leader_connection
        if connection is not None and connection is not self._forwarded_over:
            for batch in self._sent.values():
                if batch.term == self._engine.term:
                    self._forward(batch, connection)
        self._resume()

    def _dispatch(self) -> None:
        self._is_dispatching = False
        self.lingering.dispatched()
        if self._is_stopped:
            return
        self._schedule_expiry()
        connection = self._driver.leader_connection
        if connection is not None:
            if self._is_held:
                self._engine.want_entries()
            elif self._pause is None:
                if connection.is_backed_up:
                    self._forward_heartbeats(connection)
                for batch in self._take_batches():
                    self._forward(batch, connection)
        elif self._engine.is_serving:
            # This leader's first command raises old rules, so its other commands need not wait.
            for batch in self._take_batches():
                self._sequencer.add(self.origin, batch.number, batch.commands)
            # During a write of the log, the driver calls this again when that has ended.
            if not self._driver.postpones(self._dispatch):
                self._sequencer.append_entries()
                self._driver.turn()

    def _take_batches(self) -> list[SentBatch]:
        """Group all waiting proposals into batches for the current leader."""
        batches = []
        for traffic, waiting in self._waiting.items():
            while waiting:
                batches.append(self._take_batch(traffic, waiting))
        return batches

    def _take_batch(self, traffic: Traffic, waiting: list[Proposal]) -> SentBatch:
        count = _count_fitting(waiting)
        self._number += 1
        batch = SentBatch(
            self._number, self._engine.term, traffic, waiting[:count], self._loop.time()
        )
        del waiting[:count]
        self._sent[batch.number] = batch
        return batch

    def _forward(self, batch: SentBatch, connection: PeerConnection) -> None:
        self._forwarded_over = connection
        reach("replica.before_forward")
        origin = self.origin + _URGENT if batch.is_urgent else self.origin
        message = ["propose", batch.term, origin, batch.number, batch.commands]
        self._driver.tell(connection.peer, message, is_urgent=batch.is_urgent)

    def _forward_heartbeats(self, connection: PeerConnection) -> None:
        waiting = self._waiting[Traffic.UPKEEP]
        urgent = [proposal for proposal in waiting if proposal.is_urgent]
        waiting[:] = [proposal for proposal in waiting if not proposal.is_urgent]
        while urgent:
            batch = self._take_batch(Traffic.UPKEEP, urgent)
            batch.is_urgent = True
            self._forward(batch, connection)

    def _resume(self) -> None:
        if self._pause is not None:
            self._pause.cancel()
            self._pause = None
        self.dispatch_soon()

    # Outcomes.

    def committed(self, number: int, replies: Sequence[Any], index: int, term: int) -> None:
        """Deliver *replies* to the callers whose commands were committed in batch *number*."""
        batch = self._sent.pop(number, None)
        if batch is None:
            return
        self._ended(batch.proposals)
        for place, proposal in enumerate(batch.proposals):
            if proposal.future.done():
                continue
            committed = Committed(replies[place], index, term)
            if type(replies[place]) is NotLookedUp:
                self._begin_lookup(proposal, committed)
            else:
                proposal.future.set_result(committed)

    def _begin_lookup(self, proposal: Proposal, committed: Committed[NotLookedUp]) -> None:
        self._backlog.add(1, len(proposal.packed))
        self._look_up(proposal, committed).add_done_callback(lambda _: self._ended([proposal]))

    def message(self, peer: str, content: list[Any]) -> None:
        """Process a peer's batch, or its refusal of one. Raises `WireError` if it is invalid."""
        match content:
            case ["propose", int(term), str(origin), int(number), list(commands)]:
                self._sequencer.take(ForwardedBatch(peer, term, origin, number, commands))
                self.lingering.submitted()  # Frequent batches are mostly submissions.
            case ["refuse", str(origin), int(), bool()] if not origin.startswith(self.origin):
                pass  # The refused commands were sent before this node restarted.
            case ["refuse", str(), int(number), True]:  # The leader is overloaded.
                self._shed(number)
            case ["refuse", str(), int(number), False]:  # That node cannot take it now, so retry.
                self.refused(number)
                if self._pause is None:
                    self._pause = self._loop.call_later(_REFUSED_SECONDS, self._resume)
            case _:
                raise WireError(f"invalid proposal message: {content!r:.80}")

    def refused(self, number: int) -> None:
        """Requeue the commands of batch *number*, which is known not to be in the log."""
        batch = self._sent.pop(number, None)
        if batch is not None:
            self._waiting[batch.traffic][:0] = batch.proposals
            self.dispatch_soon()

    def term_applied(self, term: int) -> None:
        """Requeue the pending batches of terms before *term*, which can no longer be committed."""
        overtaken = [batch.number for batch in self._sent.values() if batch.term < term]
        for number in reversed(overtaken):  # Each goes to the front, so this keeps their order.
            self.refused(number)

    def skipped(self) -> None:
        """Fail all sent batches with `OutcomeUnknown` after a snapshot is installed.

        The snapshot may cover their entries, so this node may never see the replies.
        """
        for batch in self._sent.values():
            self._ended(batch.proposals)
            for proposal in batch.proposals:
                proposal.fail(_outcome_unknown())
        self._sent.clear()

    def expire(self, now: float) -> None:
        """Fail overdue proposals. Those that were sent to a leader may still take effect."""
        for batch in list(self._sent.values()):
            for proposal in batch.proposals:
                if proposal.deadline <= now:
                    proposal.fail(_outcome_unknown())
            if all(proposal.future.done() for proposal in batch.proposals):
                del self._sent[batch.number]  # No caller waits for the batch's outcome any more.
                self._ended(batch.proposals)
        for waiting in self._waiting.values():
            overdue = [proposal for proposal in waiting if proposal.deadline <= now]
            for proposal in overdue:
                proposal.fail(NoQuorum("no leader with a majority was reached in time"))
            if overdue:
                self._ended([proposal for proposal in waiting if proposal.future.done()])
                waiting[:] = [proposal for proposal in waiting if not proposal.future.done()]

    def _schedule_expiry(self) -> None:
        if self._expiry is None and (self._sent or any(self._waiting.values())):
            self._expiry = self._loop.call_later(_EXPIRY_SECONDS, self._on_expiry_timer)

    def _on_expiry_timer(self) -> None:
        self._expiry = None
        now = self._loop.time()
        if self._sent and self._driver.is_link_slow:
            self._wait_for_link(now)
        self.expire(now)
        self._schedule_expiry()

    def _wait_for_link(self, now: float) -> None:
        """Extend the deadlines, because a timeout would only make callers resend the same bytes."""
        for batch in self._sent.values():
            for proposal in batch.proposals:
                later = min(now + PROPOSE_TIMEOUT_SECONDS, proposal.deadline_max)
                proposal.deadline = max(proposal.deadline, later)
        oldest = next(iter(self._sent.values()))
        is_late = now > oldest.sent_at + _NOTIFY_SECONDS
        if is_late and now >= self._notified_at + _NOTIFY_SECONDS:
            self._notified_at = now
            for listener in self._on_slow:
                listener()

    def _shed(self, number: int) -> None:
        """Fail the commands of a batch that an overloaded leader refused."""
        batch = self._sent.pop(number, None)
        if batch is None:
            return
        self._ended(batch.proposals)
        reason = f"the leader accepts no more {batch.traffic} now; try again later"
        for proposal in batch.proposals:
            proposal.fail(Overloaded(reason))

    def _ended(self, proposals: list[Proposal]) -> None:
        """Remove *proposals* from the backlog. Call it exactly once for each `backlog.add`."""
        self._backlog.remove(len(proposals), sum([len(proposal.packed) for proposal in proposals]))


def _count_fitting(proposals: list[Proposal]) -> int:
    """How many proposals from the start of the list fit into one batch; at least one."""
    size = 0
    for count, proposal in enumerate(proposals):
        size += len(proposal.packed)
        if count == BATCH_COMMANDS_MAX or (count and size > BATCH_BYTES_MAX):
            return count
    return len(proposals)


def _outcome_unknown() -> OutcomeUnknown:
    return OutcomeUnknown("the command was sent to a leader, but was not committed in time")
