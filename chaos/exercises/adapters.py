"""Adapters that patch the Raft engine, so that simulated nodes follow a student's rule.

An adapter calls the student's function, and then rewrites the message or state that pysyncobj sees,
so that pysyncobj reaches the same decision. With Raft's correct rule, a run is therefore the same
as without the adapter. The exercises have no snapshots, lost disks or membership changes, so the
adapters do not handle these.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import Any

from quorate.chaos.exercises.arguments import Candidate, Entry, Follower, Leader, Request, Voter
from quorate.chaos.simulation.bugs.patching import constant, replace, replace_entry, wrap
from quorate.chaos.simulation.invariants.raft import Judge
from quorate.cluster.raft.engine import _RULES, Engine
from quorate.cluster.raft.interfaces import Message

# Takes the node's name and the student's two arguments. Returns None if the function has failed.
AskStudent = Callable[[str, Any, Any], Any]
Adapter = Callable[[ExitStack, AskStudent, Judge], None]
NO_TERM = -1  # It is older than every entry, and matches none.


def impose_votes(stack: ExitStack, ask: AskStudent, _judge: Judge) -> None:
    """Let the student decide votes and pre-votes."""

    def decide(engine: Engine, peer: str, message: Message) -> bool:
        """Return whether the student grants the vote, and rewrite *message* to match."""
        # A pre-vote is always for a later term, in which this node has not voted yet.
        voted_for = engine.log.getVotedForNodeId() if message["term"] == engine.term else None
        last_term, last_index = message["last_log_term"], message["last_log_index"]
        own_term, own_index = engine.end
        voter = Voter(voted_for, own_index, own_term)
        is_granted = bool(ask(engine.node_id, voter, Candidate(peer, last_index, last_term)))
        # Make the candidate's log look up to date if the vote is granted, and outdated if not.
        faked_end = max((last_term, last_index), engine.end) if is_granted else (NO_TERM, 0)
        message["last_log_term"], message["last_log_index"] = faked_end
        return is_granted

    def consider(original: Any, engine: Engine, peer: str, message: Message) -> None:
        decide(engine, peer, message)
        original(engine, peer, message)

    def process(original: Any, engine: Any, node: Any, message: Message) -> None:
        if message["type"] == "request_vote" and decide(engine, node.id, message):
            engine._SyncObj__votedForNodeId = None  # An earlier vote must not overrule the student.
        original(engine, node, message)

    wrap(stack, Engine, "_consider", consider)
    wrap(stack, Engine, "process", process)


def impose_appends(stack: ExitStack, ask: AskStudent, judge: Judge) -> None:
    """Let the student decide whether a follower accepts entries."""

    def rule(original: Any, engine: Engine, peer: str, message: Message) -> bool:
        log, previous = engine.log, message["prevLogIdx"]
        follower = Follower(engine.term, log.last_index, log.term_at)
        request = Request(message["term"], previous, message["prevLogTerm"])
        if not ask(engine.node_id, follower, request):
            message["prevLogTerm"] = NO_TERM  # A term that matches no entry forces a refusal.
        elif previous > log.last_index:  # The log cannot even represent the result.
            what = f"{engine.node_id} accepted what follows entry {previous}, which it lacks"
            judge.broken("a log has no gaps", what)
        else:
            # Make the request pass the engine's checks of the term and of the previous entry.
            message["term"] = max(message["term"], engine.term)
            message["prevLogTerm"] = log.term_at(previous)
        return bool(original(engine, peer, message))

    replace_entry(stack, _RULES, "append_entries", lambda original: partial(rule, original))
    # These safeguards go beyond Raft, and would overrule the student.
    replace(stack, Engine, "_check_applied", constant(None))
    replace(stack, Engine, "_replaces_committed", constant(False))


def impose_commits(stack: ExitStack, ask: AskStudent, judge: Judge) -> None:
    """Let the student decide which entries a leader commits."""
    # An entry on all nodes is safe in any term (Raft, §5.4.2).
    judge.commit_safety.is_strict = False

    def tick(original: Any, engine: Engine, seconds: float) -> None:
        if not engine.is_leader:
            original(engine, seconds)
            return
        log, matches = engine.log, engine._SyncObj__raftMatchIndex
        stored = {node.id: at for node, at in matches.items()} | {engine.node_id: log.last_index}
        for _, index, term in reversed(log[engine.commit_index + 1 - log.first_index :]):
            leader = Leader(engine.term, dict(sorted(stored.items())))
            if ask(engine.node_id, leader, Entry(index, term)):
                engine.commit(index)
                break
        # Without any copies to count, pysyncobj commits nothing more.
        engine._SyncObj__raftMatchIndex = dict.fromkeys(matches, 0)
        original(engine, seconds)
        engine._SyncObj__raftMatchIndex = matches

    wrap(stack, Engine, "doTick", tick)
