"""Checks that the requests to each task are linearizable.

There must be a sequential order of the requests that would produce every recorded reply. If a
request returned before another began, it must come first in this order.

The check ignores the log indexes in the replies. Each task is checked as a separate object, which
is enough because linearizability is local (Herlihy and Wing, 1990, theorem 1). The search for the
order uses the algorithm of Wing and Gong (1993), and skips configurations that it has already
visited, as in Lowe (2017).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from quorate.chaos.checkers.evidence import Evidence
from quorate.chaos.checkers.verdicts import Verdict, broken, held, inconclusive
from quorate.chaos.lab.history import Row, Type

# If the search visits more states than this for one task, the verdict is inconclusive.
CONFIGURATIONS_MAX = 200_000
LIVE = frozenset({"scheduled", "blocked", "pending", "processing", "retrying"})


class TaskState(NamedTuple):
    """A task's state in this checker's model.

    The status is `absent` before the submission, `live` until the task ends, then the task's final
    status, and `gone` once the task has been removed.
    """

    status: str
    result: str | None = None


ABSENT = TaskState("absent")
ALIVE = TaskState("live")
GONE = TaskState("gone")
_END_STATES = {status: TaskState(status) for status in ("failed", "cancelled", "expired")}
_AFTER_LIVE: tuple[TaskState, ...] = (ALIVE, *_END_STATES.values(), GONE)
# The state of a task that was completed by a worker whose requests were not recorded. The task's
# result can then be any value.
_COMPLETED_UNRECORDED = TaskState("completed", None)


class Unrecorded(NamedTuple):
    """What may have happened to a task without a recorded request."""

    completion: bool  # No worker that ran the task recorded its requests.
    submission: bool  # A schedule, a parent or `notify` created the task.
    removal: bool  # An event says that the task was removed, so its id can be used again.
    resumption: bool = False  # It is a child, which a retry of its parent may resume.


def linearizable(evidence: Evidence) -> Verdict:
    """The requests to a task appear to run one at a time, in an order consistent with real time."""
    by_task = _by_task(evidence.rows)
    created = {event.task_id for event in evidence.events if event.schedule is not None}
    created |= evidence.workflows.created
    removed = {event.task_id for event in evidence.events if event.kind == "removed"}
    undecided: list[str] = []
    checked = 0
    for task_id, rows in by_task.items():
        checked += len(rows)
        unrecorded = Unrecorded(
            completion=False,  # `_is_linearizable` sets it, because `_shrink` may drop rows.
            submission=task_id in created,
            removal=task_id in removed,
            resumption=task_id in evidence.workflows.parents,
        )
        is_explained = _is_linearizable(rows, unrecorded)
        if is_explained is None:
            undecided.append(task_id)
        elif not is_explained:
            why = f"no order of the requests explains the replies about task {task_id}"
            return broken(checked, why, *_shrink(rows, unrecorded))
    if undecided:
        why = f"the requests about {len(undecided)} tasks have too many possible orders to try"
        return inconclusive(checked, why, *undecided)
    return held(checked) if checked else inconclusive(0, "no request was about a task")


def _by_task(rows: Iterable[Row]) -> Mapping[str, Sequence[Row]]:
    """Group the requests by task. Leave out failed requests, stale reads and unanswered reads."""
    by_task: dict[str, list[Row]] = defaultdict(list)
    for row in rows:
        if row.type is Type.FAIL or row.f not in _MODELS:
            continue
        if row.f == "task" and row.type is Type.INFO:
            continue
        task_id = row.task_id
        if task_id is not None and not row.args.get("stale"):
            by_task[task_id].append(row)
    return by_task


def _is_linearizable(rows: Sequence[Row], unrecorded: Unrecorded) -> bool | None:
    """Return whether *rows* are linearizable, or None if there are too many orderings to try."""
    unrecorded = unrecorded._replace(completion=all(row.f != "complete" for row in rows))
    # Sets of rows are bit masks. An order must contain the `certain` rows, and may omit the rest.
    # A configuration is the set of rows that are ordered so far, and the state that they produce.
    certain = sum(1 << number for number, row in enumerate(rows) if row.type is Type.OK)
    seen: set[tuple[int, TaskState]] = set()
    stack = [(0, ABSENT)]
    while stack:
        done, state = configuration = stack.pop()
        if done & certain == certain:
            return True
        if configuration in seen:
            continue
        seen.add(configuration)
        if len(seen) > CONFIGURATIONS_MAX:
            return None
        # A row can come next only if it began before every remaining `certain` row returned.
        first_return = min(
            row.returned
            for number, row in enumerate(rows)
            if certain >> number & 1 and not done >> number & 1
        )
        for number, row in enumerate(rows):
            if done >> number & 1 or row.invoked > first_return:
                continue
            # The first state in `after` assumes that the task did not change between requests. That
            # is the most likely case, so push it onto the stack last, to be tried first.
            after = _next_states(row, state, unrecorded)
            stack.extend((done | 1 << number, next_state) for next_state in reversed(after))
    return False


def _next_states(row: Row, state: TaskState, unrecorded: Unrecorded) -> list[TaskState]:
    """Return the task's possible states after the request *row*.

    This includes cases in which the task changed by itself just before the request.
    """
    model = _MODELS[row.f]
    value = row.value if row.type is Type.OK else None
    states = []
    for before in _reachable_states(state, unrecorded):
        states += model(row.args, value, before)
    return list(dict.fromkeys(states))


def _reachable_states(state: TaskState, unrecorded: Unrecorded) -> tuple[TaskState, ...]:
    """Return the states that a task can reach without a client's request.

    For example, an attempt may fail, a deadline may pass, or the task may be removed.
    """
    if state is ABSENT:
        created = _reachable_states(ALIVE, unrecorded) if unrecorded.submission else ()
        return (ABSENT, *created)
    if unrecorded.resumption and state in _END_STATES.values():
        return _reachable_states(ALIVE, unrecorded)
    reached = _AFTER_LIVE if state is ALIVE else (state, GONE)
    if state is ALIVE and unrecorded.completion:
        reached += (_COMPLETED_UNRECORDED,)
    return (*reached, ABSENT) if unrecorded.removal else reached


# Each function below models one operation. It takes a request's arguments, its reply (None if
# unknown) and the task's state before the request. It returns the possible states after the
# request, or an empty list if the request could not have got this reply in that state.


def _submit(_args: Mapping[str, Any], value: Any, before: TaskState) -> list[TaskState]:
    # None means that it is unknown, so the request fits both a new and an existing task.
    is_duplicate = None if value is None else value.get("duplicate")
    if before is ABSENT:
        return [] if is_duplicate else [ALIVE]
    return [] if is_duplicate is False else [before]


def _read(_args: Mapping[str, Any], value: Any, before: TaskState) -> list[TaskState]:
    if value is None or value.get("status") is None:
        return [before] if before in (ABSENT, GONE) else []
    status = value["status"]
    if before is ALIVE:
        return [before] if status in LIVE else []
    if before.status != status or before.result not in (None, value.get("result")):
        return []
    return [before._replace(result=value.get("result"))]


def _complete(args: Mapping[str, Any], value: Any, before: TaskState) -> list[TaskState]:
    after = TaskState("completed", args.get("result"))
    if before == after:
        return [after]
    is_duplicate = value is not None and value.get("duplicate")
    return [after] if before is ALIVE and not is_duplicate else []


def _change_status(_args: Mapping[str, Any], value: Any, before: TaskState) -> list[TaskState]:
    """Model an operation, such as `fail`, whose reply contains the task's new status."""
    after = [ALIVE, *_END_STATES.values()] if value is None else [_state_of(value.get("status"))]
    if before is ALIVE:
        return after
    return [before] if before in after else []


def _cancel(args: Mapping[str, Any], value: Any, before: TaskState) -> list[TaskState]:
    """A failed task accepts a cancel as if it had not ended."""
    return _change_status(args, value, ALIVE if before == _END_STATES["failed"] else before)


def _retry(_args: Mapping[str, Any], _value: Any, before: TaskState) -> list[TaskState]:
    return [ALIVE] if before in _END_STATES.values() else []


def _delete(_args: Mapping[str, Any], _value: Any, before: TaskState) -> list[TaskState]:
    return [GONE] if before == _END_STATES["failed"] else []


def _state_of(status: str | None) -> TaskState:
    return _END_STATES.get(status or "", ALIVE)


_MODELS = {
    "submit": _submit,
    "task": _read,
    "complete": _complete,
    "fail": _change_status,
    "release": _change_status,
    "progress": _change_status,
    "cancel": _cancel,
    "retry": _retry,
    "delete": _delete,
}


def _shrink(rows: Sequence[Row], unrecorded: Unrecorded) -> Sequence[Row]:
    """Return a counterexample: drop each row if the remaining rows are still not linearizable."""
    kept = list(rows)
    for row in rows:
        fewer = [other for other in kept if other is not row]
        # Always keep the submission. Without it, every reply that mentions the task would be a
        # violation, which would hide the real one.
        if row.f != "submit" and _is_linearizable(fewer, unrecorded) is False:
            kept = fewer
    return kept
