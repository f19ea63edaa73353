"""Treats the simulated state as a backup, and resubmits its workflows to an empty state machine.

The run itself is not changed.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from quorate.base.values.events import Event
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.base.values.step_values import OPEN, StepKind, StepView
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.commands import Command, RaiseVersion, Refused, Tick
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.resubmitting import exporting
from quorate.cluster.state_machine.resubmitting.commands import Resubmit
from quorate.cluster.state_machine.tasks.commands import Retry
from quorate.cluster.state_machine.workflows.queries import GetSteps
from tests.cluster.state_machine.invariants import check

WAITS_UNTIL_WHOLE = "a workflow from a backup is retried only once it is whole"
GOES_ON_AS_IT_WAS = "a workflow from a backup goes on as it was"

_ENTRIES_APART = 8
_RECORDS_MAX = 5  # In each part. It is small, so that a workflow takes several parts.


class ResubmitPromises:
    """Every few entries, resubmits a workflow that has just changed, and checks the copy."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._next_index = 0

    def after(self, _replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check one entry."""
        for event in events:
            task = self._machine.state.task(event.task_id or "")
            if task is not None and event.index >= self._next_index and is_open_root(task):
                self._next_index = event.index + _ENTRIES_APART
                yield from bring_back(self._machine, task)


def is_open_root(task: Task) -> bool:
    """Whether *task* is an unfinished workflow without a parent."""
    return task.spec.has_steps and not (task.spec.is_child or task.status.is_final)


def bring_back(source: StateMachine, root: Task) -> Iterator[Finding]:
    """Send all parts but the last, then all of them again, and retry the workflow."""
    parts = list(exporting.commands(source.state, root, "now", _RECORDS_MAX))
    if any(map(_has_large_value, parts)):
        return  # Only a client can upload.
    copy, resume = StateMachine(), Retry.resuming(root.id)

    def apply(*commands: Command[Any]) -> Any:
        """Apply one entry to the copy, and return the reply to its last command."""
        times = {"cluster_time_ms": 0, "wall_time_ms": 0}  # No sleep is due then.
        return copy.apply_entry(commands, index=copy.applied_index + 1, term=1, **times).replies[-1]

    if not isinstance(apply(RaiseVersion(NEWEST_VERSION), *parts[:-1], resume), Refused):
        yield WAITS_UNTIL_WHOLE, f"{root.id} was retried before its last part"
        return
    apply(*parts)
    apply(resume)
    apply(Tick())
    yield from ((GOES_ON_AS_IT_WAS, text) for text in check(copy))
    before, after = dict(_describe(source, root.id)), dict(_describe(copy, root.id))
    # A None marks something that may end at once in the copy, which may change all the rest.
    if None not in before.values() and before != after:
        name = next(key for key in before | after if before.get(key) != after.get(key))
        yield GOES_ON_AS_IT_WAS, f"{name} was {before.get(name)}, and is {after.get(name)}"


def _has_large_value(part: Resubmit) -> bool:
    records: list[Any] = [*part.runs, *part.steps, *(new.spec for new in part.tasks)]
    return any(record.is_large for record in records)


def _describe(machine: StateMachine, task_id: str) -> Iterator[tuple[str, object]]:
    """Yield, by name, what replays depend on in a task, its steps and its awaited children.

    The value is None for a task that may end as soon as it is resubmitted.
    """
    task = machine.state.answer(lookups.read_task, task_id, {})
    page = machine.answer(GetSteps(task_id))
    assert task is not None, "an open step has its child"
    assert page is not None, "a task has a page of steps"
    steps = steps_of(task)
    is_cancelled = bool(task.run and task.run.cancel_requested)
    retried = (steps.horizon, steps.resumable) if steps else (0, None)
    keys = page.restarts, dict(page.discarded)
    ends = task.status.is_final or (is_cancelled and not task.spec.has_steps)
    spec = task.spec.plain._replace(is_urgent=False)  # Urgency is a queue position, not an option.
    yield task_id, None if ends else (spec, is_cancelled, keys, page.seen, retried)
    for place, step in enumerate(sorted(page.steps, key=lambda view: view.added)):
        is_awaited = step.status is OPEN and step.task_id is not None
        if is_awaited and step.name.startswith("dependency:"):
            yield f"{task_id}/{step.name}", None
            continue
        yield f"{task_id}/{step.name}", (place, _comparable(step))
        if is_awaited:
            yield from _describe(machine, step.task_id or "")


def _comparable(step: StepView) -> StepView:
    """Drop the fields that a resubmission resets: a function asks its limits again.

    The resume that lets the workflow go on also ends its pauses.
    """
    failed = 0 if step.is_paused else step.failed_attempts
    step = step._replace(failed_attempts=failed, pauses_after=0, is_paused=False)
    until_ms = step.until_ms if step.kind is StepKind.SLEEP else None
    return step._replace(added=0, limits=(), starts_in_ms=None, until_ms=until_ms)
