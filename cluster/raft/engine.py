"""The consensus engine: pysyncobj as a sans-I/O core, with fixes that make it safe.

It uses no sockets, files or timers. Messages enter through `receive` and leave through the hook
`send`; `tick` runs the elections and the replication that are due. If a message says that something
is stored, the driver sends it only after that data is on disk. The engine consists of seven
classes, each derived from the previous one:

    SyncObjAdapter  pysyncobj's state under plain names             pysyncobj_adapter.py
    MemberTracking  who may vote, and where each member's log ends  voters.py
    DiskComparison  whether this node's disk is an older copy       disk_copies.py
    Elector         elections                                       elections.py
    Follower        what a follower accepts from its leader         follower.py
    Replicator      what a leader sends, and the acknowledgements   log_replication.py
    Engine          dispatches messages and applies entries         this file

pysyncobj by itself loses acknowledged writes. `raft.md` lists its defects as D1 to D19. Where
a method works around a defect, a comment gives that number.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable

from quorate.base.crash_points import reach
from quorate.base.errors import BrokenPromise, WireError
from quorate.cluster.raft.disk_records import DiskRecord, Held, Position
from quorate.cluster.raft.interfaces import Message
from quorate.cluster.raft.log import PLACEHOLDER, REGULAR
from quorate.cluster.raft.log_replication import Replicator

_NUMBERS = frozenset(
    {
        "from_term",
        "term",
        "round",
        "commit_index",
        "prevLogIdx",
        "prevLogTerm",
        "next_node_idx",
        "last_log_index",
        "last_log_term",
    }
)
_NUMBER_MAX = 2**62
# How far a peer's term may exceed this node's. Even nonstop elections would take more than a week
# to raise the term this much.
_TERM_LEAP_MAX = 1_000_000
APPLY_SECONDS = 0.02  # The time budget for applying entries in one event-loop iteration.


class Engine(Replicator):
    """One member's consensus state. All methods run on one thread and never wait."""

    stop_index = math.inf  # This entry and later ones are not applied for now.

    # The driver and the replica use these methods.

    @property
    def is_serving(self) -> bool:
        """Whether this node leads a formed cluster and has applied an entry of its own term.

        Until a leader has applied such an entry, it does not know which entries are committed
        (Raft, §8). The result is also False during a leadership transfer, when the leader accepts
        no commands, and while this node is out of service.
        """
        return (
            self.is_leader
            and self.has_applied_own_term()
            and self.is_formed
            and self._transfer_to is None
            and self.node_id not in self.unfit
        )

    def leader_contact(self) -> float:
        """Seconds since this node heard from the leader, or from a majority if it is the leader."""
        if not self.is_leader:
            return self.clock() - self._leader_heard_at
        needed = len(self.configuration.members) // 2  # Other members, besides this node.
        return max(0.0, self.clock() - self.reply_times()[needed - 1]) if needed else 0.0

    def on_follow(self) -> None:
        # If this node is stepping down, record the last time that a majority answered it as its
        # last contact with a leader.
        if self.is_leader:
            self.heard_leader_until(self.clock() - self.leader_contact())
        super().on_follow()

    def append(self, command: bytes) -> tuple[int, int]:
        """Append *command* to the leader's log. `apply_committed` reports the outcome.

        Returns:
            The entry's index and term. If an entry of another term is applied at this index,
            *command* was not committed.
        """
        return self._append(REGULAR + command)

    def append_no_op(self) -> None:
        """Append an entry that changes nothing to the leader's log."""
        self._append(PLACEHOLDER)

    @property
    def certain_index(self) -> int:
        """The last entry that is certainly committed and on this disk.

        `commit_index` may be too high: pysyncobj counts the leader's own copy of an entry before it
        is on disk.
        """
        return min(self.commit_index, self.log.durable_index)

    @property
    def has_work(self) -> bool:
        """Whether ticking or applying now would have an effect, without waiting for a timer."""
        if self.commit_index > self.applied_index:
            return True
        if not self.is_leader or self.next_batch_at < math.inf:
            return False
        return any(self._lacks_entries(peer, progress) for peer, progress in self._roster.items())

    def tick(self) -> None:
        """Hold an election if one is due. As the leader, commit entries and send new ones."""
        self.next_batch_at = math.inf
        self._check_election_timeout()
        if self.is_leader:  # On a follower, pysyncobj's tick would only hold elections.
            self.tick_if_needed()
            self._tick_as_leader()

    def _tick_as_leader(self) -> None:
        if not self.is_leader:
            return  # This node just stepped down, because no majority answered.
        if not self._roster.is_complete:
            self._maintain_members()
        if self._transfer_to is not None:
            self._continue_transfer(self._transfer_to)
        self._replicate_changes()

    def apply_committed(self, apply: Callable[[int, int, bytes | None], None]) -> bool:
        """Apply committed, durable entries for up to `APPLY_SECONDS`. Return True if more remain.

        If *apply* sets `stop_index` to its entry, that entry does not count as applied, and is not
        retried. pysyncobj would hang on an entry that raises, or apply it twice (defect D7).
        """
        log, applied = self.log, self.applied_index
        until = self.certain_index
        if until <= applied or self.stop_index <= applied + 1:
            return False
        first = log.first_index
        if applied + 1 < first:
            raise BrokenPromise(f"the applied index is {applied}, but the log starts at {first}")
        deadline = self.clock() + APPLY_SECONDS
        for command, index, term in log[applied + 1 - first : until + 1 - first]:
            reach("engine.before_apply")
            apply(index, term, command[1:] if command[:1] == REGULAR else None)
            if index >= self.stop_index:  # This entry has failed.
                break
            self.applied(index)
            if self.clock() > deadline or index + 1 >= self.stop_index:
                break
        reach("engine.after_apply")
        return self.applied_index < min(until, self.stop_index - 1)

    def compact(self, index: int) -> list[str]:
        """Delete the entries before *index*, which are in a durable snapshot. See `Log.compact`."""
        reach("engine.before_compaction")
        self._base = self.configuration_at(index)
        return self.log.compact(index)

    # Outgoing messages.

    def dispatch(self, peer: str, message: Message, *, is_urgent: bool = False) -> bool:
        """Send *message* with this node's term added. pysyncobj omits the term (defect D13)."""
        message["from_term"] = self.term
        if message["type"] == "request_vote":
            message["forced"] = self._is_forced
        self._hooks.send(peer, message, is_urgent=is_urgent)
        return True

    # Incoming messages.

    def receive(self, peer: str, message: Message) -> bool:
        """Process a message from *peer*, working around pysyncobj's defects.

        Returns:
            Whether there may be something to do now in `tick` or `apply_committed`.

        Raises:
            WireError: a number in the message is impossible.
            BrokenPromise: the message contradicts committed entries.
        """
        handler = _RULES.get(message["type"])
        progress = self._roster.get(peer)
        if handler is None or progress is None:
            # Quorate does not use pysyncobj's messages for command forwarding (defect D8), or for
            # snapshots and chunked commands (defect D18).
            return False
        self._check_numbers(peer, message)
        kind = message["type"]
        get_state = _TICK_IF_CHANGED.get(kind)
        before = None if get_state is None else get_state(self)
        if handler(self, peer, message):
            self.process(progress.node, message)
            if kind == "append_entries":
                self._adopt_configuration_if_changed()
        if get_state is not None:
            return get_state(self) != before
        return kind != "next_node_idx" or not self._is_idle(peer, message)

    def process_report(
        self, sender: str, end: Position, committed: Held, records: Iterable[DiskRecord]
    ) -> None:
        records = list(records)
        self._check_term(sender, max((record.term for record in records), default=0))
        super().process_report(sender, end, committed, records)

    def _follower_state(self) -> object:
        return self.term, self.leader, self.is_candidate

    def _check_numbers(self, peer: str, message: Message) -> None:
        """Reject out-of-range numbers, so that a faulty peer cannot inflate every node's term."""
        for name, value in message.items():
            if name in _NUMBERS and (type(value) is not int or not 0 <= value <= _NUMBER_MAX):
                raise WireError(f"{peer} sent an invalid {name}: {value!r:.40}")
        self._check_term(peer, max(message["from_term"], message.get("term", 0)))

    def _check_term(self, peer: str, highest: int) -> None:
        if highest > self.term + _TERM_LEAP_MAX:
            raise WireError(f"{peer} sent term {highest}, far above the current term {self.term}")


# The handler of each type of message. It returns whether pysyncobj must process the message too.
_RULES: dict[str, Callable[[Engine, str, Message], bool]] = {
    "append_entries": Engine._rule_append,
    "next_node_idx": Engine._rule_ack,
    "committed": Engine._rule_committed,
    "entries_wanted": Engine._rule_entries_wanted,
    "heartbeat": Engine._rule_heartbeat,
    "heartbeat_ack": Engine._rule_heartbeat_ack,
    "request_vote": Engine._rule_vote_request,
    "response_vote": Engine._rule_vote,
    "stale_term": Engine._rule_stale_term,
    "pre_vote": Engine._rule_pre_vote,
    "pre_vote_granted": Engine._rule_pre_vote_granted,
    "campaign": Engine._rule_campaign,
}

# Messages of these types rarely change anything. Each function returns the values that such a
# message may change. `receive` asks for a tick only if the message did change them.
_TICK_IF_CHANGED: dict[str, Callable[[Engine], object]] = {
    "heartbeat": Engine._follower_state,
    "heartbeat_ack": Engine._confirmed_round,
}
