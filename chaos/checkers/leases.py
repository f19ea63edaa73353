"""Checks on leases: fencing tokens, one holder at a time, and the order in which tasks are leased.

The fencing rule comes from Kleppmann ("How to do distributed locking", 2016): each new lease has a
higher token, and a request with an outdated token is refused.
"""

from __future__ import annotations

import heapq
from collections import defaultdict
from collections.abc import Mapping
from typing import Any, NamedTuple

from quorate.base.values.events import Event
from quorate.base.values.new_task import PRIORITY_NORMAL
from quorate.chaos.checkers.events import ENDS_LEASE, KEEPS_STATUS, shows_steps
from quorate.chaos.checkers.evidence import Evidence
from quorate.chaos.checkers.verdicts import Verdict, broken, held, inconclusive
from quorate.chaos.lab.history import Type
from quorate.cluster.state_machine.model import AGEING_MS, FINAL

_OUTCOME_VERBS = frozenset({"complete", "fail", "release"})


def fence(evidence: Evidence) -> Verdict:
    """Lease tokens only increase, and a task can end only under its newest lease."""
    newest = 0
    last_lease_of: dict[str, Event] = {}
    completed: dict[str, list[Event]] = defaultdict(list)  # Several if the id was used again.
    ended: dict[tuple[str, int], list[Event]] = defaultdict(list)
    leases = 0
    for event in evidence.events:
        token, task_id = event.lease_token, event.task_id
        if token is None or task_id is None:
            continue
        if event.kind in ENDS_LEASE:
            ended[task_id, event.index].append(event)
        if event.kind == "leased":
            leases += 1
            if token <= newest:
                return broken(leases, f"lease {token} was granted after lease {newest}", event)
            newest = token
            last_lease_of[task_id] = event
        elif event.kind == "completed":
            completed[task_id].append(event)
            leased = last_lease_of.get(task_id)
            if leased is not None and leased.lease_token != token:
                why = f"task {task_id} was completed under lease {token}, not {leased.lease_token}"
                return broken(leases, why, leased, event)
    for row in evidence.rows:
        if row.f not in _OUTCOME_VERBS or row.type is not Type.OK or row.value.get("duplicate"):
            continue
        task_id, token = row.args["id"], row.args["lease_token"]
        # The events that ended a lease of this task at the reply's log index.
        endings = ended.get((task_id, row.index), [])
        if row.f == "complete" and task_id in completed:
            endings = completed[task_id]
        if endings and all(event.lease_token != token for event in endings):
            why = (
                f"{row.f} under lease {token} was accepted, but the task ended under another lease"
            )
            return broken(leases, why, row, endings[0])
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
        elif event.kind in ENDS_LEASE:
            holder.pop(task_id, None)
    return held(leases) if leases else inconclusive(0, "nothing was leased")


WORKER_LOST = "worker lost"  # The `error` of a `released` event if the task's worker was lost.
_TIMEOUT = "timeout"  # The `error` of an attempt that timed out.
_TURN_SLACK_MS = 1_000

# Tasks with the same queue, type, requirements, tenant and limits share a sub-queue.
_SubQueue = tuple[Any, ...]


class _Position(NamedTuple):
    """A position of a waiting task. Within a sub-queue, the smallest one is leased next."""

    turn_ms: int  # Time at which the wait began, minus five minutes per priority level.
    since: tuple[int, int]  # Log position at which the wait began.
    task_id: str
    priority: int

    def __str__(self) -> str:
        return f"task {self.task_id}, priority {self.priority}, waiting since entry {self.since[0]}"


class _Suspects:
    """The tasks that the cluster may suspect of crashing their workers, according to the events.

    A task can become a suspect if it loses two workers in a row, or if it loses a worker that was
    also running a suspect. The cluster may delay a suspect, so its order is not checked.
    """

    def __init__(self) -> None:
        self._suspects: set[str] = set()
        self._lost_last_worker: set[str] = set()  # The tasks whose last worker was lost.
        self._workers: dict[str, str | None] = {}  # The worker of each running suspect.
        # For each lost worker, whether it was running a suspect.
        self._lost_workers: dict[str | None, bool] = {}

    def __contains__(self, task_id: str) -> bool:
        return task_id in self._suspects

    def record(self, event: Event) -> None:
        """Update the suspects with the next event."""
        if event.kind == "worker_lost":
            self._lost_workers[event.worker_id] = event.worker_id in self._workers.values()
        task_id = event.task_id
        if task_id is None:
            return
        if event.kind == "leased" and task_id in self._suspects:
            self._workers[task_id] = event.worker_id
        elif event.kind in ENDS_LEASE:
            self._workers.pop(task_id, None)
        if event.kind == "failed" and event.worker_id in self._lost_workers:
            self._suspects.add(task_id)
        elif event.error == WORKER_LOST:
            if task_id in self._lost_last_worker or self._lost_workers.get(event.worker_id):
                self._suspects.add(task_id)
            self._lost_last_worker.add(task_id)
        elif _clears_suspect(event):
            self._suspects.discard(task_id)
            self._lost_last_worker.discard(task_id)


class _Queues:
    """The waiting tasks and their positions, as far as the events show them.

    A released task returns to its position. If a suspect's worker was lost, the cluster either
    keeps the task's position or moves the task to the back. The events do not say which, so each
    task has an earliest and a latest possible position.
    """

    def __init__(
        self, submitted: Mapping[str, tuple[_SubQueue, int]], replays: Mapping[int, int]
    ) -> None:
        self._submitted = submitted
        self._replays = replays
        self._replay_of: dict[str, int | None] = {}  # Each task's replay version.
        # The heaps hold the latest possible positions, and outdated ones until `overtaken` runs.
        self._heaps: dict[_SubQueue, list[_Position]] = defaultdict(list)
        self._sub_queues: dict[str, _SubQueue] = {}  # Where each task waits, or last waited.
        self._earliest: dict[str, _Position] = {}
        self._latest: dict[str, _Position] = {}
        self._waiting: set[str] = set()  # The pending tasks, except for the suspects.
        self._suspects = _Suspects()
        self._with_steps: set[str] = set()
        self._failed_on: dict[str, set[str]] = defaultdict(set)  # The ends of the workers' ids.
        self._with_retried_steps: set[str] = set()
        self._blocked_in: dict[
            str, int
        ] = {}  # The index of the entry that has blocked a task last.

    def record(self, event: Event) -> None:
        """Update the positions with the next event."""
        self._suspects.record(event)
        task_id = event.task_id
        if task_id is None or task_id not in self._submitted:
            return
        if shows_steps(event):
            self._with_steps.add(task_id)
        elif event.kind == "leased":
            self._replay_of[task_id] = self._replays.get(event.lease_token or 0)
        elif event.kind == "removed":
            self._with_steps.discard(task_id)
        if event.kind == "retrying":
            self._failed_on[task_id].add((event.worker_id or "")[-12:])
        elif event.kind == "step" or event.status in FINAL:  # The attempts count anew.
            self._failed_on.pop(task_id, None)
        if event.kind == "step" and (event.attempt or 0) > 1:
            self._with_retried_steps.add(task_id)
        if event.kind == "blocked":
            self._blocked_in[task_id] = event.index
        if event.kind in KEEPS_STATUS:
            return
        if event.status != "pending" or event.kind == "removed":
            self._waiting.discard(task_id)
        elif task_id not in self._waiting:
            self._enqueue(task_id, event)

    def overtaken(self, task_id: str, *, may_be_urgent: bool) -> tuple[_Position, _Position] | None:
        """If another task is certainly ahead of this one, return its position and this task's.

        Call this before `record` sees the task's lease. It also drops outdated heap entries.
        """
        if task_id not in self._waiting or (may_be_urgent and task_id in self._with_steps):
            return None
        sub_queue = self._sub_queues[task_id]
        heap = self._heaps[sub_queue]
        # A released task keeps its position, but may have become a workflow during its run, and
        # so have changed its sub-queue. The heap cannot run empty, since *task_id* waits in it.
        while not self._is_current(heap[0]) or self._sub_queues[heap[0].task_id] != sub_queue:
            heapq.heappop(heap)
        position = self._earliest[task_id]
        return (heap[0], position) if _is_before(heap[0], position) else None

    def _enqueue(self, task_id: str, event: Event) -> None:
        needs, priority = self._submitted[task_id]
        # Only the event names the queue for certain: the options of the task's type may choose it.
        # Tasks with steps need other workers, and may take the turn of a new task of any age.
        has_steps = task_id in self._with_steps
        step_needs = (priority, self._replay_of.get(task_id)) if has_steps else None
        sub_queue = self._sub_queues[task_id] = (event.queue, step_needs, *needs)
        turn_ms = event.time_ms - priority * AGEING_MS
        back = _Position(turn_ms, (event.index, event.offset), task_id, priority)
        if event.kind != "released" or task_id not in self._latest:
            self._earliest[task_id] = self._latest[task_id] = back
        elif event.error == WORKER_LOST and task_id in self._suspects:
            self._latest[task_id] = back
        has_failed_on_one = len(self._failed_on.get(task_id, set()) - {""}) == 1
        may_step_aside = has_failed_on_one or task_id in self._with_retried_steps
        may_step_aside |= self._blocked_in.get(task_id) == event.index
        if task_id not in self._suspects and not may_step_aside:
            self._waiting.add(task_id)
            heapq.heappush(self._heaps[sub_queue], self._latest[task_id])

    def _is_current(self, position: _Position) -> bool:
        return position.task_id in self._waiting and self._latest[position.task_id] is position


def order(evidence: Evidence) -> Verdict:
    """Of the tasks that a worker can run, the one that is next in the queue is leased first.

    Tasks of equal priority are leased first in, first out. A task may be leased before a task of
    higher priority only if it has waited longer, by five minutes for each priority level between
    them. A task keeps its position when it loses a worker. After a second loss in a row, or one
    beside a suspect, it may have to wait for a suitable worker, so it is not checked until a worker
    reports on it or it is cancelled. A task with an ordering key is not checked, because no event
    says when it gets the key. An urgent workflow may overtake the others. A last attempt may wait
    for another worker, so a task whose attempts have all failed on one is not checked, nor is a
    workflow that has retried a step. One that is woken as it is blocked may wait for space.
    """
    submitted = _submitted_tasks(evidence)
    queues = _Queues(submitted, evidence.workflows.replays)
    leases = 0
    for event in evidence.events:
        task_id = event.task_id
        if event.kind == "leased" and task_id is not None and task_id in submitted:
            leases += 1
            may_be_urgent = event.lease_token not in evidence.workflows.not_urgent
            if overtaken := queues.overtaken(task_id, may_be_urgent=may_be_urgent):
                first, position = overtaken
                why = f"task {task_id} was leased, but task {first.task_id} was next in the queue"
                return broken(leases, why, str(first), str(position), event)
        queues.record(event)
    if not leases:
        return inconclusive(0, "none of the tasks that the recorded clients submitted was leased")
    return held(leases)


def _submitted_tasks(evidence: Evidence) -> Mapping[str, tuple[_SubQueue, int]]:
    """Return what each submitted task needs to run, and its priority."""
    submitted = {}
    for row in evidence.rows:
        if row.f == "submit" and row.type is not Type.FAIL and "key" not in row.args:
            args = row.args
            needs = (
                args.get("type"),
                tuple(args.get("requires", ())),
                "upload" in args,  # Large data needs other workers.
                args.get("tenant"),
                tuple(sorted(args.get("limits", {}).items())),
            )
            submitted[args["id"]] = (needs, args.get("priority", PRIORITY_NORMAL))
    return submitted


def _clears_suspect(event: Event) -> bool:
    """Whether the task is no suspect after *event*.

    A suspect stays a suspect if it times out, if its lease never arrives, or if its worker leaves.
    """
    if event.kind == "released":
        return event.error is None
    return event.kind in ENDS_LEASE and event.error != _TIMEOUT


def _is_before(one: _Position, other: _Position) -> bool:
    if one.priority == other.priority:
        return one < other
    # Tasks of different priorities are compared by `turn_ms`. That value comes from the time stamp
    # of a log entry and is only approximate, so ignore differences of up to `_TURN_SLACK_MS`.
    return one.turn_ms + _TURN_SLACK_MS < other.turn_ms
