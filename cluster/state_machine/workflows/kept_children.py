"""Keeps the child of a failed step for as long as its parent is unfinished or a dead letter.

This suspends only the child's retention. It is archived, evicted and deleted like other tasks.

A child is *released* when its step is discarded, or its parent ends in another way or is removed.
Its retention then applies again, counted from its end, and its own children are released too.
"""

from __future__ import annotations

from dataclasses import dataclass
from itertools import islice
from typing import ClassVar, Final

from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.archive.commands import WithRows
from quorate.cluster.state_machine.commands import Command, Noted
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.new_task import NO_EXTRAS
from quorate.cluster.state_machine.parts import (
    Clock,
    Loading,
    Part,
    Row,
    Section,
    Timer,
    Urgency,
    batches,
)
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.records.steps import Step
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.registry import UPKEEP, answers, handles
from quorate.cluster.state_machine.rule_versions import CHILDREN_KEPT_FROM
from quorate.cluster.state_machine.scope import Hides, all_queues
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.step_values import StepStatus
from quorate.cluster.state_machine.tasks import restoring, transitions

# For one command.
CHILDREN_MAX: Final = 64
BYTES_MAX: Final = 400_000


def keep(state: State, parent: Task, step: Step, child: Task) -> None:
    """Suspend the retention of a child that has just ended, if its step has failed."""
    is_needed = step.status is StepStatus.FAILED and transitions.keeps_children(parent)
    if is_needed and state.machine_version >= CHILDREN_KEPT_FROM:
        transitions.run_of(state, child).is_kept = True
        transitions.set_timer(state, child)


def needs_rows(state: State) -> bool:
    """Whether the next child to release may be archived. The leader then looks it up."""
    released = state.workflows.released
    return bool(released) and lookups.is_undecided(state, *released[0][:2])


@dataclass(frozen=True, slots=True)
class ReleaseChildren(Command[Noted]):
    """Release the next failed children, with the rows that come with this command."""

    op: ClassVar[str] = "release_children"


@handles(
    ReleaseChildren,
    code=61,
    since=CHILDREN_KEPT_FROM,
    traffic=UPKEEP,
    scope=all_queues,
    describe=all_fields,
)
def release_children(state: State, _command: ReleaseChildren) -> Noted:
    """Stop at the first child that must still be looked up."""
    if state.maintenance.mode is not None:  # The leader proposed it before the mode began.
        return Noted(is_news=False)
    count = 0
    while count < CHILDREN_MAX and _release_next(state):
        count += 1
    return Noted(is_news=count > 0)


@dataclass(frozen=True, slots=True)
class PlanReleases(Query[Command[Noted] | None]):
    """The next `ReleaseChildren`; None if no child waits for one."""

    skips_lost_bodies: ClassVar[bool] = True


@answers(PlanReleases, scope=all_queues, hides=Hides.NOTHING)
def plan_releases(state: State, _query: PlanReleases) -> Command[Noted] | None:
    """Read the children."""
    found, size = [], 0
    for _, task_id, _ in islice(state.workflows.released, CHILDREN_MAX):
        found.append(lookups.read(state, task_id))
        size += sum([len(row) for _, _, row in found[-1].rows])
        if size >= BYTES_MAX:
            break
    return WithRows(ReleaseChildren(), tuple(found)) if found else None


def _next_ms(state: State) -> int | None:
    return state.now.cluster_ms if state.workflows.released and not needs_rows(state) else None


def _release_next(state: State) -> bool:
    if not state.workflows.released or needs_rows(state):
        return False
    namespace, task_id, parent = state.workflows.released.popleft()
    child = lookups.known_task(state, namespace, task_id)
    if child and child.run and child.run.is_kept and (child.extras or NO_EXTRAS).parent == parent:
        restoring.restore(state, child)
        child.run.is_kept = False
        transitions.set_timer(state, child)
        transitions.release_all_children(state, child)
    return True


def _load(loading: Loading, *rows: Row) -> None:
    loading.state.workflows.released.extend(rows)


KEPT_CHILDREN = Part(
    records=None,
    sections=(Section("released", lambda state: batches(state.workflows.released), _load),),
    free=None,
    check=None,
    bytes_used=None,
    timers=(Timer(Clock.CLUSTER, _next_ms, _release_next, Urgency.BACKGROUND),),
)
