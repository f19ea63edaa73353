"""Keeps the tasks that a dependency has cancelled, and resumes them together with it.

Such a task is *stranded*. Its dependency lists it in `Steps.stranded`, and passes its own retention
on to it. Either may be archived, so each change is a `Release`: see `kept_children.py`.
"""

from __future__ import annotations

from quorate.cluster.state_machine.archive.records import NEVER
from quorate.cluster.state_machine.model import COMPLETED
from quorate.cluster.state_machine.queue_patterns import Patterns, matches
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.steps import Steps
from quorate.cluster.state_machine.records.tasks import Task, removal_ms, steps_of
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import restoring, retries
from quorate.cluster.state_machine.tasks.commands import Retry
from quorate.cluster.state_machine.workflows.records import (
    KEEPS_DEPENDANT,
    RESUMES_DEPENDANT,
    KeptChildren,
    Release,
)
from quorate.cluster.state_machine.workflows.steps import steps
from quorate.cluster.state_machine.workflows.steps.child_retries import Path, Relatives


def note(state: State, dependency: Task | None, dependency_id: str, dependant: str) -> None:
    """Keep a task that has just been stranded, unless its *dependency* was resumed meanwhile."""
    if dependency is None or (dependency.status.is_final and dependency.status is not COMPLETED):
        keep(state, dependency, dependency_id, dependant)
        return
    visible = (steps_of(dependency) or Steps(0)).visible
    release = Release(dependant, dependency_id, action=RESUMES_DEPENDANT, visible=visible)
    state.of(KeptChildren).released.append(release)


def keep(state: State, dependency: Task | None, dependency_id: str, dependant: str) -> None:
    """List a stranded task, and keep it for as long as its *dependency*."""
    until_ms = 0
    if dependency is not None:
        restoring.restore(state, dependency)
        record = steps.of(state, dependency)
        listed = record.stranded = record.stranded or {}
        size = 0 if dependant in listed else sizes.name_bytes(dependant)
        steps.grow(state, dependency, record, size)
        listed[dependant], until_ms = None, removal_ms(dependency) or NEVER
    release = Release(dependant, dependency_id, until_ms, is_retryable=True, action=KEEPS_DEPENDANT)
    state.of(KeptChildren).released.append(release)


def resume(state: State, dependant: Task, visible: Patterns) -> bool:
    """Let a stranded task wait for its dependencies again. Return False if it must stay."""
    relatives, retry = Relatives(state), Retry.resuming(dependant.id, visible=visible)
    path = retries.check(state, relatives, dependant, retry)
    if not isinstance(path, Path) or not matches(visible, dependant.spec.queue):
        return False
    return retries.carry_out(state, relatives, dependant, path, retry) is None
