"""A node's Raft state at one moment, and its changes and messages in words. Changes no node."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import groupby
from operator import itemgetter
from typing import NamedTuple

from quorate.chaos.lab.observer import term_change
from quorate.chaos.simulation.hosts.node import SimulatedNode
from quorate.chaos.simulation.invariants.raft import engine_of
from quorate.cluster.raft.interfaces import Message

DOWN = "down"


class View(NamedTuple):
    """The state of a node. A node that is down keeps the values that it had last."""

    role: str = DOWN
    term: int = 0
    voted_for: str | None = None
    log: tuple[tuple[int, int, int], ...] = ()  # Each is a first index, a last index and a term.
    commit_index: int = 0
    durable_index: int = 0
    is_frozen: bool = False
    is_voter: bool = True

    def terms(self) -> dict[int, int]:
        """The term of each entry, by index."""
        return {at: term for first, last, term in self.log for at in range(first, last + 1)}

    @property
    def summary(self) -> str:
        """The term, the vote and the end of the log, in words."""
        vote = f"a vote for {self.voted_for}" if self.voted_for else "no vote"
        return f"term {self.term}, {vote}, and a log up to {self.last_entry}"

    @property
    def last_entry(self) -> str:
        """The end of the log, in words."""
        _, index, term = self.log[-1]
        return f"entry {index} of term {term}"


class Change(NamedTuple):
    """What a node has done, to be read after its name."""

    text: str
    indexes: range = range(0)  # The entries that it concerns.
    is_major: bool = True


def view_of(node: SimulatedNode, before: View) -> View:
    """The present state of *node*."""
    engine = engine_of(node)
    if engine is None:
        return before._replace(role=DOWN, is_frozen=False)
    log, runs = engine.log, before.log
    # Grouping the whole log is slow, so keep the former runs if their ends and terms still match.
    ends = (runs[0][0], runs[-1][1]) if runs else None
    is_unchanged = ends == (log.first_index, log.last_index) and all(
        log.term_at(first) == log.term_at(last) == term for first, last, term in runs
    )
    if not is_unchanged:
        # Log entries are tuples of command, index and term. Each run has the entries of one term.
        groups = ((term, list(group)) for term, group in groupby(log[:], itemgetter(2)))
        runs = tuple((group[0][1], group[-1][1], term) for term, group in groups)
    other_role = "candidate" if engine.is_candidate else "follower"
    return View(
        role="leader" if engine.is_leader else other_role,
        term=engine.term,
        voted_for=log.getVotedForNodeId(),
        log=runs,
        commit_index=engine.commit_index,
        durable_index=log.durable_index,
        is_frozen=node.process is not None and not (node.process.can_run or node.process.is_dead),
        is_voter=engine.is_member,
    )


def changes(before: View, after: View) -> Iterator[Change]:
    """Describe the differences. The judge reports when a node starts, ends, leads or steps down."""
    if after.role == DOWN or not before.log:
        return
    if before.role == DOWN:
        yield Change(f"starts with {after.summary}. It must learn the commit index again")
        if before.summary != after.summary:
            harm = "A node may lose only what it has not yet confirmed to another"
            yield Change(f"had gone down with {before.summary}. {harm}")
        return
    if before.is_frozen and not after.is_frozen:
        yield Change("is no longer frozen")
    yield from map(Change, _election_changes(before, after))
    if after.log != before.log:
        yield from _log_changes(before.terms(), after.terms())
    if committed := range(before.commit_index + 1, after.commit_index + 1):
        yield Change(f"commits {entries(committed)}", committed, is_major=False)


def _election_changes(before: View, after: View) -> Iterator[str]:
    if after.term != before.term and after.role == "candidate":
        yield f"becomes a candidate in term {after.term}, and votes for itself"
    elif after.voted_for and (after.term, after.voted_for) != (before.term, before.voted_for):
        log_end = f"Its own log ends with {after.last_entry}"
        yield f"votes for {after.voted_for} in term {after.term}. {log_end}"
    elif after.term != before.term:
        yield term_change(before.term, after.term)
    if after.role == "leader" and before.role != "leader":
        yield "wins the election"


def _log_changes(old: dict[int, int], new: dict[int, int]) -> Iterator[Change]:
    first = min(new)
    if first > min(old):
        yield Change(f"replaces the entries before {first} with a snapshot", is_major=False)
    for verb, log, other in (("deletes", old, new), ("appends", new, old)):
        differing = (at for at in log if at > first and log[at] != other.get(at))
        for term, group in groupby(differing, log.get):
            indexes = list(group)
            span = range(indexes[0], indexes[-1] + 1)
            yield Change(f"{verb} {entries(span)} of term {term}", span, is_major=verb == "deletes")


def entries(indexes: range) -> str:
    """`entry 7`, or `entries 7 to 9`."""
    return f"entry {indexes[0]}" if len(indexes) == 1 else f"entries {indexes[0]} to {indexes[-1]}"


_MY_LOG = "My log ends with entry {last_log_index} of term {last_log_term}."
_AFTER = "your entry {prevLogIdx} of term {prevLogTerm}. My commit index is {commit_index}."
MESSAGES = {
    "append_entries": "Heartbeat: nothing new after " + _AFTER,
    "next_node_idx": "Rejected. Send me the entries from {next_node_idx} on.",
    "committed": "My commit index is {commit_index}.",
    "entries_wanted": "Send me new entries without delay.",
    "heartbeat": "Heartbeat: I still lead.",
    "heartbeat_ack": "I got your heartbeat.",
    "pre_vote": "Pre-vote: would you vote for me in term {term}? " + _MY_LOG,
    "pre_vote_granted": "Pre-vote: I would vote for you in term {term}.",
    "request_vote": "Vote for me in term {term}. " + _MY_LOG,
    "response_vote": "You have my vote in term {term}.",
    "campaign": "I hand over to you: start an election now.",
    "stale_term": "Your term is over.",
}


def message_in_words(message: Message) -> str:
    """What a Raft message says, in the voice of its sender."""
    if sent := message.get("entries"):
        span = range(sent[0][1], sent[-1][1] + 1)
        return f"Append {entries(span)} after {_AFTER.format_map(message)}"
    if message["type"] == "next_node_idx" and not message["reset"]:
        return f"I have stored your log up to entry {message['next_node_idx'] - 1}."
    return MESSAGES[message["type"]].format_map(message)
