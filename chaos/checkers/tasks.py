"""Checks each task's life cycle, using the event stream and the clients' recorded requests."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Mapping
from dataclasses import replace
from itertools import pairwise

from quorate.base.values.events import Event
from quorate.chaos.checkers.accounting import FINAL, account
from quorate.chaos.checkers.evidence import Evidence
from quorate.chaos.checkers.verdicts import Verdict, broken, held, inconclusive
from quorate.chaos.lab.history import FOREVER, Row, Type
from quorate.cluster import codec
from quorate.cluster.state_machine.idempotency.records import REMEMBERED_MS
from quorate.cluster.state_machine.tasks.commands import SetKeyRetention

_WAITING = frozenset({"pending", "scheduled", "blocked"})

# For each status, the statuses that may follow it. None is the status before the submission.
LEGAL: Mapping[str | None, frozenset[str]] = {
    None: _WAITING,
    "scheduled": frozenset({"pending", "cancelled", "expired"}),
    "blocked": frozenset({"pending", "cancelled", "failed", "expired", "scheduled"}),
    # A pending task can end without a new lease: if its worker was declared lost, a late result
    # from that worker is still accepted until the task is leased again. A debounced task may be
    # scheduled again.
    "pending": FINAL | {"processing", "retrying", "scheduled"},
    "processing": FINAL | {"processing", "pending", "retrying", "blocked"},
    "retrying": frozenset({"pending", "cancelled", "expired"}),
    "completed": frozenset(),
    # A retried task may have to wait for its dependencies again. A failed task takes a cancel.
    "failed": frozenset({"pending", "blocked", "cancelled"}),
    "cancelled": frozenset({"pending", "blocked"}),
    "expired": frozenset({"pending", "blocked", "cancelled"}),
}


def total_queue(evidence: Evidence) -> Verdict:
    """Every acknowledged task ends, and no refused task runs (Jepsen's total-queue).

    If the outcome of a submission is unknown, the check accepts both that the task ended and that
    it never existed.
    """
    tally = account(evidence)
    count = len(tally.acknowledged)
    if evidence.final is None and not count:
        return inconclusive(0, "no task was acknowledged")
    unfinished = tally.unfinished if evidence.is_drained else ()
    contradicting = (*tally.lost, *unfinished, *tally.ran_refused)
    if contradicting:
        first = contradicting[0]
        why = "; ".join(replace(tally, unfinished=unfinished).losses())
        return broken(count, why, tally.acknowledged.get(first, first))
    if tally.unchecked:
        count_unchecked = len(tally.unchecked)
        why = f"{count_unchecked} acknowledged tasks could not be checked because no node answered"
        return inconclusive(count, why)
    if tally.unfinished:
        why = f"{len(tally.unfinished)} acknowledged tasks had not ended when the run ended"
        return inconclusive(count, why)
    return _held_if_any(count, "acknowledged submissions", "no acknowledged task was lost")


def complete_once(evidence: Evidence) -> Verdict:
    """No task is completed twice, according to both the events and the replies to clients."""
    completed: dict[str, Event] = {}
    twice: dict[str, tuple[Event | Row, ...]] = {}
    reused: Counter[str] = Counter()  # How often a completed task was removed, which frees its id.
    for event in evidence.events:
        task_id = event.task_id
        if task_id is None:
            continue
        if event.kind == "removed" and task_id in completed:
            del completed[task_id]
            reused[task_id] += 1
        elif event.kind == "completed":
            if task_id in completed:
                twice.setdefault(task_id, (completed[task_id], event))
            completed.setdefault(task_id, event)
    accepted: dict[str, dict[int, Row]] = defaultdict(dict)  # By task and lease token.
    for row in evidence.rows:
        if row.f != "complete" or row.type is not Type.OK or row.value.get("duplicate"):
            continue
        task_id = row.args["id"]
        accepted[task_id].setdefault(row.args["lease_token"], row)
        if len(accepted[task_id]) > 1 + reused[task_id]:
            twice.setdefault(task_id, tuple(accepted[task_id].values()))
    checked = max(len(completed), len(accepted))
    if twice:
        tasks = "1 task was" if len(twice) == 1 else f"{len(twice)} tasks were"
        return broken(checked, f"{tasks} completed twice", *next(iter(twice.values())))
    return _held_if_any(checked, "completions")


def idempotent(evidence: Evidence) -> Verdict:
    """Requests with the same idempotency key all get the same task, while it is kept.

    Tokens for different queues do not share their keys.
    """
    first: dict[tuple[str, ...], Row] = {}
    doubled: dict[tuple[str, ...], tuple[Row, Row]] = {}
    repeats = 0
    for row in evidence.rows:
        name = row.args.get("idempotency_key") if row.f == "submit" else None
        if name is None or row.type is not Type.OK:
            continue
        key = (name, *row.args.get("token_queues", ()))
        earlier = first.setdefault(key, row)
        if earlier is not row:
            repeats += 1
        if earlier.value.get("id") != row.value.get("id"):
            doubled.setdefault(key, (earlier, row))
    if doubled:
        # A key that the cluster may have forgotten may rightly have made a second task.
        forgets_from = _first_forgetting_index(evidence)
        doubled = {
            key: rows
            for key, rows in doubled.items()
            if max(row.index for row in rows) < forgets_from
        }
    if doubled:
        keys = "1 key was" if len(doubled) == 1 else f"{len(doubled)} keys were"
        why = f"{keys} used for more than one task"
        return broken(len(first), why, *next(iter(doubled.values())))
    return _held_if_any(repeats, "requests that repeated an idempotency key")


def _first_forgetting_index(evidence: Evidence) -> float:
    """The first log index at which a key may be forgotten, after a clock jump or a new setting."""
    commands = {entry.index: entry.command for log in evidence.logs.values() for entry in log}
    earliest_ms = FOREVER
    for index, packed in sorted(commands.items()):
        if packed is not None:
            entry = codec.unpack_entry(packed)
            earliest_ms = min(earliest_ms, entry.wall_time_ms)
            kinds = {type(command) for group in entry.groups for command in group.commands}
            if entry.wall_time_ms - earliest_ms >= REMEMBERED_MS or SetKeyRetention in kinds:
                return index
    return FOREVER


def transitions(evidence: Evidence) -> Verdict:
    """A task changes status only along the legal transitions."""
    status_of: dict[str, str] = {}
    last: dict[str, Event] = {}
    for checked, event in enumerate(evidence.events):
        task_id, status = event.task_id, event.status
        if task_id is None or status is None or event.kind in ("progress", "output"):
            continue
        if event.kind == "removed":
            status_of.pop(task_id, None)  # The id may be used again.
            continue
        before = status_of.get(task_id)
        # A late result completes a task that has failed because its only start was cut off.
        was_cut_off = before == "failed" and "was cut off" in (last[task_id].error or "")
        is_late = was_cut_off and status == "completed"
        if status not in LEGAL[before] and status != before and not is_late:
            why = f"task {task_id} went from {before} to {status}"
            return broken(checked, why, *filter(None, (last.get(task_id), event)))
        status_of[task_id] = status
        last[task_id] = event
    return _held_if_any(len(evidence.events), "events")


def conservation(evidence: Evidence) -> Verdict:
    """The number of submitted tasks equals the number of waiting, running and ended tasks."""
    if evidence.final is None:
        return inconclusive(0, "the final status of the tasks was not read")
    status_of: dict[str, str] = {}
    submitted = 0
    for event in evidence.events:
        if event.task_id is None or event.status is None:
            continue
        if event.kind == "submitted":
            submitted += 1
        if event.kind == "removed":
            status_of.pop(event.task_id, None)
            submitted -= 1
        elif event.kind not in ("progress", "output"):
            status_of[event.task_id] = event.status
    by_status = Counter(status_of.values())
    if sum(by_status.values()) != submitted:
        return broken(submitted, f"{submitted} tasks submitted, {dict(by_status)} accounted for")
    # Without the newest events, the last recorded status of a task may be out of date.
    if not evidence.has_all_events:
        return inconclusive(submitted, "the newest events were not read")
    for task_id, status in evidence.final.items():
        by_events = status_of.get(task_id)
        is_over = status is None or status in FINAL  # An unfinished task may still change.
        if by_events is not None and by_events != status and is_over:
            return broken(submitted, f"task {task_id} is {status}, but its events say {by_events}")
    return _held_if_any(submitted, "tasks")


def monotonic(evidence: Evidence) -> Verdict:
    """The log index in a client's replies never decreases, even if the client changes nodes."""
    by_process: dict[str, list[Row]] = defaultdict(list)
    for row in evidence.rows:
        if row.type is Type.OK and row.index and not row.args.get("stale"):
            by_process[row.process].append(row)
    checked = 0
    for rows in by_process.values():
        rows.sort(key=lambda row: row.invoked)
        for earlier, later in pairwise(rows):
            checked += 1
            if later.index < earlier.index and later.invoked >= earlier.returned:
                why = f"{later.process} saw index {earlier.index}, and later only {later.index}"
                return broken(checked, why, earlier, later)
    return _held_if_any(checked, "consecutive replies to compare")


def _held_if_any(checked: int, what: str, why: str = "") -> Verdict:
    return held(checked, why) if checked else inconclusive(0, f"there were no {what}")
