"""Detects that this node's disk is an older copy, and restricts the node until it has caught up.

A disk that was restored from a copy lacks votes and entries that other members rely on. The node
cannot know how much is missing, because any member may have the only other copy of an entry. So it
does not vote until every other member has reported, however long that takes. After that, and until
it has caught up, it does not stand for election, and it votes as if it had the newest reported log
(Raft, §5.4.1). No other restriction is needed, because the entries that the node acknowledges from
now on really are on its disk.

Builds on `voters.py`.
"""

from __future__ import annotations

import logging
import sys
from collections.abc import Iterable

from quorate.cluster.raft.disk_records import NO_POSITION, DiskRecord, Held, Position
from quorate.cluster.raft.interfaces import EngineSettings
from quorate.cluster.raft.voters import MemberTracking

logger = logging.getLogger(__name__)

# More terms than a missing member is likely to have seen since this disk was copied.
SKIPPED_TERMS = 100
_UNKNOWN: Position = (sys.maxsize, 0)  # No log is this new.


class DiskComparison(MemberTracking):
    """The part of the engine that compares this node's disk with what other members know of it."""

    def __init__(self, settings: EngineSettings) -> None:
        self.memory = settings.memory
        self._led_term = 0  # The newest term in which this node was the leader.
        self._is_older_copy = settings.memory.is_unverified
        self._peer_ends: dict[str, Position] = {}  # The end of each peer's log, as last reported.
        super().__init__(settings)
        # The term at startup. Any vote in a later term was cast by this process.
        self._first_term = self.term

    # These properties compare this node's log with its former log, and with the peers' logs.

    @property
    def end(self) -> Position:
        """The position of the last entry of this node's log."""
        _, _, term = self.log[-1]
        return term, self.log.last_index

    @property
    def is_recovering(self) -> bool:
        """Whether this disk may have lost log entries that the node has not recovered yet."""
        return self.end < self.former_end

    @property
    def former_end(self) -> Position:
        """The newest position at which this disk's log may have ended before it was restored."""
        return _UNKNOWN if self.memory.is_unverified else self.memory.former_end

    @property
    def waits_for(self) -> tuple[str, ...]:
        """The absent members that must return before this node votes for a connected member."""
        if self.memory.is_unverified:
            return self._unreported()
        if not self.is_recovering:
            return ()
        holders = self._holders()
        return () if any(self._is_linked_member(peer) for peer in holders) else holders

    @property
    def vote_threshold(self) -> Position:
        """The (term, index) that a candidate's log must reach to get this node's vote."""
        return max(self.end, self.former_end)

    @property
    def has_newer_peer(self) -> bool:
        """Whether a connected member has reported a log that is newer than this node's."""
        voters = [peer for peer in self._peer_ends if self._is_linked_member(peer)]
        return any(self._peer_ends[peer] > self.end for peer in voters)

    def _is_linked_member(self, peer: str) -> bool:
        incarnation = self.incarnation_of(peer)
        return incarnation is not None and self.configuration.counts(peer, incarnation)

    def _others(self) -> list[str]:
        return [member.id for member in self.configuration.members if member.id != self.node_id]

    def _unreported(self) -> tuple[str, ...]:
        return tuple(peer for peer in self._others() if peer not in self._peer_ends)

    def _holders(self) -> tuple[str, ...]:
        """The members that may have the entries that this disk has lost."""
        lost = self.memory.former_end  # A member that has not reported may have them.
        return tuple(peer for peer in self._others() if self._peer_ends.get(peer, lost) >= lost)

    # These methods record what this node knows of other members' disks.

    def update_records(self) -> None:
        """Record how much of the log each member's disk is known to hold, and what is committed.

        This also ends the recovery of this disk, once its lost entries are durable again.
        """
        committed = self._held(self.commit_index, self.term)
        if committed is not None:
            self.memory.note_committed(committed)
        if self.is_leader:
            for peer, progress in self._roster.items():
                self._note_held(peer, self._held(progress.match_index, self._led_term))
        elif self.leader is not None:
            # The leader has every committed entry on its disk before it announces the commit.
            self._note_held(self.leader, committed)
        durable = self._held(self.log.durable_index, self.term) or Held()
        self._verify_if_all_heard()  # The missing member may have been removed.
        if NO_POSITION < self.former_end <= durable.position:
            logger.info("this node has recovered the log entries that its disk had lost")
            self.memory.set_former_end(NO_POSITION)

    def note_term(self, peer: str, term: int) -> None:
        """Record that *peer* has seen *term*, because it voted in that term."""
        self._note_held(peer, Held(term))

    def _held(self, index: int, term: int) -> Held | None:
        """The entry at *index* or the last durable entry, whichever is earlier.

        Returns None if the log no longer contains that entry.
        """
        index = min(index, self.log.durable_index)
        log_term = self.log.term_at(index)
        return None if log_term is None else Held(term, log_term, index)

    def _note_held(self, peer: str, held: Held | None) -> None:
        progress = self._roster.get(peer)
        if held is None or progress is None or not progress.incarnation:
            return
        record = DiskRecord(peer, progress.incarnation, term=held.term)
        self.memory.merge(record._replace(held=held) if held.log_index else record)

    # These methods process what other members report.

    def process_report(
        self, sender: str, end: Position, committed: Held, records: Iterable[DiskRecord]
    ) -> None:
        """Process a report about disks from the peer *sender*.

        *end* is the end of the sender's log. *committed* is the newest entry that the sender knows
        to be committed. *records* is what the sender knows about each node's disk.
        """
        # Once this disk is known to be an older copy, only each peer's first report counts below.
        is_new_report = sender not in self._peer_ends or not self._is_older_copy
        self._peer_ends[sender] = end
        for record in records:
            if record.incarnation == self.incarnation:
                self._compare(sender, record)
            else:
                self.memory.merge(record)
        if self.memory.is_unverified and is_new_report:
            # It is unknown how many entries this disk has lost, so assume that its log was as new
            # as the newest log that any peer has reported.
            self.memory.set_former_end(max(self.memory.former_end, *self._peer_ends.values()))
        self._check_commit(sender, committed)
        self._verify_if_all_heard()
        self._give_up_lost_entries()

    def continue_without(self, peer: str) -> None:
        """On an operator's order, treat *peer* as if it had reported an empty log."""
        if peer not in self.waits_for:
            return
        logger.warning("continuing without %s: tasks that only %s has are lost", peer, peer)
        self._peer_ends[peer] = NO_POSITION
        if self.leader is None:
            self.skip_terms()
        self._verify_if_all_heard()
        self._give_up_lost_entries()

    def skip_terms(self) -> None:
        """Skip the terms that this disk may have forgotten, and that only a missing member knows.

        If such a term got a second leader, different entries could have the same index and term,
        and that member could not notice that its log differs (Raft, §5.3).
        """
        self.step_down(self.term + SKIPPED_TERMS)

    def _verify_if_all_heard(self) -> None:
        if self.memory.is_unverified and not self._unreported():
            logger.info("this node no longer waits for reports about its disk")
            self.memory.mark(is_unverified=False)

    def _compare(self, sender: str, record: DiskRecord) -> None:
        """Compare this disk with *record*, which is what the peer *sender* knows about it.

        If the disk lacks a startup, a term or an entry, mark it as an older copy.
        """
        is_continued = self.memory.is_continued(record)
        # The triple has the order of `Held`: the term, then the position of the last entry.
        is_complete = self.term >= record.term and (self.term, *self.end) >= record.held
        if is_continued and is_complete:
            if record.term == self._first_term:
                # This node may have voted in that term and lost the record of its vote.
                self.withhold_vote(record.term)
            return
        if not is_continued:
            self.memory.follow(record)
        if not self._is_older_copy:
            logger.warning(
                "the data directory is an older copy: according to %s, this node started again or "
                "stored more log entries after the copy was made. This node does not vote until "
                "every other member has reported which entries it has",
                sender,
            )
            self._is_older_copy = True
            self.memory.mark(is_unverified=True)
        if self.memory.is_unverified:
            self.memory.set_former_end(max(record.held.position, self.memory.former_end))
        self.withhold_vote(record.term)

    def _check_commit(self, sender: str, committed: Held) -> None:
        """Log an error if this leader lacks an entry that was committed in an earlier term."""
        if not self.is_leader or committed.term >= self.term or not committed.log_index:
            return
        is_kept = committed.log_index >= self.log.first_index
        if is_kept and self.log.term_at(committed.log_index) != committed.log_term:
            logger.error(
                "ACKNOWLEDGED TASKS ARE LOST: this node is the leader but lacks entry %d of term "
                "%d, which %s knows to be committed. Some data directories were restored from "
                "older copies, and their nodes started while %s was not reachable. The log of %s "
                "says how to submit the tasks again",
                committed.log_index, committed.log_term, sender, sender, sender,
            )  # fmt: skip

    def _give_up_lost_entries(self) -> None:
        """Stop waiting for lost entries if every other member has reported and none has them."""
        if self.is_recovering and not self.memory.is_unverified and not self._holders():
            term, index = self.memory.former_end
            logger.error(
                "ACKNOWLEDGED TASKS MAY BE LOST: no member has entry %d of term %d, which this "
                "disk may once have held. The cluster continues with the newest remaining log",
                index, term,
            )  # fmt: skip
            ends = (self._peer_ends[peer] for peer in self._others())
            self.memory.set_former_end(max(ends, default=NO_POSITION))
