"""Detects that this node's disk is an older copy, and restricts the node until it has caught up.

A disk that was restored from a copy lacks votes and entries that other members rely on. Until the
node has caught up, it does not stand for election, and it votes as if it still had the log that it
once held (Raft, §5.4.1). So it rejects candidates that lack the lost entries. No other restriction
is needed, because the entries that the node acknowledges from now on really are on its disk.

Builds on `voters.py`.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable

from quorate.cluster.raft.disk_records import NOWHERE, DiskRecord, Held, Position
from quorate.cluster.raft.interfaces import EngineSettings
from quorate.cluster.raft.voters import Electorate

logger = logging.getLogger(__name__)


class Recognizer(Electorate):
    """The part of the engine that compares this node's disk with what other members know of it."""

    def __init__(self, settings: EngineSettings) -> None:
        self.memory = settings.memory
        self._led_term = 0  # The newest term in which this node was the leader.
        # True if another member has recorded a startup of this node that is not recorded on this
        # disk.
        self._has_forgotten = False
        self._ends: dict[str, Position] = {}  # The end of each peer's log, as last reported.
        super().__init__(settings)
        # The term at startup. Any vote in a later term was cast by this process.
        self._first_term = self.term

    # These properties compare this node's log with the log that it once had, and with the peers'
    # logs.

    @property
    def end(self) -> Position:
        """The position of the last entry of this node's log."""
        return self.log[-1][2], self.log.last_index

    @property
    def is_behind_itself(self) -> bool:
        """Whether this disk has lost log entries that the node has not recovered yet."""
        return self.end < self.memory.owed

    @property
    def standing(self) -> Position:
        """The (term, index) that a candidate's log must reach to get this node's vote."""
        return max(self.end, self.memory.owed)

    @property
    def is_outdone(self) -> bool:
        """Whether a connected member has reported a log that is newer than this node's."""
        counting = [peer for peer in self._ends if self._is_linked_member(peer)]
        return any(self._ends[peer] > self.end for peer in counting)

    def _is_linked_member(self, peer: str) -> bool:
        incarnation = self.incarnation_of(peer)
        return incarnation is not None and self.configuration.counts(peer, incarnation)

    # These methods record what this node knows of other members' disks.

    def remember(self) -> None:
        """Record how much of the log each member's disk is known to hold, and what is committed."""
        certain = self._held(self.commit_index, self.term)
        if certain is not None:
            self.memory.note_committed(certain)
        if self.is_leader:
            for peer, progress in self._roster.items():
                self._note(peer, self._held(progress.match_index, self._led_term))
        elif self.leader is not None:
            # The leader has every committed entry on its disk before it announces the commit.
            self._note(self.leader, certain)
        durable = self._held(self.log.durable_index, self.term) or Held()
        if NOWHERE < self.memory.owed <= durable.position:
            logger.info("this node has recovered the log entries that its disk had lost")
            self.memory.owe(NOWHERE)

    def note_term(self, peer: str, term: int) -> None:
        """Record that *peer* has seen *term*, because it voted in that term."""
        self._note(peer, Held(term))

    def _held(self, index: int, term: int) -> Held | None:
        """The entry at *index* or the last durable entry, whichever is earlier.

        Returns None if the log no longer contains that entry.
        """
        index = min(index, self.log.durable_index)
        log_term = self.log.term_at(index)
        return None if log_term is None else Held(term, log_term, index)

    def _note(self, peer: str, held: Held | None) -> None:
        progress = self._roster.get(peer)
        if held is None or progress is None or not progress.incarnation:
            return
        record = DiskRecord(peer, progress.incarnation, term=held.term)
        self.memory.merge(record._replace(held=held) if held.log_index else record)

    # These methods process what other members report.

    def told(
        self, teller: str, end: Position, committed: Held, records: Iterable[DiskRecord]
    ) -> None:
        """Process a report about disks from the peer *teller*.

        *end* is the end of the sender's log. *committed* is the newest entry that the sender knows
        to be committed. *records* is what the sender knows about each node's disk.
        """
        is_news = teller not in self._ends or not self._has_forgotten
        self._ends[teller] = end
        for record in records:
            if record.incarnation == self.incarnation:
                self._compare(teller, record)
            else:
                self.memory.merge(record)
        if self._has_forgotten and is_news:
            # It is unknown how many entries this disk has lost, so assume that its log was as new
            # as the newest log that any peer has reported.
            self.memory.owe(max(self.memory.owed, *self._ends.values()))
        self._check_commit(teller, committed)
        self._give_up_lost_entries()

    def _compare(self, teller: str, record: DiskRecord) -> None:
        """Compare this disk with *record*, which is what the peer *teller* knows about it."""
        is_continued = self.memory.is_continued(record)
        is_whole = self.term >= record.term and (self.term, *self.end) >= record.held
        if is_continued and is_whole:
            if record.term == self._first_term:
                # This node may have voted in that term and lost the record of its vote.
                self.withhold_vote(record.term)
            return
        if not is_continued:
            self._has_forgotten = True
            self.memory.follow(record)
        owed = record.held.position
        if owed > self.standing or not is_continued:
            logger.warning(
                "the data directory is an older copy: according to %s, this node started again or "
                "stored more log entries after the copy was made. Until this node has caught up, "
                "it votes only for members that have the entries that are missing here",
                teller,
            )
        self.memory.owe(max(owed, self.memory.owed))
        self.withhold_vote(record.term)

    def _check_commit(self, teller: str, committed: Held) -> None:
        """Log an error if this leader lacks an entry that was committed in an earlier term."""
        if not self.is_leader or committed.term >= self.term or not committed.log_index:
            return
        is_kept = committed.log_index >= self.log.first_index
        if is_kept and self.log.term_at(committed.log_index) != committed.log_term:
            logger.error(
                "ACKNOWLEDGED TASKS ARE LOST: this node is the leader but lacks entry %d of term "
                "%d, which %s knows to be committed. Some data directories were restored from "
                "older copies, and their nodes started while %s was not reachable. Copy all data "
                "directories now",
                committed.log_index, committed.log_term, teller, teller,
            )  # fmt: skip

    def _give_up_lost_entries(self) -> None:
        """Stop waiting for lost entries if every other member has reported and none has them."""
        others = [m.id for m in self.configuration.members if m.id != self.node_id]
        owed = self.memory.owed
        if self.is_behind_itself and all(self._ends.get(id_, owed) < owed for id_ in others):
            logger.error(
                "ACKNOWLEDGED TASKS MAY BE LOST: no member has entry %d of term %d, which this "
                "disk once held. All data directories are older copies. The cluster continues",
                owed[1], owed[0],
            )  # fmt: skip
            self.memory.owe(NOWHERE)
