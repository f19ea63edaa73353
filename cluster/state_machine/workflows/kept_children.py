"""Keeps a child for as long as its parent keeps its step, or may resume it.

That holds if neither the child nor its type sets a retention. If one does, the parent keeps the
child only while neither of them has completed, because a retry then needs the child.
Before version 6, only a failed child is kept, while its parent is unfinished or a dead letter.

A failed child that owes a compensation, a cleanup or a shielded step is kept without an end,
whatever becomes of its parent. Like a dead letter, it waits for a person, and is listed for that.

This extends the child's retention. It is archived and deleted like other tasks, but not evicted
while it is kept without an end (`records/protected.py`).

Each child stores for how long it is kept, so that it expires from the archive without its parent.
When that time changes, the child gets a `Release`, and passes it on to its own children. It changes
when the parent ends, is retried or is removed, and when the step is discarded.

The same queue has all other changes of tasks that the leader may have to look up: see `Release`.
"""

from __future__ import annotations

from dataclasses import dataclass
from itertools import islice
from typing import ClassVar, Final

from quorate.base.values.new_task import (
    DEFAULT_NAMESPACE,
    LEFT_OUT_BITS,
    NO_EXTRAS,
    Policy,
    TaskSpec,
)
from quorate.base.values.rule_versions import (
    CHILDREN_KEPT_FROM,
    OWING_CHILDREN_FROM,
    PROTECTED_FROM,
    TREES_FROM,
)
from quorate.base.values.step_values import StepStatus
from quorate.cluster.state_machine.archive import blocks, lookups
from quorate.cluster.state_machine.archive.commands import WithRows
from quorate.cluster.state_machine.archive.records import NEVER, Archive
from quorate.cluster.state_machine.archiving import sealing
from quorate.cluster.state_machine.commands import Command, Noted
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.model import COMPLETED, FAILED
from quorate.cluster.state_machine.parts import (
    Clock,
    Contents,
    Loading,
    Part,
    Row,
    Section,
    Timer,
    Urgency,
    batches,
)
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.records.steps import Step, children_of
from quorate.cluster.state_machine.records.tasks import Task, removal_ms, steps_of
from quorate.cluster.state_machine.registry import UPKEEP, answers, handles
from quorate.cluster.state_machine.scope import Hides, all_queues
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import cancel_requests, restoring, transitions
from quorate.cluster.state_machine.type_options.records import OptionsByType
from quorate.cluster.state_machine.workflows import dependants
from quorate.cluster.state_machine.workflows.records import (
    ASKS_PARENT,
    CANCELS,
    KEEPS_DEPENDANT,
    NOTES_DEPENDANT,
    REPORTS,
    UNPAUSES,
    KeptChildren,
    Release,
)
from quorate.cluster.state_machine.workflows.steps import (
    child_retries,
    compensations,
    dependencies,
    family,
    steps,
    unpausing,
)

# The most children that one `ReleaseChildren` handles, and the size of their rows.
CHILDREN_MAX: Final = 64
BYTES_MAX: Final = 400_000

_RETENTION_LEFT_OUT: Final = LEFT_OUT_BITS["retention_ms"]
_USUAL_RETENTION_MS: Final = Policy().retention_ms


def keep(state: State, parent: Task | None, child: Task) -> None:
    """Set for how long a child is kept, if it has just ended.

    Without a *parent* in memory, it is kept until that has been looked up in the archive. Before
    `OWING_CHILDREN_FROM`, a child that ran alone keeps its earlier time instead.
    """
    keeps_time = child_retries.is_alone(child) and state.machine_version < OWING_CHILDREN_FROM
    if not child.status.is_final or (parent is None and keeps_time):
        return
    parent_id = (child.extras or NO_EXTRAS).parent or ""
    if _owes(state, child):
        _keep_until(state, child, NEVER)
    elif parent is not None:
        _keep_until(state, child, _kept_by_parent_ms(state, parent, child))
    elif state.machine_version >= PROTECTED_FROM and state.of(Archive).tasks:
        _keep_until(state, child, NEVER)
        state.of(KeptChildren).released.append(Release(parent_id, child.id, action=ASKS_PARENT))
    else:
        _keep_until(state, child, 0)


def _owes(state: State, child: Task) -> bool:
    """Whether *child* has failed, and left a step unfinished that not even a cancel would stop."""
    if child.status is not FAILED or state.machine_version < OWING_CHILDREN_FROM:
        return False
    return compensations.owes_steps(child) or bool(compensations.past_to_finish(child))


def _answer_child(state: State, parent: Task | None, parent_id: str, child_id: str) -> None:
    """Tell a child for how long its *parent* keeps it. Either may be archived."""
    known = None if parent is None else steps_of(parent)
    release = Release(child_id, parent_id)
    if parent is not None and known is not None:
        steps.spend(state, len(known.by_name))
        if child_id in [*children_of(known.by_name.values()), *known.resumable_children()]:
            release = Release(child_id, parent_id, _keeps_until_ms(parent), _may_retry(parent))
    state.of(KeptChildren).released.append(release)


def keep_failed(state: State, parent: Task, step: Step, child: Task) -> None:
    """Like `keep`, before version 6."""
    is_needed = step.status is StepStatus.FAILED and transitions.keeps_children(parent)
    if is_needed and state.machine_version >= CHILDREN_KEPT_FROM:
        _keep_until(state, child, NEVER)


def parent_ended(state: State, task: Task) -> None:
    """Tell the children of a task that has just ended, unless nothing changes for them."""
    has_completed = task.status is COMPLETED and state.machine_version >= TREES_FROM
    if has_completed or not transitions.keeps_children(task):
        transitions.pass_on_retention(state, task)


def _kept_by_parent_ms(state: State, parent: Task, child: Task) -> int:
    """The wall time until which *parent* keeps *child*: `NEVER` for no end, 0 if it does not."""
    known = steps_of(parent)
    table = {} if known is None else (known.resumable or {})
    earlier = table.get((child.extras or NO_EXTRAS).step or "")
    if family.step_of(parent, child) is None and (earlier is None or earlier.task_id != child.id):
        return 0
    return _kept_until_ms(state, child, _keeps_until_ms(parent), is_retryable=_may_retry(parent))


def _keeps_until_ms(parent: Task) -> int:
    return NEVER if transitions.keeps_children(parent) else removal_ms(parent) or 0


def _may_retry(parent: Task) -> bool:
    return parent.status is not COMPLETED


def _kept_until_ms(state: State, child: Task, until_ms: int, *, is_retryable: bool) -> int:
    """*until_ms*, or 0 if the child has a retention of its own and no retry needs it."""
    is_needed = is_retryable and child.status is not COMPLETED
    return until_ms if is_needed or not _has_own_retention(state, child.spec.plain) else 0


def _has_own_retention(state: State, spec: TaskSpec) -> bool:
    if not spec.left_out & _RETENTION_LEFT_OUT or spec.policy.retention_ms != _USUAL_RETENTION_MS:
        return True
    options = state.of(OptionsByType).get(spec.type)
    return options is not None and options.retention_ms is not None


def _keep_until(state: State, child: Task, until_ms: int) -> None:
    """Keep *child* until this wall time: `NEVER` for no end, 0 for only its own retention."""
    run = transitions.run_of(state, child)
    transitions.set_kept(state, child, is_kept=until_ms == NEVER)
    run.kept_until_ms = 0 if run.is_kept else until_ms
    transitions.set_timer(state, child)


def needs_rows(state: State) -> bool:
    """Whether the next child to release may be archived. The leader then looks it up."""
    released = state.of(KeptChildren).released
    return bool(released) and lookups.is_undecided(state, released[0].child)


@dataclass(frozen=True, slots=True)
class ReleaseChildren(Command[Noted]):
    """Release the next children, with the rows that come with this command."""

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
    """Release the next children, up to the first one that must still be looked up."""
    if state.of(Maintenance).mode is not None:  # The leader proposed it before the mode began.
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
    """Read the rows of the next children from the archive."""
    found, size = [], 0
    for release in islice(state.of(KeptChildren).released, CHILDREN_MAX):
        found.append(lookups.read(state, release.child))
        size += sum([len(row) for _, _, row in found[-1].rows])
        if size >= BYTES_MAX:
            break
    return WithRows(ReleaseChildren(), tuple(found)) if found else None


def _next_ms(state: State) -> int | None:
    is_due = state.of(KeptChildren).released and not needs_rows(state)
    return state.now.cluster_ms if is_due else None


def _release_next(state: State) -> bool:
    """Take the next `Release`. Return False if there is none, or its child must be looked up."""
    if not state.of(KeptChildren).released or needs_rows(state):
        return False
    release = state.of(KeptChildren).released.popleft()
    child = lookups.known_task(state, release.child)
    if release.action == NOTES_DEPENDANT:
        dependants.note(state, child, release.child, release.parent)
    elif release.action == ASKS_PARENT:
        _answer_child(state, child, release.child, release.parent)
    elif release.action == UNPAUSES:
        if child is not None:
            unpausing.try_again(state, child)
    elif release.action in ("", CANCELS, REPORTS):
        is_own = child is not None and (child.extras or NO_EXTRAS).parent == release.parent
        _change_child(state, child if is_own else None, release)
    elif child is not None and dependencies.is_stranded(child, release.parent):
        if release.action == KEEPS_DEPENDANT:
            _release(state, child, release)
        elif not dependants.resume(state, child, release.visible):  # Somebody else may do that.
            dependants.keep(state, state.task(release.parent), release.parent, child.id)
    return True


def _change_child(state: State, child: Task | None, release: Release) -> None:
    if not release.action:
        if child is not None and (child.status.is_final or child_retries.is_alone(child)):
            _release(state, child, release)
        return
    parent = state.task(release.parent)
    if child is not None and release.action == CANCELS:
        cancel_requests.pass_on(state, parent, child)
    if parent is not None:
        cancel_requests.report(state, parent, release.child, child)


def _release(state: State, child: Task, release: Release) -> None:
    if child.spec.is_child and child.run and child.run.is_kept and _owes(state, child):
        return
    has_trees = state.machine_version >= TREES_FROM
    # A parent in memory may have changed again since the release.
    if has_trees and (parent := family.parent_of(state, child)):
        until_ms = _kept_by_parent_ms(state, parent, child)
    else:
        until_ms = _kept_until_ms(state, child, release.until_ms, is_retryable=release.is_retryable)
    run = transitions.run_of(state, child)
    if until_ms == (NEVER if run.is_kept else run.kept_until_ms):
        return
    was_archived = state.task(child.id) is None
    restoring.restore(state, child)
    _keep_until(state, child, until_ms)
    if child.status.is_final:
        transitions.pass_on_retention(state, child)
    if has_trees and was_archived and blocks.expiry_of(child) > state.now.wall_ms:
        sealing.stage(state, child)  # It was restored only for this change, so archive it again.


def _dump(state: State) -> Contents:
    released = state.of(KeptChildren).released
    # A row leaves out the fields that load as their defaults.
    rows = (item if item.action else item[: 4 if item.until_ms else 2] for item in released)
    return batches((DEFAULT_NAMESPACE, *row) for row in rows)


def _load(loading: Loading, *rows: Row) -> None:
    loading.state.of(KeptChildren).released.extend([Release(*row[1:]) for row in rows])


KEPT_CHILDREN = Part(
    records=KeptChildren,
    sections=(Section("released", _dump, _load),),
    free=None,
    timers=(Timer(Clock.CLUSTER, _next_ms, _release_next, Urgency.BACKGROUND),),
)
