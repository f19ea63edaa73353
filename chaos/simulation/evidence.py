"""Turns a simulated run into `Evidence`, the input of the checkers that verify real runs.

The record holds only data that a run of real processes also produces: the clients' history, the
events, and what nodes report and log.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from quorate.base.values.events import Event
from quorate.base.values.new_task import NewTask
from quorate.base.values.payloads import Stored
from quorate.chaos.checkers.accounting import FINAL
from quorate.chaos.checkers.evidence import Evidence
from quorate.chaos.lab.history import FOREVER, Row, Type
from quorate.chaos.simulation.history import Attempt, History, Outcome, RequestKind
from quorate.chaos.simulation.hosts.cluster import Cluster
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
    bodies: Mapping[Stored, bytes],
) -> Evidence:
    """Return the record of a finished run. *probed* names the nodes that had to serve at its end.

    A simulated run ends before its queues are drained, so unfinished tasks are no violation.
    *bodies* has the contents that a query about a task may need.
    """
    observer, attempts = cluster.judge.observer, history.attempts
    machine = newest_machine(cluster)
    rows = [row for number, attempt in enumerate(attempts) for row in _rows(number, attempt)]
    rows += _bulk_retries(attempts, events)
    purged = _purged(attempts, events)
    return Evidence(
        rows=rows,
        events=events,
        logs={name: [log[index] for index in sorted(log)] for name, log in observer.logs.items()},
        observations=observer.observations,
        faults=observer.faults,
        begun_anew=observer.begun_anew,
        final={} if machine is None else _final_statuses(machine, bodies, rows, purged),
        is_drained=False,
        healed=cluster.plan.seconds,
        nodes=probed,
    )


def newest_machine(cluster: Cluster) -> StateMachine | None:
    """The state machine that has applied the most entries, or None if no node runs."""
    machines = [node.replica.machine for node in cluster.nodes if node.replica is not None]
    return max(machines, key=lambda machine: machine.applied_index, default=None)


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
