"""Checks a finished run: compares the clients' history with the merged log of all nodes.

The applied log is replayed on a separate state machine, so that every reply to a client can be
compared with the correct one. The functions in this module use only the recorded data, not the
running simulation.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from itertools import accumulate
from operator import attrgetter
from typing import Any, NamedTuple

from quorate.base.values.events import Event
from quorate.chaos.simulation.clients.clients import tag_of
from quorate.chaos.simulation.history import Attempt, Outcome, RequestKind
from quorate.chaos.simulation.invariants.entries import (
    EntryResult,
    Finding,
    LoadedInvariants,
    Replies,
    apply_entry,
)
from quorate.chaos.simulation.invariants.raft import Applied
from quorate.chaos.simulation.workload_catalogue import WORKLOADS
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.read_only.searches.queries import TaskPage
from quorate.cluster.state_machine.tasks.commands import Accepted, Complete, Fail


class Replayed(NamedTuple):
    """The results of replaying the merged log."""

    # For each tag (the id of a client's write attempt), the indexes of the entries that contain it.
    positions: Mapping[str, list[int]]
    replies: Mapping[str, Any]  # For each tag, the reply to the first command with that tag.
    events: Sequence[Event]
    # The correct result of each read, keyed by its position in the list of reads.
    results: Mapping[int, Any]
    machine: StateMachine
    accepted: Sequence[AcceptedOutcome]
    entry_replies: Mapping[int, Replies]  # The commands of each entry with their replies, by index.
    broken: Sequence[Finding]  # Violations found during the replay.


class AcceptedOutcome(NamedTuple):
    """An accepted `Complete` or `Fail` command, and the lease tokens that were valid for it.

    `newest` holds the task's newest token before the command's log entry, and after it.
    """

    command: Complete | Fail
    newest: tuple[int, ...]


def judge_history(
    ledger: Mapping[int, Applied], attempts: Sequence[Attempt], *, seconds: float
) -> list[Finding]:
    """Return all contradictions between the history and the log. The run lasted *seconds*."""
    indexes = range(min(ledger, default=1), max(ledger, default=0))
    if holes := [index for index in indexes if index not in ledger]:
        return [("the applied log has no gaps", f"no node applied entry {holes[0]}")]
    succeeded = (attempt for attempt in attempts if attempt.outcome is Outcome.OK)
    reads = [attempt for attempt in succeeded if attempt.kind is not RequestKind.WRITE]
    replayed = replay(ledger, reads)
    return [
        *_check_writes(ledger, attempts, replayed),
        *_check_reads(reads, replayed),
        *_check_order(attempts),
        *_check_sessions(attempts),
        *_check_leases(replayed),
        *_check_fences(replayed),
        *_check_time(replayed, seconds),
        *replayed.broken,
        *(finding for workload in WORKLOADS for finding in workload.after_replay(replayed, reads)),
    ]


def replay(ledger: Mapping[int, Applied], reads: Sequence[Attempt]) -> Replayed:
    """Apply the merged log to a new state machine, and repeat each read at its log index."""
    machine = StateMachine()
    invariants = LoadedInvariants(machine)
    readers = [kind(machine) for workload in WORKLOADS for kind in workload.read_invariants]
    entry_replies: dict[int, Replies] = {}
    broken: list[Finding] = []
    positions: dict[str, list[int]] = defaultdict(list)
    replies: dict[str, Any] = {}
    events: list[Event] = []
    accepted: list[AcceptedOutcome] = []
    tokens: dict[str | None, int] = {}  # The newest lease token of each task.
    results: dict[int, Any] = {}
    waiting: dict[int, list[int]] = defaultdict(list)  # By log index, the positions in *reads*.
    for number, read in enumerate(reads):
        waiting[read.index].append(number)
    for index in sorted(ledger):
        applied = ledger[index]
        if applied.command is not None:
            invariants.before()
            result = apply_entry(machine, index, applied)
            for reader in readers:
                broken += reader.after(result.replies, result.events)
            broken += invariants.after(index, result.replies, result.events)
            entry_replies[index] = result.replies
            events += result.events
            accepted += _accepted_outcomes(result, tokens)
            for tag, reply in result.tagged():
                positions[tag].append(index)
                replies.setdefault(tag, reply)
        for number in waiting.get(index, ()):
            results[number] = machine.answer(reads[number].request)
            for reader in readers:
                broken += reader.read(reads[number])
    for reader in readers:
        broken += reader.finished()
    return Replayed(positions, replies, events, results, machine, accepted, entry_replies, broken)


def events_of(ledger: Mapping[int, Applied]) -> list[Event]:
    """Return the events of the merged log, without checking anything."""
    machine = StateMachine()
    return [
        event
        for index, applied in sorted(ledger.items())
        if applied.command is not None
        for event in apply_entry(machine, index, applied).events
    ]


def _accepted_outcomes(
    result: EntryResult, tokens: dict[str | None, int]
) -> Iterator[AcceptedOutcome]:
    """Yield the entry's accepted `Complete` and `Fail` commands, and update *tokens*."""
    leased = [
        (event.task_id, event.lease_token or 0) for event in result.events if event.kind == "leased"
    ]
    before = {task_id: tokens.get(task_id, 0) for task_id, _ in leased}
    tokens.update(leased)
    for command, reply in result.replies:
        if isinstance(command, Complete | Fail) and isinstance(reply, Accepted):
            now = tokens.get(command.task_id, 0)
            if not reply.is_duplicate:
                yield AcceptedOutcome(command, (before.get(command.task_id, now), now))


def _check_writes(
    ledger: Mapping[int, Applied], attempts: Sequence[Attempt], replayed: Replayed
) -> Iterator[Finding]:
    """Check that the log contains every acknowledged write, no failed write, and no duplicate."""
    for attempt in attempts:
        if attempt.kind is not RequestKind.WRITE:
            continue
        at = replayed.positions.get(attempt.tag, [])
        is_tagged = tag_of(attempt.request) is not None
        if attempt.outcome is Outcome.OK:
            entry = ledger.get(attempt.index)
            if entry is None or entry.term != attempt.term:
                yield (
                    "acknowledged writes are kept",
                    f"{attempt.tag} at {attempt.index} is not in the log",
                )
            elif is_tagged and at != [attempt.index]:
                yield (
                    "an acknowledged write is in the log once",
                    f"{attempt.tag}: in entries {at}, acknowledged at {attempt.index}",
                )
            elif is_tagged and replayed.replies[attempt.tag] != attempt.value:
                yield "clients get the correct reply", f"{attempt.tag} got {attempt.value}"
            elif (attempt.request, attempt.value) not in replayed.entry_replies[attempt.index]:
                yield "clients get the correct reply", f"{attempt.request} got {attempt.value}"
        elif attempt.outcome is Outcome.FAIL and at:
            yield "a failed write is not in the log", f"{attempt.tag} is in entry {at[0]}"
        elif len(at) > 1:
            yield "a proposal commits at most once", f"{attempt.tag} is in entries {at}"


def _check_reads(reads: Sequence[Attempt], replayed: Replayed) -> Iterator[Finding]:
    for number, read in enumerate(reads):
        # A node that has lost bodies rightly returns less than the replay does.
        is_whole = not (read.lacks_bodies or read.may_skip_tasks)
        expected = replayed.results.get(number, read.value)
        if is_whole and _promised_part(expected) != _promised_part(read.value):
            yield (
                "a read returns the state at its index",
                f"{read.process} at {read.index} on {read.node}: {read.request}",
            )


def _promised_part(result: object) -> object:
    """The part of a read's result that is the same on all nodes.

    A page's cursor may lie anywhere between its last task and the next match, depending on the
    node's cache of searches. The archive's workload checks that it skips and repeats no task.
    """
    return (result.tasks, result.next is None) if isinstance(result, TaskPage) else result


def _check_order(attempts: Sequence[Attempt]) -> Iterator[Finding]:
    """Check the log indexes of requests that did not overlap.

    If request B began after request A had returned, the index of B must not be lower than that of
    A. If both are writes, the index of B must be higher.
    """
    done = [attempt for attempt in attempts if attempt.outcome is Outcome.OK]
    done.sort(key=attrgetter("returned"))
    moments = [attempt.returned for attempt in done]
    # For each prefix of `done`, the first attempt with the highest log index.
    highest = list(accumulate(done, partial(max, key=attrgetter("index"))))
    for attempt in done:
        before = bisect_left(moments, attempt.invoked)
        if attempt.kind is RequestKind.STALE or before == 0:
            continue
        earlier = highest[before - 1]
        is_write = attempt.kind is RequestKind.WRITE and earlier.kind is RequestKind.WRITE
        if attempt.index < earlier.index or (is_write and attempt.index == earlier.index):
            yield (
                "linearizable",
                (
                    f"{attempt.kind} of {attempt.process} at index {attempt.index} began "
                    f"{attempt.invoked - earlier.returned:.4f} s after {earlier.kind} of "
                    f"{earlier.process} at index {earlier.index} had returned"
                ),
            )


def _check_sessions(attempts: Sequence[Attempt]) -> Iterator[Finding]:
    """Check that no read returned state older than the `min_index` that the client required."""
    for attempt in attempts:
        if attempt.outcome is Outcome.OK and attempt.index < attempt.min_index:
            needed = f"{attempt.process} needed {attempt.min_index} from {attempt.node}"
            yield "a client never reads older state", f"{needed}, got {attempt.index}"


def _check_leases(replayed: Replayed) -> Iterator[Finding]:
    """Check that lease tokens increase, and that no task completes twice.

    Also check that no worker is declared lost within one lease period after a leader change.
    """
    newest = 0
    completed: set[str | None] = set()
    graced_until_ms = 0
    for event in replayed.events:
        if event.kind == "leased":
            token = event.lease_token or 0
            if token <= newest:
                yield (
                    "lease tokens only increase",
                    f"lease {token} of {event.task_id} came after {newest}",
                )
            newest = token
        elif event.kind == "completed":
            if event.task_id in completed:
                yield "a task completes once", f"{event.task_id} was completed twice"
            completed.add(event.task_id)
        elif event.kind == "removed":
            completed.discard(event.task_id)  # The id may be reused for another task.
        elif event.kind == "leader_changed":
            graced_until_ms = event.time_ms + replayed.machine.state.lease_ms
        elif event.kind == "worker_lost" and event.time_ms < graced_until_ms:
            early_ms = graced_until_ms - event.time_ms
            yield (
                "no worker is lost in the grace period",
                f"{event.worker_id} was declared lost {early_ms} ms before the grace period ended",
            )


def _check_fences(replayed: Replayed) -> Iterator[Finding]:
    """Check that each accepted `Complete` or `Fail` had the task's newest lease token."""
    for command, newest in replayed.accepted:
        if command.lease_token not in newest:
            yield (
                "only the newest lease token is accepted",
                f"{command.op} of {command.task_id} had {command.lease_token}, newest: {newest}",
            )


def _check_time(replayed: Replayed, seconds: float) -> Iterator[Finding]:
    """Check that cluster time is not ahead of real time.

    Cluster time may be behind, because it stops while there is no leader.
    """
    if replayed.machine.cluster_time_ms > seconds * 1_000 + 1:
        yield (
            "cluster time is not faster than real time",
            f"{replayed.machine.cluster_time_ms} ms passed in {seconds:.3f} s",
        )


def summary(attempts: Sequence[Attempt]) -> dict[str, int]:
    """Count the attempts by outcome."""
    return dict(sorted(Counter(str(attempt.outcome) for attempt in attempts).items()))
