"""The `witness` checker: the nodes' logs must agree with every reply that a client got.

The checker merges the nodes' logs and replays the result on a new state machine. The merged log
must contain each acknowledged request, at or before the index in the reply. If the log contains a
request that certainly failed, the state machine must have refused that request. If one request
returned before another began, the earlier request must not have a higher log index than the later
one.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from quorate.chaos.checkers.evidence import Entry, Evidence
from quorate.chaos.checkers.verdicts import Verdict, broken, held, inconclusive
from quorate.chaos.lab.history import FOREVER, Row, Type
from quorate.cluster import codec
from quorate.cluster.state_machine.commands import Command, Refused
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.tasks.commands import (
    Cancel,
    Complete,
    Fail,
    Release,
    Retry,
    Submit,
    Submitted,
)

Operation = tuple[str, str, int | None]  # Its name, the task id, and the lease token if any.

_OUTCOME_VERBS = {Complete: "complete", Fail: "fail", Release: "release"}
_TASK_VERBS = {Cancel: "cancel", Retry: "retry"}


class LogRecord(NamedTuple):
    """An operation in the log, and whether the state machine accepted it."""

    index: int  # type: ignore[assignment]  # Hides tuple.index.
    is_accepted: bool
    is_new: bool  # False for a duplicate of an earlier operation.


def witness(evidence: Evidence) -> Verdict:
    """The nodes' logs agree with every reply that a client got."""
    if not evidence.logs:
        return inconclusive(0, "no node's log was read")
    merged, verdict = _merge(evidence.logs)
    if verdict is not None:
        return verdict
    by_operation = _replay(merged)
    writers: dict[Operation | None, list[Row]] = defaultdict(list)
    for row in filter(_may_have_changed_state, evidence.rows):
        writers[operation_of(row)].append(row)
    checked = 0
    for row in evidence.rows:
        operation = operation_of(row)
        if operation is None:
            continue
        checked += 1
        records = by_operation.get(operation, [])
        if row.type is Type.FAIL:
            entry = _find_unexplained(records, writers[operation], evidence.rows)
            complaint = f"{row.f} failed, but is in entry {entry}" if entry else ""
        else:
            complaint = _why_missing(row, records)
        if complaint:
            return broken(checked, complaint, row, *records)
    verdict = _check_real_time_order(evidence.rows)
    if verdict is not None:
        return verdict
    return held(checked) if checked else inconclusive(0, "no request wrote to the log")


def operation_of(row: Row) -> Operation | None:
    """Return the operation that *row* would have written to the log, or None for a read."""
    task_id = row.args.get("id")
    if task_id is None:
        return None
    if row.f in _OUTCOME_VERBS.values():
        return row.f, task_id, row.args["lease_token"]
    return (row.f, task_id, None) if row.f == "submit" or row.f in _TASK_VERBS.values() else None


def _may_have_changed_state(row: Row) -> bool:
    if row.type is Type.OK:
        return not (row.value or {}).get("duplicate")
    return row.type is Type.INFO


def _find_unexplained(
    records: Sequence[LogRecord], writers: Sequence[Row], rows: Sequence[Row]
) -> int | None:
    """Return the index of a change in *records* that none of the *writers* can have made, if any.

    Several requests can have the same operation, as when a worker repeats a report. Each request
    can account for one change, but not for one that a reply in *rows* showed before it was sent.
    """
    changes = [record.index for record in records if record.is_accepted and record.is_new]
    for count, index in enumerate(changes, start=1):
        visible_at = min((row.returned for row in rows if row.index >= index), default=FOREVER)
        if sum(writer.invoked <= visible_at for writer in writers) < count:
            return index
    return None


def _why_missing(row: Row, records: Sequence[LogRecord]) -> str:
    """Return a complaint if *row* was acknowledged, but is not in the log by its reply's index."""
    if row.type is Type.INFO:
        return ""
    accepted_at = [record.index for record in records if record.is_accepted]
    if not accepted_at:
        return f"{row.f} was acknowledged, but is in no log"
    if row.index and min(accepted_at) > row.index:
        entry = records[0].index
        return f"{row.f} was acknowledged at index {row.index}, but first appears in entry {entry}"
    return ""


def _merge(logs: Mapping[str, Sequence[Entry]]) -> tuple[list[Entry], Verdict | None]:
    """Return the merged log and None, or a verdict if the logs conflict or have gaps.

    A log may end with entries that were never committed. If two logs have different entries at the
    same index, keep the entry with the later term, because only that entry can have been committed.
    """
    newest: dict[int, Entry] = {}
    for log in logs.values():
        for entry in log:
            kept = newest.get(entry.index)
            if kept is None or entry.term > kept.term:
                newest[entry.index] = entry
            elif entry.term == kept.term and entry.command != kept.command:
                why = f"two logs differ at entry {entry.index} of term {entry.term}"
                return [], broken(len(newest), why, kept, entry)
    merged = [newest[index] for index in sorted(newest)]
    if merged and (merged[0].index != 1 or merged[-1].index != len(merged)):
        why = "the logs have gaps or do not start at the first entry"
        return [], inconclusive(len(merged), why)
    return merged, None


def _replay(merged: Sequence[Entry]) -> Mapping[Operation, list[LogRecord]]:
    """Apply the whole log to a new state machine; return its replies by operation."""
    machine = StateMachine()
    by_operation: dict[Operation, list[LogRecord]] = defaultdict(list)
    for entry in merged:
        if entry.command is None:
            continue
        unpacked = codec.unpack_entry(entry.command)
        commands = [command for group in unpacked.groups for command in group.commands]
        applied = machine.apply_entry(
            commands,
            index=entry.index,
            term=entry.term,
            cluster_time_ms=unpacked.cluster_time_ms,
            wall_time_ms=unpacked.wall_time_ms,
        )
        for command, reply in zip(commands, applied.replies, strict=True):
            is_accepted = not isinstance(reply, Refused)
            for operation, is_new in _operations(command, reply):
                by_operation[operation].append(LogRecord(entry.index, is_accepted, is_new))
    return by_operation


def _operations(command: Command[Any], reply: Any) -> Iterator[tuple[Operation, bool]]:
    """Yield each operation in *command*, and whether it was new rather than a duplicate."""
    if isinstance(command, Submit):
        for at, task in enumerate(command.tasks):
            is_duplicate = isinstance(reply, Submitted) and reply.tasks[at].is_duplicate
            yield ("submit", task.id, None), not is_duplicate
    elif isinstance(command, Complete | Fail | Release):
        operation: Operation = (_OUTCOME_VERBS[type(command)], command.task_id, command.lease_token)
        yield operation, not getattr(reply, "is_duplicate", False)
    elif isinstance(command, Cancel | Retry):
        operation = (_TASK_VERBS[type(command)], command.task_id, None)
        yield operation, not getattr(reply, "is_duplicate", False)


def _check_real_time_order(rows: Sequence[Row]) -> Verdict | None:
    """Find a request that began after another had returned, but got a lower log index."""
    done = [row for row in rows if row.type is Type.OK and row.index and not row.args.get("stale")]
    done.sort(key=lambda row: row.returned)
    moments = [row.returned for row in done]
    highest: list[Row] = []  # At position n: the row with the highest index in `done[: n + 1]`.
    for row in done:
        highest.append(row if not highest or row.index > highest[-1].index else highest[-1])
    for row in done:
        before = bisect_left(moments, row.invoked)
        if before and row.index < highest[before - 1].index:
            earlier = highest[before - 1]
            why = (
                f"{row.f} got index {row.index}, but began after a reply with index {earlier.index}"
            )
            return broken(len(done), why, earlier, row)
    return None
