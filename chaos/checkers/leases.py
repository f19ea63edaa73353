"""Checks on leases: fencing tokens, one holder at a time, and the order in which tasks are leased.

The fencing rule comes from Kleppmann ("How to do distributed locking", 2016): each new lease has a
higher token, and a request with an outdated token is refused.
"""

from __future__ import annotations

import heapq
from collections import defaultdict
from collections.abc import Mapping
from typing import Any, NamedTuple

from quorate.chaos.checkers.evidence import Evidence
from quorate.chaos.checkers.verdicts import Verdict, broken, held, inconclusive
from quorate.chaos.lab.history import Type
from quorate.cluster.state_machine.events import Event
from quorate.cluster.state_machine.model import AGEING_MS
from quorate.cluster.state_machine.new_task import PRIORITY_NORMAL

_ENDS_LEASE = frozenset(
    {"completed", "failed", "cancelled", "expired", "retrying", "released", "removed"}
)
_OUTCOME_VERBS = frozenset({"complete", "fail", "release"})


def fence(evidence: Evidence) -> Verdict:
    """Lease tokens only increase, and a task can end only under its newest lease."""
    newest = 0
    token_of: dict[str, Event] = {}
    completed: dict[str, Event] = {}
    ended: dict[tuple[str, int], list[Event]] = defaultdict(list)
    leases = 0
    for event in evidence.events:
        token, task_id = event.lease_token, event.task_id
        if token is None or task_id is None:
            continue
        if event.kind in _ENDS_LEASE:
            ended[task_id, event.index].append(event)
        if event.kind == "leased":
            leases += 1
            if token <= newest:
                return broken(leases, f"lease {token} was granted after lease {newest}", event)
            newest = token
            token_of[task_id] = event
        elif event.kind == "completed":
            completed[task_id] = event
            leased = token_of.get(task_id)
            if leased is not None and leased.lease_token != token:
                why = f"task {task_id} was completed under lease {token}, not {leased.lease_token}"
                return broken(leases, why, leased, event)
    for row in evidence.rows:
        if row.f not in _OUTCOME_VERBS or row.type is not Type.OK or row.value.get("duplicate"):
            continue
        task_id, token = row.args["id"], row.args["lease_token"]
        # The events that ended a lease of this task at the reply's log index.
        by_it = ended.get((task_id, row.index), [])
        if row.f == "complete" and task_id in completed:
            by_it = [completed[task_id]]
        if by_it and all(event.lease_token != token for event in by_it):
            why = (
                f"{row.f} under lease {token} was accepted, but the task ended under another lease"
            )
            return broken(leases, why, row, by_it[0])
    return held(leases) if leases else inconclusive(0, "nothing was leased")


def lease(evidence: Evidence) -> Verdict:
    """No two leases of a task overlap: the first ends before the second begins."""
    holder: dict[str, Event] = {}
    leases = 0
    for event in evidence.events:
        task_id = event.task_id
        if task_id is None:
            continue
        if event.kind == "leased":
            leases += 1
            if task_id in holder:
                why = f"task {task_id} had two leases at the same time"
                return broken(leases, why, holder[task_id], event)
            holder[task_id] = event
        elif event.kind in _ENDS_LEASE:
            holder.pop(task_id, None)
    return held(leases) if leases else inconclusive(0, "nothing was leased")


WORKER_LOST = "worker lost"  # The `error` of a `released` event if the task's worker was lost.
_TURN_SLACK_MS = 1_000


class _Waiting(NamedTuple):
    """A waiting task. Within a sub-queue, the smallest `_Waiting` tuple is leased next.

    A sub-queue holds the tasks that have the same queue, type and requirements.
    """

    turn_ms: int  # Time at which the wait began, minus five minutes per priority level.
    since: tuple[int, int]  # Log position at which the wait began.
    task_id: str
    priority: int

    def __str__(self) -> str:
        return f"task {self.task_id}, priority {self.priority}, waiting since entry {self.since[0]}"


def order(evidence: Evidence) -> Verdict:
    """Of the tasks that a worker can run, the one that is next in the queue is leased first.

    Tasks of equal priority are leased first in, first out. A task may be leased before a task of
    higher priority only if it has waited longer, by five minutes for each priority level between
    them. Tasks whose worker was lost are not checked, because each of them must wait for a worker
    that runs nothing else.
    """
    asked = _asked(evidence)
    sub_queues: dict[tuple[Any, ...], list[_Waiting]] = defaultdict(list)
    standing: dict[str, _Waiting] = {}
    # Remember each task's latest position in the queue, because a released task returns there.
    newest: dict[str, _Waiting] = {}
    leases = 0
    for event in evidence.events:
        task_id = event.task_id
        if task_id is None or task_id not in asked:
            continue
        sub_queue, priority = asked[task_id]
        if event.kind == "leased":
            leases += 1
            mine = standing.pop(task_id, None)
            first = _first(sub_queues[sub_queue], standing)
            if mine is not None and first is not None and _is_before(first, mine):
                why = f"task {task_id} was leased, but task {first.task_id} was next in the queue"
                return broken(leases, why, str(first), str(mine), event)
        elif event.status != "pending" or event.error == WORKER_LOST:
            standing.pop(task_id, None)
        elif task_id not in standing:
            waiting = newest.get(task_id)
            if event.kind != "released" or waiting is None:
                since = (event.index, event.offset)
                turn_ms = event.time_ms - priority * AGEING_MS
                waiting = newest[task_id] = _Waiting(turn_ms, since, task_id, priority)
            standing[task_id] = waiting
            heapq.heappush(sub_queues[sub_queue], waiting)
    if not leases:
        return inconclusive(0, "none of the tasks that the recorded clients submitted was leased")
    return held(leases)


def _asked(evidence: Evidence) -> Mapping[str, tuple[tuple[Any, ...], int]]:
    """Return the sub-queue and the priority of each task that a client submitted."""
    asked = {}
    for row in evidence.rows:
        if row.f == "submit" and row.type is not Type.FAIL:
            args = row.args
            sub_queue = (
                args.get("queue", "default"),
                args.get("type"),
                tuple(args.get("requires", ())),
            )
            asked[args["id"]] = (sub_queue, args.get("priority", PRIORITY_NORMAL))
    return asked


def _first(sub_queue: list[_Waiting], standing: Mapping[str, _Waiting]) -> _Waiting | None:
    """Return the next task of *sub_queue*, after removing tasks that no longer wait."""
    while sub_queue and standing.get(sub_queue[0].task_id) is not sub_queue[0]:
        heapq.heappop(sub_queue)
    return sub_queue[0] if sub_queue else None


def _is_before(one: _Waiting, other: _Waiting) -> bool:
    if one.priority == other.priority:
        return one < other
    # Tasks of different priorities are compared by `turn_ms`. That value comes from the time stamp
    # of a log entry and is only approximate, so ignore differences of up to `_TURN_SLACK_MS`.
    return one.turn_ms + _TURN_SLACK_MS < other.turn_ms
