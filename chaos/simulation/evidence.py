"""Turns a simulated run into `Evidence`, the input of the checkers that verify real runs.

The record holds only data that a run of real processes also produces: the clients' history, the
events, and what nodes report and log.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import msgpack

from quorate.base.values.events import Event
from quorate.base.values.new_task import NewTask
from quorate.base.values.payloads import JSON, Stored
from quorate.base.values.step_values import StepPage
from quorate.chaos.checkers.accounting import FINAL
from quorate.chaos.checkers.evidence import Evidence, SeenStep, StepList, Workflows
from quorate.chaos.lab.history import FOREVER, Row, Type
from quorate.chaos.simulation.history import Attempt, History, Outcome, RequestKind
from quorate.chaos.simulation.hosts.cluster import Cluster
from quorate.chaos.simulation.workloads.messages.invariants import QUEUE as CHAT_QUEUE
from quorate.chaos.simulation.workloads.workflows.invariants import Change
from quorate.chaos.simulation.workloads.workflows.programs import DELIVERY
from quorate.cluster.state_machine.commands import Command, Refused
from quorate.cluster.state_machine.erasing.erasures import EraseTenant
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.operations.commands import ActOnTasks, PurgeQueue
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.schedules.commands import RunSchedule
from quorate.cluster.state_machine.tasks.commands import (
    Cancel,
    Complete,
    DeleteTask,
    Fail,
    Release,
    Retry,
    Submit,
)
from quorate.cluster.state_machine.tasks.queries import GetStatus
from quorate.cluster.state_machine.workflows.commands import Signal
from quorate.cluster.state_machine.workflows.queries import GetSteps

_TYPES = {Outcome.OK: Type.OK, Outcome.FAIL: Type.FAIL}
_VERBS: dict[type[Command[Any]], str] = {
    Complete: "complete",
    Fail: "fail",
    Release: "release",
    Cancel: "cancel",
    Retry: "retry",
}
_OF_ENDED_TASKS = (OperationKind.RESUME, OperationKind.CANCEL_FAILED)
# A placeholder for the result of every task. The real results are not used, because workers report
# a different result in each attempt.
_DONE = "done"


def evidence_of(
    cluster: Cluster,
    history: History,
    events: Sequence[Event],
    probed: Sequence[str],
    changes: Sequence[Change],
) -> Evidence:
    """Return the record of a finished run. *probed* names the nodes that had to serve at its end.

    A simulated run ends before its queues are drained, so unfinished tasks are no violation.
    """
    observer, attempts = cluster.judge.observer, history.attempts
    machines = [node.replica.machine for node in cluster.nodes if node.replica is not None]
    machine = max(machines, key=lambda machine: machine.applied_index, default=None)
    rows = [row for number, attempt in enumerate(attempts) for row in _rows(number, attempt)]
    rows += _bulk_retries(attempts, events)
    rows += _reopenings(changes)
    bodies = cluster.bodies.contents() if changes or cluster.plan.block_rows else {}
    purged = _purged(attempts, events)
    return Evidence(
        rows=rows,
        events=events,
        logs={name: [log[index] for index in sorted(log)] for name, log in observer.logs.items()},
        observations=observer.observations,
        faults=observer.faults,
        begun_anew=observer.begun_anew,
        final={} if machine is None else _final_statuses(machine, bodies, rows, purged),
        workflows=_workflows(machine or StateMachine(), bodies, history, changes, events),
        is_drained=False,
        healed=cluster.plan.seconds,
        nodes=probed,
    )


def _rows(number: int, attempt: Attempt) -> Iterator[Row]:
    """Yield one history row for each task in a request, if the checkers cover such requests."""
    request, value = attempt.request, attempt.value
    type_ = Type.FAIL if isinstance(value, Refused) else _TYPES.get(attempt.outcome, Type.INFO)
    is_ok = type_ is Type.OK

    def row(f: str, args: dict[str, Any], reply: Any) -> Row:
        """Build a row. *reply* counts only if the request succeeded; otherwise it may be False."""
        return Row(
            process=attempt.process,
            f=f,
            args=args,
            request_id=f"{attempt.process}-{number}",
            invoked=attempt.invoked,
            returned=attempt.returned,
            type=type_,
            value=reply if is_ok else None,
            node=attempt.node,
            index=attempt.index,
        )

    if isinstance(request, Submit):
        for at, task in enumerate(request.tasks):
            added = value.tasks[at] if is_ok else None
            reply = added and {"id": added.task_id, "duplicate": added.is_duplicate}
            yield row("submit", _submit_fields(task, request.visible), reply)
    elif type(request) in _VERBS:
        args = {"id": request.task_id}
        if isinstance(request, Complete | Fail | Release):
            args |= {"lease_token": request.lease_token, "result": _DONE}
        reply = is_ok and {"status": str(value.status), "duplicate": value.is_duplicate}
        yield row(_VERBS[type(request)], args, reply)
    elif isinstance(request, Signal):
        args = {"id": request.task_id, "name": request.name, "data": request.payload.decode()}
        yield row("signal", args, is_ok and {"step": value.step, "duplicate": value.is_duplicate})
    elif isinstance(request, GetTask):
        status = None if value is None else str(value.status)
        seen = {"status": status, "result": _DONE if status == "completed" else None}
        yield row("task", {"id": request.task_id, "stale": attempt.kind is RequestKind.STALE}, seen)


def _submit_fields(task: NewTask, visible: tuple[str, ...] | None) -> dict[str, Any]:
    """The fields of the HTTP request that would submit *task*, and the queues of its token."""
    spec = task.spec
    args = {
        "id": task.id,
        "type": spec.type,
        "queue": spec.queue,
        "priority": spec.priority,
        "idempotency_key": task.idempotency and task.idempotency.key,
        "token_queues": visible and list(visible),
        "tenant": spec.tenant,
        "requires": list(spec.requires) or None,
        "upload": task.payload.hex() if spec.is_large else None,
        "limits": dict(spec.limits) or None,
        "key": task.extras and task.extras.key,
    }
    return {name: value for name, value in args.items() if value is not None}


def _bulk_retries(attempts: Sequence[Attempt], events: Sequence[Event]) -> Iterator[Row]:
    """Yield a request with an unknown outcome for each task that a bulk action may have put back.

    The checkers know only requests about one task, and the reply to such an action names none.
    """
    first = next((attempt for attempt in attempts if _is_bulk_retry(attempt.request)), None)
    if first is None:
        return
    ended: dict[str, bool] = {}
    for event in events:
        if event.task_id is None or event.status is None:
            continue
        is_changed = event.status not in FINAL or event.kind == "cancelled"
        if ended.get(event.task_id) and is_changed and event.kind != "submitted":
            args = {"id": event.task_id}
            yield Row(first.process, "retry", args, first.tag, first.invoked, FOREVER, Type.INFO)
        ended[event.task_id] = event.status in FINAL


def _reopenings(changes: Sequence[Change]) -> Iterator[Row]:
    """Yield a retry with an unknown outcome for each task that has followed another one's retry."""
    for change in changes:
        for task_id, old in change.before.items():
            is_dependant = old.extras.depends_on and change.is_retried(task_id)
            if is_dependant or (old.status.is_final and change.reopened(task_id)):
                tag = f"child-{change.log_index}"
                yield Row(tag, "retry", {"id": task_id}, tag, 0.0, FOREVER, Type.INFO)


def _is_bulk_retry(request: object) -> bool:
    return isinstance(request, RunSchedule) or (
        isinstance(request, ActOnTasks) and request.action in _OF_ENDED_TASKS
    )


def _purged(attempts: Sequence[Attempt], events: Sequence[Event]) -> set[str | None]:
    """The removed tasks that a client had asked to delete, by their id or by their queue."""
    queues: set[str | None] = set()  # None stands for all queues.
    task_ids: set[str] = set()
    for request in (attempt.request for attempt in attempts):
        if isinstance(request, PurgeQueue):
            queues.add(request.queue)
        elif isinstance(request, ActOnTasks) and request.action is OperationKind.DELETE:
            queues.add(request.filter.queue)
        elif isinstance(request, EraseTenant):
            queues.add(request.operation_id)  # The tenant's queue has the name of its erasure.
        elif isinstance(request, DeleteTask):
            task_ids.add(request.task_id)
    return {
        event.task_id
        for event in events
        if event.kind == "removed" and (queues & {None, event.queue} or event.task_id in task_ids)
    }


def _final_statuses(
    machine: StateMachine,
    bodies: Mapping[Stored, bytes],
    rows: Sequence[Row],
    purged: set[str | None],
) -> Mapping[str, str | None]:
    """Return the status of each submitted task.

    The status is None if the task does not exist. Tasks that were purged are left out.
    """
    views = {
        row.args["id"]: machine.answer(GetStatus(row.args["id"]), bodies)
        for row in rows
        if row.f == "submit"
    }
    return {
        task_id: None if view is None else str(view.status)
        for task_id, view in views.items()
        if view is not None or task_id not in purged
    }


def _workflows(
    machine: StateMachine,
    bodies: Mapping[Stored, bytes],
    history: History,
    changes: Sequence[Change],
    events: Sequence[Event],
) -> Workflows:
    """What clients and handlers saw of workflows, and the steps that *machine* has at the end."""
    tasks = {task.id: task for change in changes for task in change.after.values()}
    lists = [
        _step_list(read.request.task_id, read.index, read.value)
        for read in history.attempts
        if isinstance(read.value, StepPage) and read.value.after is None and not read.value.more
    ]
    # The checker knows one `notify` for each id, but a new child may take an id with another one.
    copies = (task for change in changes for task in change.after.values())
    mixed = {task.id for task in copies if task.spec.notify != tasks[task.id].spec.notify}
    parents, deliveries = {}, {}
    notify: dict[str, Sequence[str] | None] = {}
    for task in tasks.values():
        view = machine.answer(GetTask(task.id), bodies)
        page = machine.answer(GetSteps(task.id), bodies)
        if view is not None and page is not None:
            blocked_on = view.blocked_on if view.status == "blocked" else None
            lists.append(_step_list(task.id, machine.applied_index, page, blocked_on))
        if task.extras.parent is not None:
            parents[task.id] = task.extras.parent
        if task.spec.type == DELIVERY:
            decode = json.loads if task.spec.content_type == JSON else msgpack.unpackb
            notice = decode(task.payload)
            deliveries[task.id] = notice["id"], notice["status"]
        elif task.id in mixed:
            notify[task.id] = None
        elif task.spec.notify is not None:
            notify[task.id] = task.spec.notify.on
    return Workflows(
        calls=history.calls,
        results=history.results,
        lists=lists,
        parents=parents,
        notify=notify,
        deliveries=deliveries,
        recipients=[e.task_id for e in events if e.task_id and e.queue == CHAT_QUEUE],
        replays={
            old.lease_token: change.after[old.id].spec.replay
            for change in changes
            for old in change.before.values()
            if old.lease_token is not None and old.id in change.after
        },
        not_urgent=_not_urgent(changes),
    )


def _not_urgent(changes: Sequence[Change]) -> frozenset[int]:
    """The tokens of the leases whose tasks were not urgent."""
    return frozenset(
        event.lease_token or 0
        for change in changes
        for event in change.events
        if event.kind == "leased" and event.task_id in change.after
        if not change.after[event.task_id or ""].spec.is_urgent
    )


def _step_list(
    task_id: str, index: int, page: StepPage, blocked_on: tuple[str, ...] | None = None
) -> StepList:
    steps = []
    for step in page.steps:
        result = None if step.result is None else step.result.decode()
        steps.append(
            SeenStep(step.name, step.status, result, step.error, step.task_id, step.position)
        )
    return StepList(task_id, index, tuple(steps), blocked_on)
