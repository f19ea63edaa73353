"""What the checkers of real runs get to know about the workflows of a simulated run."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from weakref import WeakKeyDictionary

import msgpack

from quorate.base.values.events import Event
from quorate.base.values.payloads import JSON, Stored
from quorate.base.values.step_values import StepPage
from quorate.chaos.checkers.evidence import Evidence, SeenStep, StepList, Workflows
from quorate.chaos.lab.history import FOREVER, Row, Type
from quorate.chaos.simulation.evidence import newest_machine
from quorate.chaos.simulation.history import History
from quorate.chaos.simulation.runner import Simulation
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.workflows.queries import GetSteps
from tests.workloads.bodies.invariants import BodyPromises
from tests.workloads.messages.invariants import QUEUE as CHAT_QUEUE
from tests.workloads.workflows.invariants import Change, changes_of
from tests.workloads.workflows.programs import DELIVERY

# Several hooks need the changes of a run, and it takes a replay of the log to find them.
_CHANGES: WeakKeyDictionary[Simulation, list[Change]] = WeakKeyDictionary()


def changes_in(run: Simulation) -> list[Change]:
    """What each command of the finished *run* did, if it has workflows."""
    if run not in _CHANGES:
        knobs = run.plan.knobs
        has_workflows = run.plan.workflow_users or knobs["breakers"] or knobs["fillers"]
        _CHANGES[run] = changes_of(run.judge.ledger) if has_workflows else []
    return _CHANGES[run]


def with_workflows(run: Simulation, evidence: Evidence) -> Evidence:
    """Add the workflows of the finished *run* to its *evidence*."""
    changes, machine = changes_in(run), newest_machine(run.cluster) or StateMachine()
    bodies = run.cluster.watcher(BodyPromises).contents() if changes else {}
    # The archive's client submits dependencies, even in a run without workflows.
    all_changes = changes_of(run.judge.ledger) if run.plan.block_rows and not changes else changes
    return replace(
        evidence,
        rows=[*evidence.rows, *_reopenings(all_changes)],
        workflows=_workflows(machine, bodies, run.history, changes, evidence.events),
    )


def _reopenings(changes: Sequence[Change]) -> Iterator[Row]:
    """Yield a retry with an unknown outcome for each task that has followed another one's retry."""
    for change in changes:
        for task_id, old in change.before.items():
            is_dependant = old.extras.depends_on and change.is_retried(task_id)
            if is_dependant or (old.status.is_final and change.reopened(task_id)):
                tag = f"child-{change.log_index}"
                yield Row(tag, "retry", {"id": task_id}, tag, 0.0, FOREVER, Type.INFO)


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
