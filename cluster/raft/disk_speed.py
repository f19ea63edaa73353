"""Notices that this node's disk is slow: slower than a majority's, or too slow to serve requests.

A leader cannot commit an entry before its own disk has it, so its disk limits the whole cluster.
It sends entries while it writes them, and a follower acknowledges them after its own write. The
time until that acknowledgement is therefore an upper bound for the follower's disk, whichever
version of Quorate the follower runs. A busy event loop lengthens both measurements alike.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Callable, Iterable
from typing import NamedTuple

from quorate.cluster.raft.engine import Engine
from quorate.cluster.raft.interfaces import Message

logger = logging.getLogger(__name__)

SLOW_SECONDS = 0.05  # A write that takes this long is slow.
# A leader is compared with its followers once it has spent this long in slow writes.
PATIENCE_SECONDS = 3.0
SLOWER_FACTOR = 4  # How many times slower than a majority the leader's disk may be.
RECOVERED_WRITES = 3  # After this many fast writes in a row, the disk is no longer slow.
# A request waits for up to two writes. If each takes this long, it gets close to its time limit.
TOO_SLOW_SECONDS = 2.0
STUCK_SECONDS = 5.0  # One write that takes this long is too slow by itself.
# A node that gets no requests may write nothing, so its last writes count only for this long.
FORGET_SECONDS = 10.0
_WRITES_MAX = 256
_ACKS_MAX = 4  # How many acknowledgements of each follower are compared.


class Outpaced(NamedTuple):
    """The finding that the leader's disk is much slower than those of a majority."""

    leader_seconds: float  # How long the leader's writes take.
    majority_seconds: float  # How long a majority takes to acknowledge entries.
    faster: list[str]  # The members of that majority, the fastest first.


class DiskSpeed:
    """Times the writes to the log and, while they are slow, the followers' acknowledgements."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        # Called on the leader between two writes, when nothing is waiting for the disk.
        self.on_outpaced: Callable[[Outpaced], None] = lambda _outpaced: None
        self.is_slow = False
        self.is_too_slow = False
        self.times_outpaced = 0
        self._began_at: float | None = None  # When the current write began.
        self._ended_at = 0.0
        self._latest = (0.0, 0.0)  # The durations of the last two writes.
        self._fast_writes = 0  # In a row, up to the last write. So 0 means that it was slow.
        # Durations within `_term`: of this node's writes, and of each follower's acknowledgements.
        self._term = 0
        self._writes: deque[float] = deque(maxlen=_WRITES_MAX)
        self._ack_seconds: dict[str, deque[float]] = {}
        self._awaited: dict[str, tuple[int, float]] = {}  # An entry's index, and when it was sent.

    def write_began(self) -> None:
        """Record that a write begins."""
        self._began_at = self._engine.clock()

    def writing_seconds(self) -> float:
        """How long the current write has taken; 0 if there is none."""
        return 0.0 if self._began_at is None else self._engine.clock() - self._began_at

    def write_ended(self) -> None:
        """Record that the write has ended, and compare a slow leader with its followers."""
        assert self._began_at is not None
        self._ended_at = self._engine.clock()
        seconds = self._ended_at - self._began_at
        self._began_at = None
        self._latest = self._latest[1], seconds
        self._fast_writes = 0 if seconds >= SLOW_SECONDS else self._fast_writes + 1
        if self._fast_writes and not self.is_slow:
            return
        self.is_slow = self._fast_writes < RECOVERED_WRITES
        if not self.is_slow or self._term != self._engine.term:
            self._reset_comparison()
        if not self.is_slow or not self._engine.is_serving:
            return
        self._writes.append(seconds)
        if not self._fast_writes and (outpaced := self._compare()):
            self._reset_comparison()
            self.times_outpaced += 1
            self.on_outpaced(outpaced)

    def sent(self, messages: Iterable[tuple[str, Message]]) -> None:
        """While `is_slow`, start to time each follower that is sent entries."""
        for peer, message in messages:
            if peer not in self._awaited and message.get("entries"):
                _, last_index, _ = message["entries"][-1]
                self._awaited[peer] = last_index, self._engine.clock()

    def heard(self, peer: str) -> None:
        """While `is_slow`, check whether *peer* has acknowledged the entry that is being timed."""
        if peer not in self._awaited:
            return
        index, sent_at = self._awaited[peer]
        if (self._engine.match_index(peer) or 0) >= index:
            del self._awaited[peer]
            durations = self._ack_seconds.setdefault(peer, deque(maxlen=_ACKS_MAX))
            durations.append(self._engine.clock() - sent_at)

    def poll(self) -> None:
        """Update `is_too_slow`, and log a change. Called regularly."""
        running = self.writing_seconds()
        is_recent = running or self._engine.clock() - self._ended_at < FORGET_SECONDS
        previous, last = self._latest
        # Two consecutive writes must be slow: the last, and the previous or the current one.
        seconds = min(last, max(previous, running)) if is_recent else 0.0
        is_too_slow = seconds >= TOO_SLOW_SECONDS or running >= STUCK_SECONDS
        if is_too_slow and not self.is_too_slow:
            logger.warning(
                "a write to the disk takes %.1f s; this node is not ready until its disk is faster",
                max(running, last),
            )
        elif self.is_too_slow and not is_too_slow:
            logger.info("the disk no longer keeps this node from being ready")
        self.is_too_slow = is_too_slow

    def _compare(self) -> Outpaced | None:
        """Whether a majority is much faster. It also trims `_writes` to `PATIENCE_SECONDS`."""
        writes = self._writes
        if len(writes) < 2 or sum(writes) < PATIENCE_SECONDS:
            return None
        # Leave out the longest write, because a single delay does not make a disk slow.
        leader_seconds = (sum(writes) - max(writes)) / (len(writes) - 1)
        while len(writes) > 2 and sum(writes) - writes[0] >= PATIENCE_SECONDS:
            writes.popleft()
        needed = self._engine.configuration.votes_needed
        fastest = sorted(self._follower_times())[:needed]
        if len(fastest) < needed:
            return None
        majority_seconds, _ = fastest[-1]
        if leader_seconds < max(SLOW_SECONDS, SLOWER_FACTOR * majority_seconds):
            return None
        return Outpaced(leader_seconds, majority_seconds, [peer for _, peer in fastest])

    def _follower_times(self) -> Iterable[tuple[float, str]]:
        """Yield (longest time to acknowledge, id) for each connected voter that was timed."""
        engine, now = self._engine, self._engine.clock()
        for peer in engine.connected_voters():
            if peer in self._ack_seconds:
                _, sent_at = self._awaited.get(peer, (0, now))
                yield max(*self._ack_seconds[peer], now - sent_at), peer

    def _reset_comparison(self) -> None:
        self._term = self._engine.term
        self._writes.clear()
        self._ack_seconds.clear()
        self._awaited.clear()
