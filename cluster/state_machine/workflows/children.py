"""Creates the child tasks of steps, or resumes the children from before a retry.

If a child cannot be created, for example because it could never start, its step ends with an error.
"""

from __future__ import annotations

from quorate.base.values.new_task import (
    LEFT_OUT_BITS,
    NO_EXTRAS,
    NewTask,
    TaskSpec,
    as_child,
)
from quorate.base.values.rule_versions import CHILD_RETRIES_FROM
from quorate.base.values.step_values import StepStatus
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.commands import NotLookedUp, Refusal, Refused
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.queue_patterns import Patterns
from quorate.cluster.state_machine.records.steps import (
    ERASED,
    ERASURE_AT_STAKE,
    WITHDRAWN,
    Step,
    StepOutcome,
    Steps,
)
from quorate.cluster.state_machine.records.tasks import SharedSpec, Task, key_of, tenant_of
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.submitting import origins
from quorate.cluster.state_machine.submitting.adding import add_unchecked
from quorate.cluster.state_machine.submitting.triage import require_looked_up
from quorate.cluster.state_machine.tasks import restoring, retries, transitions, uploads
from quorate.cluster.state_machine.type_options.records import OptionsByType
from quorate.cluster.state_machine.workflows.records import REPORTS, KeptChildren, Release
from quorate.cluster.state_machine.workflows.steps import (
    dependencies,
    erased_children,
    forwarding,
    holds,
    resumable_children,
    stated_attempts,
    step_losses,
    step_output,
    step_retries,
    steps,
)


def check(state: State, new_tasks: list[NewTask], visible: Patterns) -> Refused | None:
    """Refuse children whose ids are in use, or whose uploads or dependencies do not exist."""
    require_looked_up(state, new_tasks, visible)
    ids: dict[str, None] = {}
    for new in new_tasks:
        if new.id in ids or lookups.known_task(state, new.id) is not None:
            return Refused(Refusal.ID_CONFLICT, f"the id {new.id} is in use: use another id")
        ids[new.id] = None
    are_new = [True] * len(new_tasks)
    return uploads.check(state, new_tasks) or dependencies.check(state, new_tasks, are_new, visible)


def free_ids(state: State, parent: Task, ids: list[str]) -> None:
    """Remove the ended children that have these *ids*, because new tasks take their places.

    Such a child has never run, or it has outlasted an earlier task with the id of *parent*.

    Raises:
        NotLookedUp: the archive may have some of the ids.
    """
    if undecided := [task_id for task_id in ids if lookups.is_undecided(state, task_id)]:
        raise NotLookedUp(tuple(undecided), needs_whole_rows=True)
    for task_id in ids:
        child = lookups.known_task(state, task_id)
        if child and child.status.is_final and (child.extras or NO_EXTRAS).parent == parent.id:
            restoring.restore(state, child)
            transitions.remove(state, child, why="a new task has its id")


def with_proposed_ids(
    state: State, new_tasks: tuple[NewTask, ...], proposed: tuple[str, ...]
) -> tuple[NewTask, ...]:
    """Give each child its *proposed* id. If another task has that id, the child keeps its own.

    Raises:
        NotLookedUp: the archive may have some of the ids.
    """
    lookups.require(state, filter(None, proposed))
    taken = dict.fromkeys(["", *[new.id for new in new_tasks]])  # "" proposes no id.
    named = []
    for new, task_id in zip(new_tasks, proposed, strict=True):
        is_free = task_id not in taken and lookups.known_task(state, task_id) is None
        named.append(NewTask(task_id, *new[1:]) if is_free else new)  # Only the id differs.
        taken[task_id] = None
    return tuple(named)


def add(
    state: State,
    ancestors: list[Task],
    pairs: list[tuple[Step, NewTask]],
    resumed: dict[str, Task | None],
    unpausable: dict[str, None],
) -> None:
    """Add each step with its child to the parent, `ancestors[0]`. No limit of a queue applies.

    The steps in *resumed* get those earlier children instead of new ones. The children of the steps
    in *unpausable* fail after their attempts, even if nobody has stated those.
    """
    parent = ancestors[0]
    parent_steps = steps.of(state, parent)
    # These two filters also add the steps that they take out of `pairs`, as ended steps.
    if parent_steps.resumable:
        pairs = [(step, new) for step, new in pairs if not _end_erased(state, parent, step)]
    if state.of(Maintenance).refused_types:
        pairs = [(step, new) for step, new in pairs if not _fail_refused(state, parent, step, new)]
    new_tasks = origins.recorded(state, state.of(OptionsByType).apply(_inheriting(parent, pairs)))
    if stated_attempts.applies_to(state, parent):
        may_pause = [step.name not in unpausable for step, _ in pairs]
        new_tasks = stated_attempts.for_children(state, new_tasks, may_pause)
    accepted, replaced = [], []
    resumed_children: list[Task] = []
    for (step, _), new in zip(pairs, new_tasks, strict=True):
        error = _deadlock(state, ancestors, new) or _erasure(state, ancestors, step, new)
        error = error or _too_many_copies(state, parent, new)
        if error is None and step.name in resumed:
            resumed_children += _attach(state, parent, step, resumed[step.name])
        elif error is None:
            step.task_id = new.id
            steps.add_open(state, parent, step)
            accepted.append(new)
            if parent_steps.resumable and step.name in parent_steps.resumable:
                replaced.append(step.name)
        else:
            steps.add_ended(state, parent, step, StepStatus.FAILED, StepOutcome(error=error))
        steps.announce(state, parent, step)
    if replaced:
        resumable_children.give_up_children(state, parent, parent_steps, replaced)
        step_output.replace_children(state, parent, replaced)
    for child in resumed_children:
        _resume(state, child, step_retries.options_of(state, ancestors))
    holds.add_children(state, parent, resumed_children + add_unchecked(state, accepted))


def _attach(state: State, parent: Task, step: Step, child: Task | None) -> list[Task]:
    """Add the open *step* of an earlier *child*. Return that, if it must be resumed now."""
    parent_steps = steps.of(state, parent)
    step.task_id = (parent_steps.resumable or {})[step.name].task_id
    steps.add_open(state, parent, step)
    if child and not child.status.is_final:  # It is being cancelled, so it stays resumable.
        return []
    resumable_children.set_resumable(state, parent, parent_steps, step.name, None)
    is_safe = step_losses.is_safe_resume(state, parent_steps)
    if child and (resumable_children.can_resume(child) or not is_safe):
        return [child]
    step.fate = WITHDRAWN
    state.of(KeptChildren).released.append(Release(step.task_id, parent.id, action=REPORTS))
    return []


def _resume(state: State, child: Task, options: Steps) -> None:
    restoring.restore(state, child)
    retries.begin_anew(
        state,
        child,
        keeps_keys=options.keeps_keys,
        visible=options.visible,
        is_resume=options.is_resume,
    )
    if child.spec.has_steps:
        child_steps = steps.of(state, child)
        child_steps.resumed_at, child_steps.reruns_gone = child_steps.ended, options.reruns_gone


def _end_erased(state: State, parent: Task, step: Step) -> bool:
    """If the earlier child of *step* was erased, add the step as cancelled and return True.

    If only a descendant of that child was erased, the step just inherits that stake.
    """
    parent_steps = steps.of(state, parent)
    earlier = (parent_steps.resumable or {}).get(step.name)
    if earlier is None or earlier.stake < ERASURE_AT_STAKE:
        return False
    step.stake = earlier.stake
    if earlier.stake != ERASED:
        return False
    step.task_id = earlier.task_id
    outcome = erased_children.outcome_of(earlier.task_id)
    resumable_children.set_resumable(state, parent, parent_steps, step.name, None)
    steps.add_ended(state, parent, step, StepStatus.CANCELLED, outcome)
    steps.announce(state, parent, step)
    return True


def _fail_refused(state: State, parent: Task, step: Step, new: NewTask) -> bool:
    """Add *step* as failed if an operator has refused its child's type. Return whether it has."""
    if new.spec.type not in state.of(Maintenance).refused_types:
        return False
    error = f"type_refused: an operator has refused tasks of the type {new.spec.type}"
    steps.add_ended(state, parent, step, StepStatus.FAILED, StepOutcome(error=error))
    steps.announce(state, parent, step)
    return True


def _erasure(state: State, ancestors: list[Task], step: Step, new: NewTask) -> str | None:
    """The error of a child whose tenant is being erased. The erasure is noted in the ancestors.

    A parent of the same tenant still gets its child, because a failure would make it compensate.
    """
    is_erased = bool(state.of(Maintenance).erasing) and origins.is_being_erased(state, new)
    if is_erased and tenant_of(new) != tenant_of(ancestors[0]):
        if state.machine_version >= CHILD_RETRIES_FROM:
            step.stake = ERASED
            erased_children.note(state, ancestors, ERASURE_AT_STAKE)
        return "tenant_erasing: the child's tenant is being erased"
    return None


def _too_many_copies(state: State, parent: Task, new: NewTask) -> str | None:
    limit = forwarding.COPIES_MAX
    is_forwarded = (new.extras or NO_EXTRAS).forwards_output
    if is_forwarded and len(forwarding.receivers(state, parent)) >= limit:
        return f"forward_output: the output would reach {limit + 1} ancestors, the limit is {limit}"
    return None


def _inheriting(parent: Task, pairs: list[tuple[Step, NewTask]]) -> tuple[NewTask, ...]:
    """The children, with what they inherit and the names of their parent and their steps."""
    traceparent = (parent.extras or NO_EXTRAS).traceparent
    sent_spec = spec = None  # Adjacent children with the same spec share the derived one too.
    new_tasks = []
    for step, new in pairs:
        if spec is None or new.spec is not sent_spec:
            sent_spec, spec = new.spec, _child_spec(parent.spec, new.spec)
        extras = as_child(new.extras or NO_EXTRAS, parent.id, step.name, traceparent)
        new_tasks.append(NewTask(new.id, new.payload, spec, new.delay_ms, new.run_at_ms, extras))
    return tuple(new_tasks)


def _child_spec(parent: SharedSpec, spec: TaskSpec) -> TaskSpec:
    return spec._replace(
        priority=parent.priority if spec.left_out & LEFT_OUT_BITS["priority"] else spec.priority,
        tenant=parent.tenant if spec.tenant is None else spec.tenant,
        holds_key=False,
        is_child=True,
    )


def _deadlock(state: State, ancestors: list[Task], new: NewTask) -> str | None:
    """The error of a child that would wait for a task that waits for the child."""
    extras = new.extras or NO_EXTRAS
    for ancestor in ancestors:
        is_same_queue = ancestor.spec.queue == new.spec.queue
        if extras.key is not None and key_of(ancestor) == extras.key and is_same_queue:
            return _key_error(ancestor.id, extras.key)
        if ancestor.id in extras.depends_on:
            return f"the child could never start: it depends on its ancestor {ancestor.id}"
    if extras.key is not None:
        for hold in holds.above(state, ancestors[0]):  # Its task may have been removed.
            if (hold.key, hold.spec.queue) == (extras.key, new.spec.queue):
                return _key_error(hold.task_id, extras.key)
    return None


def _key_error(ancestor: str, key: str) -> str:
    return f"the child could never start: its ancestor {ancestor} has the key {key!r}"
