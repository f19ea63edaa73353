"""Wraps pysyncobj 0.3.17: gives its private state readable names, and keeps it from doing I/O.

No other module imports pysyncobj. All private names that Quorate uses are listed here and checked
at start. The adapter keeps pysyncobj from resolving host names, opening files, polling descriptors,
compacting the log and forwarding commands. `Rules` declares the methods that replace pysyncobj's
own, and the engine's classes implement them.
"""

from __future__ import annotations

import logging
import math
import zlib
from abc import abstractmethod
from collections.abc import Callable
from operator import attrgetter
from typing import Any, Protocol

import pysyncobj
import pysyncobj.syncobj
from pysyncobj import SyncObj, SyncObjConf
from pysyncobj.node import Node
from pysyncobj.transport import Transport
from pysyncobj.version import VERSION

from quorate.cluster.raft.interfaces import EngineSettings, Message
from quorate.cluster.raft.log import Log

FOLLOWER, CANDIDATE, LEADER = 0, 1, 2


class PrivateState:
    """All private attributes of pysyncobj that are used here. They are checked at start."""

    _SyncObj__connectedNodes: set[Node]
    _SyncObj__lastResponseTime: dict[Node, float]
    _SyncObj__newAppendEntriesTime: float
    _SyncObj__noopIDx: int  # None on a node that was never the leader.
    _SyncObj__otherNodes: set[Node]
    _SyncObj__raftCommitIndex: int
    _SyncObj__raftCurrentTerm: int
    _SyncObj__raftLastApplied: int
    _SyncObj__raftMatchIndex: dict[Node, int]


def _alias(name: str) -> Any:
    """A property that reads the attribute *name*. It is fast, because it runs no Python code."""
    return property(attrgetter(name))


class PlainState(PrivateState):
    """pysyncobj's private state, under readable names."""

    clock: Callable[[], float]
    _next_tick_at = -math.inf  # See `SyncObjAdapter.tick_if_needed`.
    term: int = _alias("_SyncObj__raftCurrentTerm")
    commit_index: int = _alias("_SyncObj__raftCommitIndex")
    applied_index: int = _alias("_SyncObj__raftLastApplied")

    @property
    def _SyncObj__raftLeader(self) -> Node | None:  # noqa: N802 - pysyncobj's name
        return self._leader_node

    @_SyncObj__raftLeader.setter
    def _SyncObj__raftLeader(self, node: Node | None) -> None:  # noqa: N802 - as above
        self._leader_node = node
        # The id of the current term's leader, as far as this node knows.
        self.leader: str | None = None if node is None else node.id

    def has_applied_own_term(self) -> bool:
        """Whether this leader has applied its no-op, and therefore all earlier entries."""
        return self.applied_index >= self._SyncObj__noopIDx

    def applied(self, index: int) -> None:
        """Record that the entry at *index* is applied."""
        self._SyncObj__raftLastApplied = index

    def commit(self, index: int) -> None:
        """Record that the entries up to *index* are committed."""
        self._SyncObj__raftCommitIndex = max(self.commit_index, index)

    def jump(self, index: int) -> None:
        """Record that a snapshot moved the state to *index*, which is committed."""
        self._SyncObj__raftLastApplied = index
        self.commit(index)

    def forget_leader(self) -> None:
        """Record that no leader is known. pysyncobj would keep a leader that is gone."""
        self._SyncObj__raftLeader = None

    def replicate_soon(self) -> None:
        """Make the next tick call `replicate`."""
        self._SyncObj__newAppendEntriesTime = 0
        self._next_tick_at = -math.inf

    # These methods access what pysyncobj knows about the other members.

    def set_members(self, others: set[Node], linked: set[Node]) -> None:
        """Set the other members, and whether each one is connected."""
        for table, members in (
            (self._SyncObj__otherNodes, others),
            (self._SyncObj__connectedNodes, others & linked),
        ):
            table.clear()
            table.update(members)
        replied_at, matches = self._SyncObj__lastResponseTime, self._SyncObj__raftMatchIndex
        for node in others:
            replied_at.setdefault(node, self.clock())
            matches.setdefault(node, 0)
        for node in [node for node in replied_at if node not in others]:
            del replied_at[node]
        for node in [node for node in matches if node not in others]:
            del matches[node]

    def set_linked(self, node: Node, *, is_linked: bool) -> None:
        """Record whether the member *node* is connected."""
        if is_linked:
            self._SyncObj__connectedNodes.add(node)
        else:
            self._SyncObj__connectedNodes.discard(node)

    def set_match(self, node: Node, index: int) -> None:
        """Record that *node* has the log up to *index*."""
        self._SyncObj__raftMatchIndex[node] = index
        if index > self.commit_index:
            self._next_tick_at = -math.inf

    def note_reply(self, node: Node) -> None:
        """Record the current time as the time of *node*'s last reply to this leader."""
        self._SyncObj__lastResponseTime[node] = self.clock()

    def reply_times(self) -> list[float]:
        """When each other member last replied, the latest first."""
        return sorted(self._SyncObj__lastResponseTime.values(), reverse=True)


PYSYNCOBJ_VERSION = "0.3.17"
_NOBODY = ""  # Not a valid id. Stored as this node's vote in a term in which it must not vote.


def _should_log(record: logging.LogRecord) -> bool:
    """Whether to keep a message from pysyncobj's logger. One of them is wrong for Quorate.

    When a delayed append arrives, pysyncobj logs that it is truncating applied entries. Quorate
    truncates only on a conflict, and stops if committed entries conflict (`follower.py`).
    """
    return not str(record.msg).startswith("truncating already-applied")


logging.getLogger("pysyncobj.syncobj").addFilter(_should_log)

_PRIVATE_METHODS = (
    "_SyncObj__applyLogEntries",
    "_SyncObj__deleteEntriesFrom",
    "_SyncObj__generateRaftTimeout",
    "_SyncObj__loadDumpFile",
    "_SyncObj__onBecomeLeader",
    "_SyncObj__onMessageReceived",
    "_SyncObj__sendAppendEntries",
    "_SyncObj__sendNextNodeIdx",
    "_SyncObj__setCurrentTerm",
    "_SyncObj__setState",
    "_SyncObj__tryLogCompaction",
    "_checkCommandsToApply",
)


class Peer(Node):
    """A node whose hash is the same in every process, so that set order is reproducible."""

    def __init__(self, node_id: str) -> None:
        super().__init__(node_id)
        self._hash = zlib.crc32(node_id.encode())  # Cached: pysyncobj looks up nodes very often.

    def __hash__(self) -> int:
        return self._hash


class Rules(Protocol):
    """Methods that replace pysyncobj's own. pysyncobj calls them in `doTick` and `process`."""

    @abstractmethod
    def dispatch(self, peer: str, message: Message, *, is_urgent: bool = False) -> bool:
        """Send *message* to *peer*: at once if it is urgent, otherwise after the log is durable."""

    @abstractmethod
    def replicate(self) -> None:
        """Send each follower the entries that it lacks, or a heartbeat."""

    @abstractmethod
    def reply_to_append(self, peer: str, next_index: int | None) -> None:
        """Tell the leader that the logs match before *next_index*, or conflict if it is None."""

    @abstractmethod
    def truncate(self, index: int) -> None:
        """Delete the entries from *index* on, if they conflict with the leader's (defect D2)."""

    @abstractmethod
    def on_campaign(self) -> None:
        """Called when this node starts an election. Discards the votes from earlier elections."""

    @abstractmethod
    def on_elected(self) -> None:
        """This node is about to lead; pysyncobj appends its no-op next."""

    @abstractmethod
    def on_follow(self) -> None:
        """Called when this node's role is set to follower or candidate, even if it is unchanged."""


class SyncObjAdapter(PlainState, SyncObj, Rules):
    """pysyncobj's consensus state, driven only by `doTick` and messages."""

    def __init__(self, settings: EngineSettings) -> None:
        check_pysyncobj()
        pysyncobj.syncobj.monotonicTime = settings.clock
        pysyncobj.syncobj.random = _RandomSource(settings.random)
        self.node_id = settings.memory.node_id
        self.timing = timing = settings.timing
        self.clock = settings.clock
        self.log = settings.log
        self.is_leader = self.is_candidate = False
        self.election_deadline = math.inf  # When to campaign if the leader stays silent.
        self._is_electing = False
        super().__init__(
            Peer(self.node_id),
            [],
            SyncObjConf(
                autoTick=False,
                journalFile=settings.log,
                raftMinTimeout=timing.election_min,
                raftMaxTimeout=timing.election_max,
                appendEntriesPeriod=timing.heartbeat,
                leaderFallbackTimeout=timing.leader_fallback,
                connectionTimeout=timing.election_max * 10,  # Unused: `Mesh` checks connections.
                appendEntriesUseBatch=True,
                appendEntriesBatchSizeBytes=1 << 40,  # Never split a command (defect D18).
                logCompactionMinEntries=1 << 40,  # Never compact the log: Quorate does that itself.
                logCompactionMinTime=1 << 40,
                dynamicMembershipChange=False,  # Quorate manages membership (defect D3).
            ),
            transport=_DispatchTransport(self),
        )
        self._poller = _NoPoller()
        for name in PrivateState.__annotations__:
            assert hasattr(self, name), f"pysyncobj has no {name}"
        assert self.election_deadline < math.inf, "pysyncobj did not set raftElectionDeadline"
        self._SyncObj__raftLastApplied = self._SyncObj__raftCommitIndex = settings.start.index

    # The engine uses these methods to control pysyncobj.

    def set_election_deadline(self, when: float) -> None:
        """Set the election deadline."""
        self.election_deadline = when

    def reset_election_deadline(self) -> None:
        """Set the election deadline to the current time plus a random election timeout."""
        timeout = float(self._SyncObj__generateRaftTimeout())
        self.election_deadline = self.clock() + timeout

    def follow(self, node: Node) -> None:
        """Set *node* as the leader, and restart the election timeout."""
        self._SyncObj__raftLeader = node
        self.reset_election_deadline()

    def step_down(self, term: int) -> None:
        """Become a follower with no known leader. Advance to *term* if it is a later term."""
        if term > self.term:
            self._SyncObj__setCurrentTerm(term, None)
        self._SyncObj__setState(FOLLOWER)
        self.forget_leader()
        self.reset_election_deadline()

    def withhold_vote(self, term: int) -> None:
        """Advance to *term* and cast no new vote in it. Do nothing if this node's term is later."""
        if term > self.term:
            self.step_down(term)
        if term == self.term and self.log.getVotedForNodeId() is None:
            self._SyncObj__setCurrentTerm(term, _NOBODY)

    def tick_if_needed(self) -> None:
        """As the leader, let pysyncobj commit entries, send heartbeats and check its majority.

        The tick is skipped unless a timer is due, there is something to send or commit, or this
        node is the only member.
        """
        now = self.clock()
        if now >= self._next_tick_at or not self._SyncObj__otherNodes:
            self._next_tick_at = now + self.timing.heartbeat / 10
            self.doTick(0)

    def hold_election(self) -> None:
        """Raise the term and ask for votes now."""
        self._is_electing = True
        try:
            self.doTick(0)
        finally:
            self._is_electing = False

    def lead(self) -> None:
        """Become the leader: a majority has voted for this node."""
        self._SyncObj__onBecomeLeader()

    def process(self, node: Node, message: Message) -> None:
        """Pass *message* to pysyncobj. The engine must have checked or rewritten it first."""
        self._SyncObj__onMessageReceived(node, message)

    # pysyncobj calls these methods.

    @property
    def _SyncObj__raftElectionDeadline(self) -> float:  # noqa: N802 - pysyncobj's name
        """pysyncobj's deadline. It is infinite, so that only `hold_election` starts an election."""
        return 0.0 if self._is_electing else math.inf

    @_SyncObj__raftElectionDeadline.setter
    def _SyncObj__raftElectionDeadline(self, when: float) -> None:  # noqa: N802 - as above
        self.election_deadline = when

    def _SyncObj__applyLogEntries(self) -> bool:  # noqa: N802 - pysyncobj's name
        """Do nothing: the driver applies committed entries, after it has sent new entries."""
        return False

    def _SyncObj__deleteEntriesFrom(self, index: int) -> None:  # noqa: N802 - pysyncobj's name
        self.truncate(index)

    def _SyncObj__sendNextNodeIdx(  # noqa: N802 - pysyncobj's name
        self,
        node: Node,
        reset: bool = False,
        nextNodeIdx: int | None = None,  # noqa: N803 - pysyncobj's signature
        success: bool = False,  # noqa: ARG002 - pysyncobj's signature
    ) -> None:
        next_index = self.log.last_index + 1 if nextNodeIdx is None else nextNodeIdx
        self.reply_to_append(node.id, None if reset else next_index)

    def _SyncObj__sendAppendEntries(self) -> None:  # noqa: N802 - pysyncobj's name
        self._SyncObj__newAppendEntriesTime = self.clock() + self.timing.heartbeat
        self.replicate()

    def _SyncObj__onBecomeLeader(self) -> None:  # noqa: N802 - pysyncobj's name
        self.on_elected()
        super()._SyncObj__onBecomeLeader()

    def _SyncObj__setState(self, state: int) -> None:  # noqa: N802 - pysyncobj's name
        if state == CANDIDATE:
            self.on_campaign()
        if state != LEADER:
            self.on_follow()
        super()._SyncObj__setState(state)
        self.is_leader, self.is_candidate = state == LEADER, state == CANDIDATE

    def _SyncObj__tryLogCompaction(self) -> None:  # noqa: N802 - pysyncobj's name
        """Do nothing: Quorate compacts the log itself."""

    def _checkCommandsToApply(self) -> None:  # noqa: N802 - pysyncobj's name
        """Do nothing: Quorate appends commands without pysyncobj's queue (defect D8)."""

    def _SyncObj__loadDumpFile(self, clearJournal: bool) -> None:  # noqa: ARG002, N802, N803
        raise AssertionError("pysyncobj must not read or write snapshots")


class _DispatchTransport(Transport):
    """The transport for pysyncobj: passes every message to `dispatch`."""

    def __init__(self, adapter: SyncObjAdapter) -> None:
        super().__init__(None, None, [])
        self._adapter = adapter

    def send(self, node: Node, message: Message) -> bool:
        return self._adapter.dispatch(node.id, message)


class _NoPoller:
    """The poller that pysyncobj calls in each tick. It has no file descriptors to poll."""

    def poll(self, timeout: float) -> None:
        """Return at once."""


class _RandomSource:
    """Replaces the `random` module in pysyncobj, which calls only `random()`."""

    def __init__(self, random: Callable[[], float]) -> None:
        self.random = random


def check_pysyncobj() -> None:
    """Fail if another version of pysyncobj is installed: its private names may differ."""
    assert VERSION == PYSYNCOBJ_VERSION, (
        f"pysyncobj {VERSION} is installed, but Quorate requires exactly {PYSYNCOBJ_VERSION}"
    )
    for name in _PRIVATE_METHODS:
        assert hasattr(SyncObj, name), f"pysyncobj has no {name}"


# pysyncobj creates its journal from a file name; Quorate passes its own log instead.
_stock_create_journal = pysyncobj.syncobj.createJournal
pysyncobj.syncobj.createJournal = lambda journal: (
    journal if isinstance(journal, Log) else _stock_create_journal(journal)
)
