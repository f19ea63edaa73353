"""What a leader sends (entries, commit indexes, heartbeats), and how it counts the replies.

The leader limits how many unacknowledged entries it sends to a follower, and a delayed message
cannot undo an acknowledgement from the same term (defects D2, D13 and D19 in `raft.md`).
Builds on `follower.py`.

A follower that is serving clients gets entries and commit indexes at once. The fastest followers
also get entries at once, but only as many of them as the leader needs for a majority. Each entry
brings them the commit index, because the next entry would wait while they applied a batch.

All other entries and commit indexes are sent in batches, because no client waits for them. Batches
save the followers much processing time. If nobody even watches a follower's state, and there are
few entries, the heartbeats serve as its batches.
"""

from __future__ import annotations

import logging
import math

from quorate.base.errors import StorageError
from quorate.cluster.raft.follower import Follower
from quorate.cluster.raft.interfaces import EngineSettings, Message
from quorate.cluster.raft.membership import Stage
from quorate.cluster.raft.progress import PeerProgress
from quorate.cluster.transport.remains import RESUME_SECONDS

logger = logging.getLogger(__name__)

BATCH_BYTES = 4 * 1024 * 1024  # The limit for one append message, unless a single entry is larger.
BATCH_ENTRIES = 1_024
STALL_TIMEOUTS = 5  # A leader steps down if a disk write takes this many election timeouts.
FLIGHT_ENTRIES = 4_096  # The limit for entries that were sent to a follower but not acknowledged.
BATCH_SECONDS = 0.01  # The time between two batches for a follower without clients.
LAG_ENTRIES = 32  # A follower that nobody watches gets a batch once it lacks this many.
RACE_SECONDS = 0.5  # This often, all followers get an entry at once, to find the fastest.
# After a request from a follower, the leader assumes for this long that the follower has clients.
# Even an idle follower asks for the commit index every 2 s. This value must be much lower than
# that, or every follower would always seem to have clients.
CLIENTS_SECONDS = 0.2


class Replicator(Follower):
    """The part of the engine that replicates the log as the leader."""

    def __init__(self, settings: EngineSettings) -> None:
        self.round = 0  # The newest heartbeat round of this leader, for `ReadIndex`.
        self.next_batch_at = math.inf  # When the next delayed batch must be sent.
        self._awaited_index = 0  # The oldest uncommitted entry.
        self._awaited_since = 0.0  # Since when that entry has been the oldest.
        super().__init__(settings)

    def peer_connected(self, peer: str, incarnation: str) -> None:
        """As the leader, send *peer* a heartbeat at once, in case it missed one while offline."""
        super().peer_connected(peer, incarnation)
        if self.is_leader and peer in self._roster.active():
            self._send_heartbeat(peer)

    def note_clients(self, peer: str) -> None:
        """Record that clients or workers use *peer*, so that no message to it is delayed."""
        progress = self._roster.get(peer)
        if progress is not None:
            progress.has_clients_until = self.clock() + CLIENTS_SECONDS

    def has_watched_followers(self) -> bool:
        """Whether somebody watches the state of a connected follower."""
        return any(peer.is_linked and not peer.may_lag for _, peer in self._roster.items())

    def begin_round(self) -> int:
        """Start a heartbeat round to confirm that this node still leads; see `has_confirmed`."""
        self.round += 1
        for peer, progress in self._roster.items():
            if progress.is_linked:
                self._send_heartbeat(peer)
        return self.round

    def has_confirmed(self, round_number: int) -> bool:
        """Whether a majority has answered this round or a later one (dissertation, §6.4)."""
        return self.is_leader and self._confirmed_round() >= round_number

    def on_slow_write(self, seconds: float) -> None:
        """As the leader, keep sending heartbeats during a disk write that began *seconds* ago.

        If the write takes too long, step down so that another member leads.
        """
        if not self.is_leader or seconds <= self.timing.heartbeat:
            return
        stalled_seconds = self.timing.election_max * STALL_TIMEOUTS
        if seconds > stalled_seconds and self.configuration.votes_needed > 1:
            logger.warning("a disk write has taken %.1f s; giving up the leadership", seconds)
            self.step_down(self.term)
            return
        for peer, progress in self._roster.items():
            if progress.is_linked:
                self._send_heartbeat(peer)

    def on_slow_link(self, peer: str) -> None:
        """Show *peer* that this node is alive, because the usual messages wait for a slow link."""
        if self.is_leader and peer in self._roster.active():
            self._send_heartbeat(peer)
        elif peer == self.leader and self._hears_a_leader():
            # Rounds begin at 1, so this confirms no read.
            self.dispatch(peer, {"type": "heartbeat_ack", "round": 0}, is_urgent=True)

    # Followers that catch up from a snapshot.

    def snapshot_begun(self, peer: str, index: int) -> None:
        """Record that *peer* is getting the snapshot at *index*, and needs the entries after it."""
        progress = self._roster.get(peer)
        if progress is not None:
            progress.snapshot_index = index

    def snapshot_sent(self, peer: str, index: int) -> None:
        """Send *peer* the entries after *index* next, without waiting for its acknowledgement.

        Otherwise *peer* could be sent a newer snapshot meanwhile. If it has failed to store this
        one, it rejects the entries.
        """
        progress = self._roster.get(peer)
        if progress is not None and self.is_leader:
            progress.next_index = max(progress.next_index, index + 1)

    def start_for_followers(self, index: int, *, oldest: int) -> int:
        """Where the log must start instead of *index*, so that followers can catch up from it.

        A follower that needs entries from before *oldest* is not considered. This also resets the
        `snapshot_index` of followers that have caught up.
        """
        start = index
        for peer in self._roster.active():
            progress = self._roster[peer]
            if not self.is_leader or progress.held_index >= max(index, progress.snapshot_index):
                progress.snapshot_index = 0
            needed = max(progress.snapshot_index, progress.held_index)
            is_expected = progress.is_linked or self.clock() < progress.unlinked_at + RESUME_SECONDS
            if progress.snapshot_index and is_expected and needed >= oldest:
                start = min(start, needed)
        return start

    # Outgoing messages.

    def replicate(self) -> None:
        """Send each follower some of the entries that it lacks, or a heartbeat if it lacks none."""
        for peer, progress in self._roster.items():
            if progress.is_linked:
                self._replicate_to(peer, progress)

    def _replicate_changes(self) -> None:
        """Send each follower its missing entries. Up-to-date followers get the new commit index."""
        now = self.clock()
        uncommitted = self.commit_index + 1
        if uncommitted != self._awaited_index and uncommitted <= self.log.last_index:
            self._awaited_index, self._awaited_since = uncommitted, now
        for peer, progress in self._roster.items():
            lacks_entries = self._lacks_entries(peer, progress)
            lacks_commit = progress.is_linked and progress.sent_commit < self.commit_index
            if not (lacks_entries or lacks_commit):
                continue
            due_at = self._batch_due_at(progress)
            # A follower without clients waits for its batch, unless the commit needs it. `sent_at`
            # then stays as it is, because it times the batches.
            if progress.has_clients_until < now < due_at:
                self.next_batch_at = min(self.next_batch_at, due_at)
                if lacks_entries and self._is_needed(progress):
                    progress.sent_commit = self.commit_index
                    self._send_append(peer, progress, BATCH_ENTRIES)
                continue
            progress.sent_at, progress.sent_commit = now, self.commit_index
            if lacks_entries:
                self._send_append(peer, progress, BATCH_ENTRIES)
            else:
                self._announce_commit(peer)

    def _batch_due_at(self, progress: PeerProgress) -> float:
        """When a follower without clients gets what it lacks, unless a heartbeat comes first."""
        due_at = progress.sent_at + BATCH_SECONDS
        last_index = self.log.last_index
        held_index = min(progress.sent_commit, progress.next_index)
        if not progress.may_lag or last_index - held_index >= LAG_ENTRIES:
            return due_at
        if (
            self.commit_index == last_index
        ):  # No commit waits, so the next heartbeat is soon enough.
            return math.inf
        stalled_at = self._awaited_since + BATCH_SECONDS  # The fastest followers are late by then.
        return max(due_at, min(stalled_at, progress.sent_at + RACE_SECONDS))

    def _is_needed(self, progress: PeerProgress) -> bool:
        """Whether this follower must get new entries at once.

        This is true for the fastest followers, as many as the leader needs for a majority. It is
        also true for a follower whose vote does not count yet, and for all followers during a
        leadership transfer.
        """
        if self._transfer_to is not None or not progress.is_counted:
            return True
        if self.commit_index >= self.log.last_index:
            return False
        return progress in self._roster.fastest(self.configuration.votes_needed - 1)

    def _replicate_to(self, peer: str, progress: PeerProgress) -> None:
        if progress.next_index <= self.log.sendable_after:
            self._send_heartbeat(peer)
            self._hooks.needs_snapshot(peer)
            return
        progress.sent_commit = self.commit_index
        entries_max = BATCH_ENTRIES if self._lacks_entries(peer, progress) else 0
        self._send_append(peer, progress, entries_max)

    def _send_append(self, peer: str, progress: PeerProgress, entries_max: int) -> None:
        log = self.log
        try:
            entries = log.batch(progress.next_index, entries_max, BATCH_BYTES)
        except StorageError:
            logger.warning("the log cannot be read, so %s gets a snapshot instead", peer)
            self._hooks.log_damaged()
            return
        self.dispatch(
            peer,
            {
                "type": "append_entries",
                "term": self.term,
                "commit_index": progress.sent_commit,
                "prevLogIdx": progress.next_index - 1,
                "prevLogTerm": log.term_at(progress.next_index - 1),
                "entries": entries,
            },
        )
        progress.next_index += len(entries)

    def _send_heartbeat(self, peer: str) -> None:
        message = {"type": "heartbeat", "term": self.term, "round": self.round}
        self.dispatch(peer, message, is_urgent=True)

    def _announce_commit(self, peer: str) -> None:
        message = {"type": "committed", "term": self.term, "commit_index": self.commit_index}
        self.dispatch(peer, message)

    def _lacks_entries(self, peer: str, progress: PeerProgress) -> bool:
        """Whether *peer* lacks entries and flow control allows sending it some now."""
        return (
            self.log.sendable_after < progress.next_index <= self.log.last_index
            and progress.is_linked
            and progress.next_index - progress.match_index < FLIGHT_ENTRIES
            and not self._hooks.is_congested(peer)
        )

    # Incoming messages.

    def _rule_ack(self, peer: str, message: Message) -> bool:
        """Process an acknowledgement. pysyncobj would resend in-flight entries (defect D2)."""
        if message["from_term"] != self.term or not self.is_leader:
            # pysyncobj would accept an acknowledgement from another term (defect D13).
            return False
        progress = self._roster[peer]
        progress.may_lag = "may_lag" in message
        if message["reset"]:
            # A delayed rejection must not undo an acknowledgement from this term (defect D2).
            if message["next_node_idx"] <= progress.held_index:
                logger.warning(
                    "%s acknowledged entries up to %d, but now asks for entry %d: check its disk",
                    peer,
                    progress.held_index,
                    message["next_node_idx"],
                )
                progress.held_index = 0  # This prevents a repeated warning.
            progress.next_index = max(message["next_node_idx"], progress.match_index + 1)
            if progress.next_index > self.log.sendable_after:
                self.replicate_soon()
        else:
            if message["next_node_idx"] - 1 > progress.match_index:
                progress.matched_at = self.clock()
            progress.acknowledged(message["next_node_idx"] - 1)
            if progress.is_counted and self._roster.is_complete:
                self.set_match(progress.node, progress.match_index)
            else:
                self._push_matches()
        if progress.is_counted:
            self.note_reply(progress.node)
        return False

    def _is_idle(self, peer: str, ack: Message) -> bool:
        """Whether the engine can skip the tick after this acknowledgement.

        This is true of most acknowledgements: those of entries that are already committed, and
        those of empty appends.
        """
        if not self.is_leader:
            return True
        progress = self._roster[peer]
        return (
            not ack["reset"]
            and progress.match_index <= self.commit_index
            and progress.next_index > self.log.last_index
            and self._transfer_to is None
            and self.configuration.stage is Stage.FORMED
            and progress.is_counted
            and not self.is_changing
        )

    def _rule_entries_wanted(self, peer: str, _message: Message) -> bool:
        self.note_clients(peer)  # Covers the time until an acknowledgement without `may_lag`.
        self._roster[peer].may_lag = False
        return False

    def _rule_heartbeat_ack(self, peer: str, message: Message) -> bool:
        if message["from_term"] == self.term and self.is_leader:
            progress = self._roster[peer]
            progress.round = max(progress.round, message["round"])
            if progress.is_counted:
                self.note_reply(progress.node)
        return False

    def _confirmed_round(self) -> int:
        return self._roster.reached_by(self.configuration, self.round, lambda peer: peer.round)
