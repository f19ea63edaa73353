"""Planted bugs in consensus, log and disk: each violates one rule of docs/internals/raft.md."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Any

from quorate.base.errors import StorageDamaged
from quorate.chaos.simulation.bugs.patching import constant, planted, replace, replace_entry, wrap
from quorate.chaos.simulation.hosts.disk import Disk
from quorate.cluster.raft import segments
from quorate.cluster.raft.driver import Driver, _deliver
from quorate.cluster.raft.engine import _RULES, Engine
from quorate.cluster.raft.log import Log
from quorate.cluster.raft.membership import Configuration
from quorate.cluster.raft.segments import Replay


@planted("forget-votes", removes="a vote is durable before it is sent", profile="reborn-voters")
def _forget_votes(stack: ExitStack) -> None:
    def set_current_term(original: Any, self: Log, term: int, voted_for: str | None) -> None:
        count = len(self._records)
        original(self, term, voted_for)
        del self._records[count:]  # The vote stays in memory, but is never written.

    wrap(stack, Log, "setCurrentTerm", set_current_term)


@planted(
    "send-before-sync", removes="a message is sent only after the state that it reports is durable"
)
def _send_before_sync(stack: ExitStack) -> None:
    def flush(original: Any, self: Driver) -> None:
        outbox, self._outbox = self._outbox, []
        _deliver(outbox)
        original(self)

    wrap(stack, Driver, "_flush", flush)


@planted(
    "send-ahead-alone",
    removes="a leader that is a majority by itself syncs entries before it sends them",
    profile="outrun",
)
def _send_ahead_alone(stack: ExitStack) -> None:
    replace(stack, Engine, "may_send_early", lambda _original: property(lambda e: e.is_leader))


@planted("skip-the-fsync", removes="a batch of writes counts as durable only after it is synced")
def _skip_the_fsync(stack: ExitStack) -> None:
    replace(stack, Disk, "sync", constant(None))


@planted(
    "apply-beyond-durable",
    removes="an entry is applied only after it is on the local disk",
    profile="alone",
)
def _apply_beyond_durable(stack: ExitStack) -> None:
    replace(stack, Engine, "certain_index", lambda _original: property(lambda e: e.commit_index))


@planted(
    "truncate-without-conflict", removes="only a conflict truncates the log", profile="late-words"
)
def _truncate_without_conflict(stack: ExitStack) -> None:
    def strip(_original: Any, self: Engine, message: dict[str, Any]) -> None:
        self._keep_tail = False
        last_sent = message["prevLogIdx"] + len(message["entries"])
        message["commit_index"] = min(message["commit_index"], last_sent)

    wrap(stack, Engine, "_strip_matching_prefix", strip)


@planted(
    "commit-beyond-vouched",
    removes="a follower commits only entries that it knows to match the leader's log",
    profile="figure-eight",
)
def _commit_beyond_vouched(stack: ExitStack) -> None:
    def strip(original: Any, self: Engine, message: dict[str, Any]) -> None:
        commit = message["commit_index"]
        original(self, message)
        message["commit_index"] = commit  # Undo the limit that the original has set.

    wrap(stack, Engine, "_strip_matching_prefix", strip)


@planted(
    "acks-of-another-term",
    removes="an acknowledgement counts only in its own term",
    profile="late-words",
)
def _acks_of_another_term(stack: ExitStack) -> None:
    def make(original: Any) -> Any:
        def rule(self: Engine, peer: str, message: dict[str, Any]) -> bool:
            message["from_term"] = self.term
            return bool(original(self, peer, message))

        return rule

    replace_entry(stack, _RULES, "next_node_idx", make)


@planted(
    "votes-of-another-term", removes="a vote counts only in its own term", profile="late-words"
)
def _votes_of_another_term(stack: ExitStack) -> None:
    def make(original: Any) -> Any:
        def rule(self: Engine, peer: str, message: dict[str, Any]) -> bool:
            message["from_term"] = message["term"] = self.term
            return bool(original(self, peer, message))

        return rule

    replace_entry(stack, _RULES, "response_vote", make)


@planted(
    "vote-for-anyone",
    removes="a node does not vote for a candidate with an older log (Raft, §5.4.1)",
    profile="page-cache",
)
def _vote_for_anyone(stack: ExitStack) -> None:
    def make(original: Any) -> Any:
        def rule(self: Engine, peer: str, message: dict[str, Any]) -> bool:
            _command, _index, last_term = self.log[-1]
            message["last_log_term"] = last_term + 1  # The candidate's log now looks newer.
            return bool(original(self, peer, message))

        return rule

    replace_entry(stack, _RULES, "request_vote", make)
    replace_entry(stack, _RULES, "pre_vote", make)


@planted(
    "commit-of-an-earlier-term",
    removes="a leader counts replicas only for entries of its own term (Raft, §5.4.2)",
    profile="figure-eight",
)
def _commit_of_an_earlier_term(stack: ExitStack) -> None:
    def get_entries(
        original: Any, self: Engine, first: int, count: Any = None, size: Any = None
    ) -> Any:
        entries = original(self, first, count, size)
        if count != 1:  # pysyncobj reads one entry to check its term before it commits.
            return entries
        # Pretend that the entries are from the leader's own term.
        return [(command, index, self.term) for command, index, _ in entries]

    wrap(stack, Engine, "_SyncObj__getEntries", get_entries)


@planted(
    "stale-terms-unanswered",
    removes="a message of an old term is answered with the current term",
    profile="estranged-heirs",
)
def _stale_terms_unanswered(stack: ExitStack) -> None:
    replace(stack, Engine, "_reject_stale", constant(None))


@planted(
    "one-step-backtracking",
    removes="after a mismatch the leader resends at once, from the last entry that can match",
    profile="long-tails",
)
def _one_step_backtracking(stack: ExitStack) -> None:
    def send_next_index(_original: Any, self: Engine, node: Any, **kwargs: Any) -> None:
        next_index = kwargs.get("nextNodeIdx")
        if next_index is None:
            next_index = self.log.last_index + 1
        is_reset = bool(kwargs.get("reset"))
        self.dispatch(
            node.id, {"type": "next_node_idx", "next_node_idx": next_index, "reset": is_reset}
        )

    wrap(stack, Engine, "_SyncObj__sendNextNodeIdx", send_next_index)
    replace(stack, Engine, "replicate_soon", constant(None))


@planted(
    "leader-never-falls-back",
    removes="a leader without a majority steps down in time",
    profile="long-tails",
)
def _leader_never_falls_back(stack: ExitStack) -> None:
    def tick(original: Any, self: Engine) -> None:
        now = self.clock()
        for node in self._SyncObj__lastResponseTime:
            self._SyncObj__lastResponseTime[node] = now
        original(self)

    wrap(stack, Engine, "tick", tick)


@planted(
    "no-pre-vote",
    removes="a candidate runs a pre-vote before it raises its term (§9.6)",
    profile="estranged",
)
def _no_pre_vote(stack: ExitStack) -> None:
    def check_election_timeout(self: Engine) -> None:
        if not self.is_leader and self.election_deadline <= self.clock() and self.is_member:
            self._campaign()

    replace(stack, Engine, "_check_election_timeout", lambda _original: check_election_timeout)


@planted(
    "no-stickiness",
    removes="a node in contact with a leader grants no votes (§4.2.3)",
    profile="estranged",
)
def _no_stickiness(stack: ExitStack) -> None:
    wrap(stack, Engine, "_hears_a_leader", lambda _original, self: self.is_leader)


@planted(
    "wiped-disk-votes",
    removes="a member with a new disk must catch up before it votes or counts towards a majority",
)
def _wiped_disk_votes(stack: ExitStack) -> None:
    def counts(_original: Any, self: Configuration, node_id: str, incarnation: str) -> bool:  # noqa: ARG001
        return self.member(node_id) is not None

    wrap(stack, Configuration, "counts", counts)


@planted(
    "snapshot-commits-the-log",
    removes="installing a snapshot commits no entries after it",
    profile="short-logs",
)
def _snapshot_commits_the_log(stack: ExitStack) -> None:
    def installed(original: Any, self: Engine, index: int, term: int, configuration: Any) -> None:
        kept = self.log[:]
        original(self, index, term, configuration)
        if self.log.last_index == index:
            for command, at, of_term in kept:
                if at > index and at == self.log.last_index + 1:
                    self.log.add(command, at, of_term)
        self._SyncObj__raftCommitIndex = self.log.last_index

    wrap(stack, Engine, "installed", installed)


@planted(
    "snapshot-clears-the-log",
    removes="log entries that extend an installed snapshot are kept",
    profile="corrupted",  # A node that heals installs a snapshot although its log is complete.
)
def _snapshot_clears_the_log(stack: ExitStack) -> None:
    def installed(original: Any, self: Engine, index: int, term: int, configuration: Any) -> None:
        self.log.restart_at(index, term)
        original(self, index, term, configuration)

    wrap(stack, Engine, "installed", installed)


@planted(
    "damage-is-cut",
    removes="a complete record with a wrong checksum is damage, not a torn write",
    profile="bit-rot",
)
def _damage_is_cut(stack: ExitStack) -> None:
    def frame_body(original: Any, self: Replay, *args: Any, **kwargs: Any) -> Any:
        try:
            return original(self, *args, **kwargs)
        except StorageDamaged:
            return None

    wrap(stack, Replay, "_frame_body", frame_body)


@planted("tear-is-kept", removes="a torn record is removed before anything is appended")
def _tear_is_kept(stack: ExitStack) -> None:
    replace(stack, segments, "write_file", constant(None))


@planted(
    "read-back-is-durable",
    removes="log data read at startup is rewritten and synced before it counts as durable",
    profile="page-cache",
)
def _read_back_is_durable(stack: ExitStack) -> None:
    def write_file(_original: Any, storage: Any, name: str, content: bytes) -> None:
        file = storage._disk.files[name]
        del file.content[len(content) :]
        file.durable_bytes = min(file.durable_bytes, len(content))

    wrap(stack, segments, "write_file", write_file)
