"""Gives simulated followers the log and the commit index that a student's function returns.

A wrong log may do its harm many steps later, or only after a further fault. So each result is
checked at once against what other nodes rely on, and the replay ends at the call that was wrong.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any, cast

from quorate.chaos.exercises.adapters import NO_TERM, AskStudent
from quorate.chaos.exercises.arguments import AppendEntries, FollowerLog, Terms
from quorate.chaos.simulation.bugs.patching import wrap
from quorate.chaos.simulation.invariants.raft import Judge
from quorate.cluster.raft.engine import Engine
from quorate.cluster.raft.interfaces import Message

CONFIRMS = "a follower has what it confirms"
KEEPS = "a follower keeps what others rely on"
COMMITS = "a follower commits only what the leader has committed"
NOT_STORED = "A node cannot store that, so the replay shows its log before the call"
Findings = Iterator[tuple[str, str]]  # Broken promises, and what the node has done.


def read_result(result: object) -> tuple[Terms, int] | None:
    """Return a copy of what the student's function has returned.

    Raises:
        TypeError: it has another form.
    """
    match result:
        case None:
            return None
        case ([*log], int(commit_index)) if all(isinstance(term, int) for term in log):
            return Terms(cast("list[int]", log)), commit_index
    raise TypeError


def impose_logs(stack: ExitStack, ask: AskStudent, judge: Judge) -> None:
    """Let the student decide what a request does to a follower's log and commit index."""

    def refuse(original: Any, engine: Engine, message: Message) -> None:
        message["prevLogTerm"] = NO_TERM
        original(engine, message)

    def rewrite(original: Any, engine: Engine, message: Message) -> None:
        result = ask(engine.node_id, _follower(engine), _request(message))
        if result is None:
            refuse(original, engine, message)
            return
        log, commit_index = result
        new = FollowerLog(log, commit_index)
        request = _request(message)  # A new copy: the student may have changed the first one.
        findings = [
            *_check_confirmed(log, request),
            *_check_changed(log, request, engine, judge),
            *_check_committed(new, request, engine, judge),
        ]
        if findings and not _can_store(new, engine, request):
            promise, what = findings[0]
            judge.broken(promise, f"{engine.node_id} {what}. {NOT_STORED}")
            refuse(original, engine, message)
            return
        _store(log, engine, message)  # Even a wrong log, because the replay must show it.
        if findings:
            promise, what = findings[0]
            judge.broken(promise, f"{engine.node_id} {what}")
        original(engine, message)  # It finds nothing new, so pysyncobj only confirms and commits.
        message["commit_index"] = commit_index  # pysyncobj reads it after this function returns.

    def announce_commit(_original: Any, engine: Engine, peer: str) -> None:
        """Send a heartbeat, as in the paper. Quorate's shorter message would bypass the student."""
        engine._send_append(peer, engine._roster[peer], 0)

    wrap(stack, Engine, "_strip_matching_prefix", rewrite)
    wrap(stack, Engine, "_announce_commit", announce_commit)


def _follower(engine: Engine) -> FollowerLog:
    # Indexes begin at 1, so the student's log has a placeholder at position 0.
    return FollowerLog(Terms([0, *(term for _, _, term in engine.log[:])]), engine.commit_index)


def _request(message: Message) -> AppendEntries:
    terms = Terms(term for _, _, term in message["entries"])
    previous = message["prevLogIdx"], message["prevLogTerm"]
    return AppendEntries(*previous, terms, message["commit_index"])


def _first_change(engine: Engine, log: list[int]) -> int:
    """The first index at which *log* differs from the node's log, or at which one of them ends."""
    index = 1
    while index < len(log) and log[index] == engine.log.term_at(index):
        index += 1
    return index


def _can_store(new: FollowerLog, engine: Engine, request: AppendEntries) -> bool:
    """Whether *new* keeps entry 1, adds only the request's entries, and commits within its log."""
    first = _first_change(engine, new.log)
    offered = dict(enumerate(request.entries, request.previous_index + 1))
    is_offered = all(offered.get(index) == new.log[index] for index in range(first, len(new.log)))
    return first > 1 and is_offered and new.commit_index < len(new.log)


def _store(log: list[int], engine: Engine, message: Message) -> None:
    first = _first_change(engine, log)
    engine.log.deleteEntriesFrom(first - engine.log.first_index)
    for command, index, term in message["entries"]:
        if first <= index < len(log):
            engine.log.add(command, index, term)


def _check_confirmed(log: list[int], request: AppendEntries) -> Findings:
    """Find entries that accepting *request* confirms, but that the new *log* lacks."""
    kind = "request" if request.entries else "heartbeat"
    for index, term in enumerate([request.previous_term, *request.entries], request.previous_index):
        if log[index : index + 1] != [term]:
            actual = f"its own has term {log[index]}" if index < len(log) else "its log is shorter"
            what = f"accepted a {kind}, and so confirmed entry {index} of term {term}"
            yield CONFIRMS, f"{what}, but {actual}"


def _check_changed(
    log: list[int], request: AppendEntries, engine: Engine, judge: Judge
) -> Findings:
    """Find entries that the new *log* wrongly deletes, keeps or adds."""
    first = _first_change(engine, log)
    confirmed_in_term, confirmed_index = engine._matched
    if (term := engine.log.term_at(first)) is not None:
        deleted, applied = f"deleted entry {first} of term {term}", judge.ledger.get(first)
        if first <= engine.commit_index or (applied is not None and applied.term == term):
            yield KEEPS, f"{deleted}, which is committed"
        elif confirmed_in_term == engine.term and first <= confirmed_index:
            yield KEEPS, f"{deleted}, which it had confirmed to this leader"
    for index in range(first, len(log)):
        if 0 < index - request.previous_index <= len(request.entries):
            continue  # The request covers this index, so `_check_confirmed` checks it.
        entry = f"entry {index} of term {log[index]}"
        if log[index] == engine.log.term_at(index):
            yield "log matching", f"replaced entry {first}, but kept its old {entry} after it"
        else:
            yield "log matching", f"added {entry}, although the request has no such entry"


def _check_committed(
    new: FollowerLog, request: AppendEntries, engine: Engine, judge: Judge
) -> Findings:
    log, commit_index = new.log, new.commit_index
    if commit_index >= len(log):
        yield COMMITS, f"committed up to {commit_index}, but its log ends at {len(log) - 1}"
        return
    for index in range(engine.commit_index + 1, commit_index + 1):
        what, applied = f"committed entry {index} of term {log[index]}", judge.ledger.get(index)
        if applied is not None and applied.term != log[index]:
            yield COMMITS, f"{what}, but the committed entry at this index has term {applied.term}"
        elif applied is None and index > request.commit_index:
            yield COMMITS, f"{what}, but the leader's commit index is {request.commit_index}"
