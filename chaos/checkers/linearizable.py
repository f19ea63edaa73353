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


class Standing(NamedTuple):
    """A task's state in this checker's model.

    The status is `absent` before the submission, `live` until the task ends, then the task's final
    status, and `gone` once the task has been removed.
    """

    status: str
    result: str | None = None


ABSENT = Standing("absent")
ALIVE = Standing("live")
GONE = Standing("gone")
_ENDS = {status: Standing(status) for status in ("failed", "cancelled", "expired")}
_AFTER_LIVE: tuple[Standing, ...] = (ALIVE, *_ENDS.values(), GONE)
# The state of a task that was completed by a worker whose requests were not recorded. The task's
# result can then be any value.
_DONE_UNSEEN = Standing("completed", None)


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
    given_up: list[str] = []
    checked = 0
    for task_id, rows in by_task.items():
        checked += len(rows)
        unrecorded = Unrecorded(
            completion=False,
            submission=task_id in created,
            removal=task_id in removed,
            resumption=task_id in evidence.workflows.parents,
        )
        answer = _explain(rows, unrecorded)
        if answer is None:
            given_up.append(task_id)
        elif not answer:
            why = f"no order of the requests explains the replies about task {task_id}"
            return broken(checked, why, *_smallest(rows, unrecorded))
    if given_up:
        why = f"the requests about {len(given_up)} tasks have too many possible orders to try"
        return inconclusive(checked, why, *given_up)
    return held(checked) if checked else inconclusive(0, "no request was about a task")


def _by_task(rows: Iterable[Row]) -> Mapping[str, Sequence[Row]]:
    """Group the requests by task. Leave out failed requests, stale reads and unanswered reads."""
    by_task: dict[str, list[Row]] = defaultdict(list)
    for row in rows:
        if row.type is Type.FAIL or row.f not in _STEPS:
            continue
        if row.f == "task" and row.type is Type.INFO:
            continue
        task_id = row.task_id
        if task_id is not None and not row.args.get("stale"):
            by_task[task_id].append(row)
    return by_task


def _explain(rows: Sequence[Row], unrecorded: Unrecorded) -> bool | None:
    """Return whether *rows* are linearizable, or None if there are too many orderings to try."""
    unrecorded = unrecorded._replace(completion=all(row.f != "complete" for row in rows))
    # Sets of rows are bit masks. An order must contain the `certain` rows, and may omit the rest.
    # A configuration is the set of rows that are ordered so far, and the state that they produce.
    certain = sum(1 << number for number, row in enumerate(rows) if row.type is Type.OK)
    seen: set[tuple[int, Standing]] = set()
    stack = [(0, ABSENT)]
    while stack:
        done, standing = configuration = stack.pop()
        if done & certain == certain:
            return True
        if configuration in seen:
            continue
        seen.add(configuration)
        if len(seen) > CONFIGURATIONS_MAX:
            return None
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
            after = _steps(row, standing, unrecorded)
            stack.extend((done | 1 << number, each) for each in reversed(after))
    return False


def _steps(row: Row, standing: Standing, unrecorded: Unrecorded) -> list[Standing]:
    """Return the task's possible states after the request *row*.

    This includes cases in which the task changed by itself just before the request.
    """
    step = _STEPS[row.f]
    value = row.value if row.type is Type.OK else None
    found = []
    for before in _moved(standing, unrecorded):
        found += step(row.args, value, before)
    return list(dict.fromkeys(found))


def _moved(standing: Standing, unrecorded: Unrecorded) -> tuple[Standing, ...]:
    """Return the states that a task can reach without a client's request.

    For example, an attempt may fail, a deadline may pass, or the task may be removed.
    """
    if standing is ABSENT:
        return (ABSENT, *_moved(ALIVE, unrecorded)) if unrecorded.submission else (ABSENT,)
    if unrecorded.resumption and standing in _ENDS.values():
        return _moved(ALIVE, unrecorded)
    reached = _AFTER_LIVE if standing is ALIVE else (standing, GONE)
    if standing is ALIVE and unrecorded.completion:
        reached += (_DONE_UNSEEN,)
    return (*reached, ABSENT) if unrecorded.removal else reached


# Each function below models one operation. It takes a request's arguments, its reply (None if
# unknown) and the task's state before the request. It returns the possible states after the
# request, or an empty list if the request could not have got this reply in that state.


def _submit(_args: Mapping[str, Any], value: Any, before: Standing) -> list[Standing]:
    is_duplicate = None if value is None else value.get("duplicate")
    if before is ABSENT:
        return [] if is_duplicate else [ALIVE]
    return [] if is_duplicate is False else [before]


def _read(_args: Mapping[str, Any], value: Any, before: Standing) -> list[Standing]:
    if value is None or value.get("status") is None:
        return [before] if before in (ABSENT, GONE) else []
    status = value["status"]
    if before is ALIVE:
        return [before] if status in LIVE else []
    if before.status != status or before.result not in (None, value.get("result")):
        return []
    return [before._replace(result=value.get("result"))]


def _complete(args: Mapping[str, Any], value: Any, before: Standing) -> list[Standing]:
    after = Standing("completed", args.get("result"))
    if before == after:
        return [after]
    is_duplicate = value is not None and value.get("duplicate")
    return [after] if before is ALIVE and not is_duplicate else []


def _settle(_args: Mapping[str, Any], value: Any, before: Standing) -> list[Standing]:
    """Model an operation, such as `cancel`, whose reply contains the task's new status."""
    after = [ALIVE, *_ENDS.values()] if value is None else [_standing(value.get("status"))]
    if before is ALIVE:
        return after
    return [before] if before in after else []


def _retry(_args: Mapping[str, Any], _value: Any, before: Standing) -> list[Standing]:
    return [ALIVE] if before in _ENDS.values() else []


def _delete(_args: Mapping[str, Any], _value: Any, before: Standing) -> list[Standing]:
    return [GONE] if before == _ENDS["failed"] else []


def _standing(status: str | None) -> Standing:
    return _ENDS.get(status or "", ALIVE)


_STEPS = {
    "submit": _submit,
    "task": _read,
    "complete": _complete,
    "fail": _settle,
    "release": _settle,
    "progress": _settle,
    "cancel": _settle,
    "retry": _retry,
    "delete": _delete,
}


def _smallest(rows: Sequence[Row], unrecorded: Unrecorded) -> Sequence[Row]:
    """Return a counterexample: drop each row if the remaining rows are still not linearizable."""
    kept = list(rows)
    for row in rows:
        fewer = [each for each in kept if each is not row]
        # Always keep the submission. Without it, every reply that mentions the task would be a
        # violation, which would hide the real one.
        if row.f != "submit" and _explain(fewer, unrecorded) is False:
            kept = fewer
    return kept
