"""What a follower accepts from its leader: entries, commits, heartbeats, and a snapshot's position.

pysyncobj would truncate entries that it must keep, and commit entries too early. To prevent this,
every append message is rewritten here (defects D1, D2, D4 and D11 in `raft.md`). Builds on
`elections.py`.
"""

from __future__ import annotations

import math

from quorate.base.crash_points import reach
from quorate.base.errors import BrokenPromise
from quorate.cluster.raft.elections import Elector
from quorate.cluster.raft.interfaces import EngineSettings, Message
from quorate.cluster.raft.membership import Configuration

WANTED_HEARTBEATS = 10  # How many heartbeat intervals a call of `want_entries` stays in effect.


class Follower(Elector):
    """The part of the engine that follows a leader."""

    def __init__(self, settings: EngineSettings) -> None:
        self._keep_tail = False  # Whether `truncate` must ignore the append that is in progress.
        # (term, index): this log is known to match the log of that term's leader up to the index.
        self._matched = (0, 0)
        self._conflict_term = 0  # The newest term whose leader's log has conflicted with this log.
        self._wanted_until = -math.inf
        super().__init__(settings)

    @property
    def is_watched(self) -> bool:
        """Whether `want_entries` was called recently."""
        return self.clock() < self._wanted_until

    def want_entries(self) -> None:
        """Ask the leader not to delay entries until a heartbeat, because a client is watching."""
        now = self.clock()
        if now >= self._wanted_until and self.leader is not None and not self.is_leader:
            self.dispatch(self.leader, {"type": "entries_wanted"}, is_urgent=True)
        self._wanted_until = now + WANTED_HEARTBEATS * self.timing.heartbeat

    def installed(self, index: int, term: int, configuration: Configuration) -> None:
        """Continue from a snapshot that was just installed, and tell the leader.

        Entries of the log that follow the snapshot are kept (defect D4). The commit index advances
        only to the end of the snapshot, even if the log has later entries (defect D1).
        """
        if self.log.term_at(index) != term:
            self.log.restart_at(index, term)
        reach("engine.log_restarted")
        self._base = configuration.joined_by(self._base.members)
        self._matched = (0, 0)
        self.jump(index)
        self._adopt_configuration()
        self.confirm_snapshot(index)

    def confirm_snapshot(self, index: int) -> None:
        """Tell the leader that this node has everything up to *index*, which is committed."""
        if self.leader is not None and not self.is_leader:
            self.dispatch(
                self.leader, {"type": "next_node_idx", "next_node_idx": index + 1, "reset": False}
            )

    # Incoming messages.

    def _rule_append(self, peer: str, message: Message) -> bool:
        """Check and rewrite an append. Like each `_rule_…`, return whether pysyncobj gets it."""
        if message["term"] < self.term:
            self._reject_stale(peer)
            return False
        if message["term"] > self.term:
            self.step_down(message["term"])
        self._heard_the_leader()
        message["entries"] = [tuple(entry) for entry in message["entries"]]
        self._check_applied(message)
        self._strip_matching_prefix(message)
        if self._replaces_committed(message):
            self._matched = (0, 0)
            self._hooks.entries_contradicted(message["prevLogIdx"] + 1)
            return False
        return True

    def _check_applied(self, message: Message) -> None:
        """Stop if the leader's log differs from entries that this node's state may contain.

        Raises:
            BrokenPromise: the leader's log contradicts a committed entry.
        """
        if message["prevLogIdx"] > self.commit_index:
            return
        log, entries = self.log, message["entries"]
        # If two logs have the same entry, they also have the same entries before it.
        count = min(len(entries), self.commit_index - message["prevLogIdx"])
        index = message["prevLogIdx"] + count
        if count:
            _, _, term = entries[count - 1]
        else:
            term = message["prevLogTerm"]
        if index < log.first_index:
            # The entry is only in the snapshot, so its term is at most that of the first entry.
            _, _, first_term = log[0]
            is_contradicted = term > first_term
        else:
            is_contradicted = term != log.term_at(index)
        if is_contradicted:
            raise BrokenPromise(
                f"ACKNOWLEDGED TASKS ARE LOST: the leader of term {message['term']} contradicts "
                f"entry {index}, but entries up to {self.commit_index} are committed. This node's "
                "data directory still has the tasks. Move it away, start the node again, and run: "
                "quorate resubmit DIRECTORY"
            )

    def _replaces_committed(self, message: Message) -> bool:
        """Whether the rewritten *message* would remove an entry that is known to be committed."""
        committed, previous = self.memory.committed, message["prevLogIdx"]
        return (
            previous < min(committed.log_index, self.log.last_index)
            and bool(message["entries"])
            and message["term"] >= committed.term
            and self.log.term_at(previous) == message["prevLogTerm"]
        )

    def _strip_matching_prefix(self, message: Message) -> None:
        """Rewrite an append message so that it omits the entries that this node already has.

        This prevents the truncation of acknowledged entries (defect D2).

        pysyncobj deletes all entries after `prevLogIdx`, even those that match, so a delayed append
        would remove entries that a majority relies on. pysyncobj also commits up to the end of this
        node's log, although only the entries up to the last one in the message are known to match
        the leader's log (Raft, figure 2).
        """
        self._keep_tail = False  # This method also updates `_matched` and `_conflict_term`.
        log, entries = self.log, message["entries"]
        # The entries before `first_index` were compacted into a snapshot.
        if message["prevLogIdx"] < log.first_index:
            entries = [entry for entry in entries if entry[1] > log.first_index]
            if not entries or entries[0][1] != log.first_index + 1:
                return
            message["prevLogIdx"] = log.first_index
            message["prevLogTerm"] = log.term_at(log.first_index)
        previous, previous_term = message["prevLogIdx"], message["prevLogTerm"]
        if log.term_at(previous) != previous_term:
            if previous <= log.last_index:
                self._conflict_term = message["term"]
            return  # pysyncobj rejects the append and truncates nothing.
        matched = previous + len(entries)
        self._matched = max(self._matched, (message["term"], matched))
        present_count = 0
        for _, index, term in entries:
            if log.term_at(index) != term:
                break
            present_count += 1
            previous, previous_term = index, term
        message["entries"] = new = entries[present_count:]
        message["prevLogIdx"], message["prevLogTerm"] = previous, previous_term
        message["commit_index"] = min(message["commit_index"], matched)
        self._keep_tail = not new  # All entries match, so the rest of this log does not conflict.

    def _rule_heartbeat(self, peer: str, message: Message) -> bool:
        if message["term"] < self.term:
            self._reject_stale(peer)
            return False
        if message["term"] > self.term or self.is_candidate:
            self.step_down(message["term"])
        self._heard_the_leader()
        self.follow(self._roster[peer].node)
        reply = {"type": "heartbeat_ack", "round": message["round"]}
        self.dispatch(peer, reply, is_urgent=True)
        return False

    def _rule_committed(self, _peer: str, message: Message) -> bool:
        """Process a commit index that the leader sent without entries. Sends no reply.

        Commits only entries that are known to match the leader's log.
        """
        term, matched = self._matched
        if message["term"] == self.term == term and not self.is_leader:
            self._heard_the_leader()
            self.commit(min(message["commit_index"], matched, self.log.last_index))
        return False

    # pysyncobj calls these methods instead of its own implementations (see `Rules`).

    def truncate(self, index: int) -> None:
        """Delete the entries from *index* on, but only if they conflict with the leader's log.

        This prevents defect D2 in `docs/internals/raft.md`.
        """
        if not self._keep_tail:
            reach("engine.before_truncation")
            self.log.deleteEntriesFrom(index - self.log.first_index)

    def reply_to_append(self, peer: str, next_index: int | None) -> None:
        """Reply to an append.

        If the logs conflict, ask for all entries after this node's commit index (defect D11). If
        this log may only be shorter, ask for those after its end: after a restart, the commit index
        is so old that the leader might have to send a snapshot.
        """
        is_reset = next_index is None
        if next_index is None:
            held = self.commit_index if self._conflict_term == self.term else self.log.last_index
            next_index = max(held, self.log.first_index) + 1
        reply = {"type": "next_node_idx", "next_node_idx": next_index, "reset": is_reset}
        if not is_reset and self.clock() >= self._wanted_until:
            reply["may_lag"] = True
        self.dispatch(peer, reply)
