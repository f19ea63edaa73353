"""Checks across nodes: equal states, one leader per term, and logs that agree.

These are Raft's own properties (Ongaro and Ousterhout, 2014, figure 3): election safety, log
matching and state machine safety. Equal states also require a deterministic state machine.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Sequence

from quorate.chaos.checkers.evidence import (
    ENDED,
    EVERYONE,
    REPLACED,
    STOPPED,
    Entry,
    Evidence,
    Observation,
)
from quorate.chaos.checkers.verdicts import Verdict, broken, held, inconclusive
from quorate.cluster.agreement.trouble import Kind

# A node shows a new term at once, but the term may take this long to reach the node's disk.
STORE_SECONDS = 2.0


def replicas(evidence: Evidence) -> Verdict:
    """Nodes that have applied the same log index have identical states."""
    first: dict[int, Observation] = {}
    compared = 0
    for current in evidence.observations:
        if current.trouble == Kind.HALTED:
            continue  # It has applied only a part of its last entry, and has no hash for that.
        earlier = first.setdefault(current.applied_index, current)
        if earlier.node != current.node:
            compared += 1
        # Compare two observations of the same node too, since it may have restarted between them.
        if earlier.state_hash != current.state_hash:
            nodes = f"{earlier.node} and {current.node}"
            why = f"{nodes} had different states at index {current.applied_index}"
            return broken(compared, why, earlier, current)
    if not compared:
        return inconclusive(0, "no two nodes were seen at the same applied index")
    return held(compared)


def raft(evidence: Evidence) -> Verdict:
    """Each term has at most one leader, logs agree, and only disk loss can lower a stored term."""
    leaders: dict[tuple[int, int], Observation] = {}  # By (number of restores so far, term).
    by_node: dict[str, list[Observation]] = defaultdict(list)
    checked = 0
    for current in evidence.observations:
        checked += 1
        earlier = by_node[current.node]
        if earlier and current.term < earlier[-1].term:
            if before := _find_forgotten_term(evidence, earlier, current):
                why = f"{current.node} went back from term {before.term} to {current.term}"
                return broken(checked, why, before, current)
            # The node was allowed to lose the higher terms, so it need not know them from now on.
            earlier[:] = [past for past in earlier if past.term <= current.term]
        earlier.append(current)
        if current.role == "leader":
            restores = bisect_left(evidence.restores, current.at)
            leader = leaders.setdefault((restores, current.term), current)
            if leader.node != current.node:
                why = f"{leader.node} and {current.node} both led term {current.term}"
                return broken(checked, why, leader, current)
    disagreement = _find_log_conflict(evidence)
    if disagreement is not None:
        return disagreement
    entries = sum(map(len, evidence.logs.values()))
    if not checked and not entries:
        return inconclusive(0, "no node was observed")
    return held(checked + entries, f"terms with a leader: {len(leaders)}")


def _find_forgotten_term(
    evidence: Evidence, earlier: Sequence[Observation], after: Observation
) -> Observation | None:
    """Return an *earlier* observation of a term that the node must still know at *after*."""
    for before in reversed(earlier):
        if before.term > after.term and _stays_stored(evidence, before, after):
            return before
    return None


def _stays_stored(evidence: Evidence, before: Observation, after: Observation) -> bool:
    """Whether the term that the node showed *before* must be on its disk at *after*.

    A node that is killed may lose a term that it was still writing, also several times in a row. It
    has not acted in such a term, because it sends no message until the term is on disk. So a
    leader's term is stored, unless it is the only member, which wins without a message.
    """
    if _has_lost_disk(evidence, before, after):
        return False
    if before.role == "leader" and not before.is_only_member:
        return True
    return not any(
        fault.target in (after.node, EVERYONE)
        and (ENDED in fault.bites or REPLACED in fault.bites)
        and fault.injected <= after.at
        and before.at <= fault.healed
        and _running_seconds(evidence, before, fault.injected) < STORE_SECONDS
        for fault in evidence.faults
    )


def _running_seconds(evidence: Evidence, since: Observation, until: float) -> float:
    """How long the node ran between an observation and *until*. A frozen node stores nothing."""
    frozen = sum(
        max(0.0, min(fault.healed, until) - max(fault.injected, since.at))
        for fault in evidence.faults
        if fault.target == since.node and STOPPED in fault.bites
    )
    return until - since.at - frozen


def _has_lost_disk(evidence: Evidence, before: Observation, after: Observation) -> bool:
    """Whether the node restarted with an empty disk in between, which may lower its term."""
    return any(
        node == after.node and before.at <= at <= after.at for node, at in evidence.begun_anew
    )


def _find_log_conflict(evidence: Evidence) -> Verdict | None:
    """Find two logs with different entries at the same index and term."""
    merged: dict[tuple[int, int], tuple[str, Entry]] = {}
    for node, log in evidence.logs.items():
        for entry in log:
            first_node, first_entry = merged.setdefault((entry.index, entry.term), (node, entry))
            if first_entry.command != entry.command:
                place = f"index {entry.index} in term {entry.term}"
                why = f"{first_node} and {node} have different entries at {place}"
                return broken(len(merged), why, first_entry, entry)
    return None
