"""Checks the promises of workflows, from what handlers and clients saw and from the events.

A retry or a restart may discard steps, and a removed task's id may be used again. Each of these
begins a new *round* of the task, and most checks compare only what was seen in one round.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise
from typing import Any

from quorate.base.values.events import Event
from quorate.base.values.step_values import (
    CANCEL,
    DEPENDENCY_PREFIX,
    OPEN,
    SIGNAL_PREFIX,
    TIMER_PREFIX,
)
from quorate.chaos.checkers.accounting import FINAL
from quorate.chaos.checkers.evidence import Evidence, FunctionCall, SeenStep, StepList
from quorate.chaos.checkers.verdicts import Verdict, broken, held, inconclusive
from quorate.chaos.lab.history import Row, Type

# The end of a task reaches the steps that wait for it within this many log entries with events.
# That holds while few tasks wait for it, as in all recorded runs.
FOLLOW_UP_ENTRIES = 3

_Round = tuple[str, int]  # A task's id, and how many rounds came before.
_Violation = tuple[Any, ...]  # A message, followed by the items of the counterexample.


class _Rounds:
    """The round of each lease and of each log index, and when each step was first stored."""

    def __init__(self, evidence: Evidence) -> None:
        self.of_lease: dict[int, _Round] = {}
        self.submitted: dict[int, int] = {}  # For each lease, the index of the task's submission.
        # For each step: the token of the task's newest lease when it was stored, and the event.
        self.stored: dict[tuple[_Round, str], tuple[int, Event]] = {}
        # For each task, the log indexes at which its second and later rounds began.
        self._starts: dict[str, list[int]] = defaultdict(list)
        tokens: dict[str, int] = {}
        submitted: dict[str, int] = {}
        statuses: dict[str, str | None] = {}
        for event in evidence.events:
            task_id = event.task_id or ""
            is_retried = statuses.get(task_id) in FINAL and event.status not in FINAL
            if is_retried or event.kind in ("restarted", "removed"):
                self._starts[task_id].append(event.index)
            # A child that is retried while its parent is not running reopens the parent's step.
            parent = evidence.workflows.parents.get(task_id) if is_retried else None
            if parent and event.kind != "removed" and statuses.get(parent) != "processing":
                self._starts[parent].append(event.index)
            statuses[task_id] = event.status
            round_ = task_id, len(self._starts[task_id])
            if event.kind == "submitted":
                submitted[task_id] = event.index
            elif event.kind == "leased":
                token = tokens[task_id] = event.lease_token or 0
                self.of_lease[token] = round_
                self.submitted[token] = submitted.get(task_id, 0)
            elif event.kind == "step" and event.attempt is None:  # Otherwise the step stays open.
                name = event.step or ""
                self.stored.setdefault((round_, name), (tokens.get(task_id, 0), event))

    def after(self, task_id: str, index: int) -> _Round:
        """The round of a task after the entry at *index*."""
        return task_id, bisect_right(self._starts[task_id], index)

    def during(self, task_id: str, index: int) -> _Round | None:
        """The round of a task during an entry; None if that entry begins a new one."""
        return None if index in self._starts[task_id] else self.after(task_id, index)


def saved_steps(evidence: Evidence) -> Verdict:
    """A handler goes on only after its step is saved, and that function never runs again.

    All runs of a step's function have one step key, which is new after its result was discarded.
    """
    rounds = _Rounds(evidence)
    calls = [call for call in evidence.workflows.calls if call.lease_token in rounds.of_lease]
    calls.sort(key=lambda call: call.lease_token)
    returned = {(result.lease_token, result.step) for result in evidence.workflows.results}
    violations = (*_repeated_calls(calls, rounds, returned), *_unsaved_results(evidence, rounds))
    return _verdict(violations, len(calls), "no function of a step ran")


def _unsaved_results(evidence: Evidence, rounds: _Rounds) -> Iterator[_Violation]:
    if not evidence.has_all_events:
        return  # The event that shows a step as stored may be missing.
    called = {(call.lease_token, call.step) for call in evidence.workflows.calls}
    for result in evidence.workflows.results:
        is_stored = (rounds.of_lease.get(result.lease_token), result.step) in rounds.stored
        if (result.lease_token, result.step) in called and not is_stored:
            yield f"task {result.task_id} went on although {result.step} was never stored", result


def _repeated_calls(
    calls: Sequence[FunctionCall], rounds: _Rounds, returned: set[tuple[int, str]]
) -> Iterator[_Violation]:
    """Find step functions that ran again after their step was saved, or with a wrong step key.

    An interrupted call keeps its key. Only a result in *returned* proves that a call completed.
    """
    completed = {(rounds.of_lease.get(token), name) for token, name in returned}
    first: dict[tuple[_Round, str], FunctionCall] = {}
    used: dict[tuple[int, str], FunctionCall] = {}  # The saved calls, by submission and step key.
    for call in calls:
        what = f"the function of {call.step} in task {call.task_id}"
        step = rounds.of_lease[call.lease_token], call.step
        key = rounds.submitted[call.lease_token], call.step_key
        saved_by, event = rounds.stored.get(step, (None, None))
        if saved_by is not None and saved_by < call.lease_token:
            yield f"{what} ran again after the step was saved", event, call
        if first.setdefault(step, call).step_key != call.step_key:
            yield f"{what} had two step keys", first[step], call
        if used.get(key, call).lease_token != call.lease_token:
            yield f"{what} had the step key of a step that was saved before", used[key], call
        if saved_by == call.lease_token and step in completed:
            used[key] = call


def stable_steps(evidence: Evidence) -> Verdict:
    """A step's outcome is the same for every handler and reader, until a retry or a restart.

    Only a cancel replaces a failure.
    """
    workflows = evidence.workflows
    checked = len(workflows.results) + sum(len(listing.steps) for listing in workflows.lists)
    return _verdict(_changed_steps(evidence), checked, "nobody saw a step")


def _changed_steps(evidence: Evidence) -> Iterator[_Violation]:
    rounds = _Rounds(evidence)
    ended: dict[_Round, dict[str, SeenStep]] = defaultdict(dict)
    for listing in sorted(evidence.workflows.lists, key=lambda earlier: earlier.log_index):
        round_ = rounds.after(listing.task_id, listing.log_index)
        ended_before = ended[round_]
        ended_now = {step.name: step for step in listing.steps if step.status != OPEN}
        for name, step in ended_before.items():
            # A handler that raises may lose its timers.
            may_change = name.startswith(TIMER_PREFIX) or _is_overtaken(step, listing)
            if ended_now.get(name) != step and not may_change:
                yield f"step {name} of task {listing.task_id} changed after its end", step, listing
        # After a retry, a child that has not completed may still be resumed.
        _, earlier_rounds = round_
        for name, step in ended_now.items():
            if step.status == "completed" or not (earlier_rounds and step.task_id):
                ended_before[name] = step
    for result in evidence.workflows.results:
        if result.lease_token in rounds.of_lease:
            outcome = SeenStep(result.step, "completed", result.result)
            other = ended[rounds.of_lease[result.lease_token]].setdefault(result.step, outcome)
            if (other.status, other.result) != (outcome.status, outcome.result):
                yield f"step {result.step} of task {result.task_id} had two outcomes", other, result


def _is_overtaken(step: SeenStep, listing: StepList) -> bool:
    """Whether a cancel of the task, or of the child of *step*, may have replaced its failure."""
    statuses = {other.name: other.status for other in listing.steps}
    may_be_cancelled = CANCEL in statuses or step.task_id is not None
    # A child that has begun to compensate stays failed, so its step fails again.
    ends = (OPEN, "cancelled", "failed") if step.task_id else (OPEN, "cancelled")
    is_replaced = step.status != "completed" and statuses.get(step.name) in ends
    return may_be_cancelled and is_replaced


def children_and_signals(evidence: Evidence) -> Verdict:
    """A step creates exactly one child, and acknowledged signals are stored once and in order."""
    rounds = _Rounds(evidence)
    sent = [row for row in evidence.rows if row.f == "signal" and row.type is Type.OK]
    violations = (*_wrong_children(evidence, rounds), *_wrong_signals(evidence, sent, rounds))
    checked = len(sent) + len(evidence.workflows.parents)
    return _verdict(violations, checked, "there were no children and no signals")


def _wrong_children(evidence: Evidence, rounds: _Rounds) -> Iterator[_Violation]:
    parents = evidence.workflows.parents
    births: dict[_Round | None, list[Event]] = defaultdict(list)
    for event in evidence.events:
        if event.kind == "submitted" and (parent := parents.get(event.task_id or "")):
            births[rounds.during(parent, event.index)].append(event)
    for listing in evidence.workflows.lists:
        parent = listing.task_id
        children = [
            step.task_id
            for step in listing.steps
            if step.task_id is not None and not step.name.startswith(DEPENDENCY_PREFIX)
        ]
        for event in births[rounds.after(parent, listing.log_index)]:
            if event.index <= listing.log_index and children.count(event.task_id or "") != 1:
                yield f"the child {event.task_id} belongs to no single step of {parent}", event
        if not evidence.has_all_events:
            continue  # The event that shows a child's creation may be missing.
        for child in children:
            if parents.get(child) != parent:
                why = f"a step of {parent} names the child {child}, which was never created"
                yield why, listing


def _wrong_signals(
    evidence: Evidence, sent: Sequence[Row], rounds: _Rounds
) -> Iterator[_Violation]:
    """Find lost, doubled and reordered signals. Each signal's data is unique and identifies it."""
    stored: dict[_Round | None, list[Row]] = defaultdict(list)
    for row in sent:
        round_ = rounds.during(row.args["id"], row.index)
        if round_ is None:
            continue
        _, earlier_rounds = round_
        # A duplicate may repeat a signal of an earlier round, which a restart has discarded.
        if not (row.value["duplicate"] and earlier_rounds):
            stored[round_].append(row)
    for rows in stored.values():
        yield from _reordered_signals(rows)
    for listing in evidence.workflows.lists:
        signals = {s.name: s.result for s in listing.steps if s.name.startswith(SIGNAL_PREFIX)}
        if len(set(signals.values())) < len(signals):
            yield f"task {listing.task_id} has stored a signal twice", listing
        for row in stored[rounds.after(listing.task_id, listing.log_index)]:
            is_due = row.index <= listing.log_index
            if is_due and signals.get(row.value["step"]) != row.args["data"]:
                yield f"task {listing.task_id} has lost an acknowledged signal", row, listing


def _reordered_signals(rows: Sequence[Row]) -> Iterator[_Violation]:
    newest: dict[str, Row] = {}
    # The name of a signal's step ends in "#N", where N counts the signals of that name.
    for row in sorted(rows, key=lambda row: int(row.value["step"].rpartition("#")[2])):
        if not row.value["duplicate"]:
            before = newest.get(row.args["name"], row)
            newest[row.args["name"]] = row
            if before.index > row.index:
                yield f"task {row.args['id']} has stored two signals out of order", before, row


def wake_up(evidence: Evidence) -> Verdict:
    """A blocked task wakes when what it waits for has ended, and does nothing until then."""
    checked = sum(event.status == "blocked" for event in evidence.events)
    violations = (*_missed_wake_ups(evidence), *_spurious_wake_ups(evidence.events))
    return _verdict(violations, checked, "no task was blocked")


def _missed_wake_ups(evidence: Evidence) -> Iterator[_Violation]:
    indexes = sorted(set(_indexes_outside_maintenance(evidence.events)))
    of_task: dict[str | None, list[Event]] = defaultdict(list)
    for event in evidence.events:
        of_task[event.task_id].append(event)
    for listing in evidence.workflows.lists:
        if _waits_for_nothing(listing):
            yield f"task {listing.task_id} is blocked, but its wait is over", listing
        for step in listing.steps:
            if step.status != OPEN or step.task_id is None:
                continue
            earlier = [event for event in of_task[step.task_id] if event.index <= listing.log_index]
            if not earlier:
                continue
            last = earlier[-1]
            if _is_retried_after(of_task[listing.task_id], last.index, listing.log_index):
                continue  # The leader may have to find the dependency in the archive.
            since = bisect_right(indexes, listing.log_index) - bisect_right(indexes, last.index)
            if (last.status in FINAL or last.kind == "removed") and since > FOLLOW_UP_ENTRIES:
                why = f"step {step.name} of {listing.task_id} is open, but its task has ended"
                yield why, last, listing


def _indexes_outside_maintenance(events: Iterable[Event]) -> Iterator[int]:
    """Yield the log index of each event that occurred outside maintenance mode."""
    is_maintenance = False
    for event in events:
        if event.kind in ("maintenance_began", "maintenance_ended"):
            is_maintenance = event.kind == "maintenance_began"
        if not is_maintenance:
            yield event.index


def _is_retried_after(events: Sequence[Event], first: int, last: int) -> bool:
    return any(
        before.status in FINAL and event.kind == "blocked" and first <= event.index <= last
        for before, event in pairwise(events)
    )


def _waits_for_nothing(listing: StepList) -> bool:
    ended = {step.name for step in listing.steps if step.status != OPEN}
    return listing.blocked_on is not None and ended.issuperset(listing.blocked_on)


def _spurious_wake_ups(events: Iterable[Event]) -> Iterator[_Violation]:
    """Find tasks that woke in a log entry that neither blocked them nor ended a step of theirs."""
    newest: dict[str | None, Event] = {}
    for event in events:
        before = newest.get(event.task_id, event)
        newest[event.task_id] = event
        if event.kind == "ready" and before.status == "blocked" and before.index != event.index:
            yield f"task {event.task_id} woke although none of its steps had ended", before, event


def notifications(evidence: Evidence) -> Verdict:
    """Each end of a task that `notify` names creates one delivery task, unless that is refused."""
    if not evidence.has_all_events:
        return inconclusive(0, "the newest events were not read")
    workflows = evidence.workflows
    ends = Counter(
        (event.task_id or "", str(event.kind))
        for event in evidence.events
        if event.kind in (workflows.notify.get(event.task_id or "") or ())
    )
    ends -= Counter(
        (event.task_id or "", str(event.status))
        for event in evidence.events
        if event.kind == "notification_refused"
    )
    deliveries = Counter(workflows.deliveries.values())
    for end in ends | deliveries:
        if ends[end] != deliveries[end] and workflows.notify.get(end[0], ()) is not None:
            task_id, status = end
            counts = f"{deliveries[end]} delivery tasks instead of {ends[end]}"
            return broken(ends.total(), f"task {task_id} ended as {status}: {counts}")
    return held(ends.total()) if ends else inconclusive(0, "no task with `notify` ended")


def _verdict(violations: Iterable[_Violation], checked: int, why_inconclusive: str) -> Verdict:
    for violation in violations:
        return broken(checked, *violation)
    return held(checked) if checked else inconclusive(0, why_inconclusive)
