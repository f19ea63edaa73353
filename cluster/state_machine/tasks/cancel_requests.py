"""A person's request to cancel a task. It holds: only a resume that names a step overrides it.

It also takes a task that has failed, and it reaches the failed descendants. The request stays in
the step `cancel` of a workflow, and in the fate `WITHDRAWN` of a child's step.
"""

from __future__ import annotations

from itertools import pairwise

from quorate.base.values.new_task import NO_EXTRAS
from quorate.base.values.rule_versions import HELD_CANCEL_FROM, STEPS_FROM, UNSEEN_CANCELS_FROM
from quorate.base.values.step_values import (
    CANCEL,
    OPEN,
    THIRD_REPLAY,
    StepKind,
    StepStatus,
)
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.commands import Refusal, Refused, too_early
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.model import COMPLETED, FAILED, TaskStatus
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.steps import (
    DETACHED,
    ERASED,
    ERASURE_AT_STAKE,
    UNWANTED,
    WITHDRAWN,
    Step,
    Steps,
)
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.registry import UPKEEP, handles
from quorate.cluster.state_machine.scope import of_task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import (
    cancellation,
    leases,
    restoring,
    retries,
    transitions,
)
from quorate.cluster.state_machine.tasks.commands import Accepted, Cancel
from quorate.cluster.state_machine.workflows.records import (
    CANCELS,
    KeptChildren,
    Release,
)
from quorate.cluster.state_machine.workflows.steps import (
    child_retries,
    compensations,
    dependencies,
    dormancy,
    family,
    reopening,
    resumable_children,
    step_retries,
    steps,
)
from quorate.cluster.state_machine.workflows.steps.child_retries import Relatives


@handles(Cancel, code=10, since=1, traffic=UPKEEP, scope=of_task, describe=all_fields)
def cancel(state: State, command: Cancel) -> Accepted | Refused:
    """Cancel a waiting task now. If it is running or has steps, ask its handler to stop."""
    if command.force and state.machine_version < STEPS_FROM:
        return too_early(state.machine_version, "force", STEPS_FROM)
    task = lookups.named_task(state, command.task_id)
    if task is None:
        return leases.unknown(command.task_id)
    if refused := refusal(state, task):
        return refused
    is_news = carry_out(state, task, Relatives(state), force=command.force)
    return Accepted(task.id, task.status, is_duplicate=not is_news)


def refusal(state: State, task: Task) -> Refused | None:
    """Why *task* takes no request to cancel."""
    takes_failed = state.machine_version >= HELD_CANCEL_FROM and _has_failed(task)
    if task.status.is_final and task.status is not TaskStatus.CANCELLED and not takes_failed:
        detail = f"task {task.id} is {task.status}: it has ended already"
        return Refused(Refusal.NOT_CANCELLABLE, detail, ("not_cancellable", task.id, task.status))
    if objection := dormancy.objection(state, task) if takes_failed else None:
        return Refused(Refusal.NOT_CANCELLABLE, objection)
    if dormancy.is_dormant(task) and not takes_failed:
        return Refused(
            Refusal.NOT_CANCELLABLE,
            f"task {task.id} is from a backup, and goes on with its workflow. Cancel the workflow,"
            " or resume it in maintenance mode and cancel this task after the mode has ended",
        )
    return None


def carry_out(state: State, task: Task, relatives: Relatives, *, force: bool = False) -> bool:
    """Cancel a task for which there is no `refusal`. Return whether that has changed it."""
    holds = state.machine_version >= HELD_CANCEL_FROM
    ancestors = list(relatives.lineage(task))[1:] if holds else []
    parent = ancestors[0] if ancestors else None
    is_news = holds and _withdraw(state, parent, task)
    _tell_ancestors(state, ancestors)
    if holds and dormancy.is_dormant(task):
        retries.begin_anew(state, task)
    is_news |= _force(state, task) if force else _request(state, task)
    if holds and is_news and not force:
        _reach_children(state, task)
    if parent is not None and is_news:
        report(state, parent, task.id, task)
    return is_news


def cancel_match(state: State, task: Task) -> None:
    """Cancel an unfinished task that a filter has selected."""
    carry_out(state, task, Relatives(state, lookups.known_task))


def pass_on(state: State, parent: Task | None, child: Task) -> None:
    """Let the request reach *child*, unless a resume has overridden it meanwhile."""
    is_overridden = parent is not None and CANCEL not in steps.of(state, parent).by_name
    if not (is_overridden or child.status is COMPLETED or child_retries.is_alone(child)):
        _request(state, child)
        _reach_children(state, child)


def report(state: State, parent: Task, child_id: str, child: Task | None) -> None:
    """End the open step of a child that has ended earlier, or is gone."""
    if child is None:
        known = steps.of(state, parent).open_steps()
        step = next((step for step in known if step.task_id == child_id), None)
    else:
        step = family.step_of(parent, child) if child.status.is_final else None
    if step is None or step.status is not OPEN or (child and dormancy.is_dormant(child)):
        return
    ending = (
        dependencies.ending_of(state, child) if child else dependencies.deletion(state, child_id)
    )
    dependencies.copy_ending(state, parent, step, ending)
    if child is not None:
        step.stake = max(step.stake, resumable_children.stake_of(child))
    steps.announce(state, parent, step)


def _has_failed(task: Task) -> bool:
    """Whether *task* has ended in a way after which a resume in bulk would run it."""
    return task.status is FAILED or (task.status is TaskStatus.EXPIRED and task.spec.is_child)


def _request(state: State, task: Task) -> bool:
    """Cancel *task*, and return whether that has changed it."""
    if not _has_failed(task):
        if is_news := cancellation.is_cancellable(task):
            cancellation.request(state, task)
        return is_news
    restoring.restore(state, task)
    if not task.spec.has_steps:
        retries.end_as_cancelled(state, task)
        return True
    is_news = _remember(state, task)
    if compensations.owes_steps(task):  # Only a resume runs a failed step again.
        return is_news
    if state.machine_version >= UNSEEN_CANCELS_FROM and compensations.has_begun(task):
        # A replay would raise the old failure and never the request, and then seem to be cancelled.
        return is_news
    retries.block_again(state, task)
    step_retries.cancel_failures(state, task, awaits_children=True)
    cancellation.wait_for_children(state, task)
    return True


def _force(state: State, task: Task) -> bool:
    is_news = _has_failed(task) or not task.status.is_final
    if _has_failed(task):
        restoring.restore(state, task)
        retries.end_as_cancelled(state, task)
    cancellation.force(state, task)
    if is_news and task.spec.has_steps and state.machine_version >= HELD_CANCEL_FROM:
        _remember(state, task)
    return is_news


def _remember(state: State, task: Task) -> bool:
    """Give an ended workflow the step `cancel`. Return False if it has that already."""
    if CANCEL in steps.of(state, task).by_name:
        return False
    transitions.run_of(state, task).cancel_requested = True
    step = Step(CANCEL, StepKind.CANCEL, state.now.wall_ms)
    steps.add_ended(state, task, step, StepStatus.COMPLETED, None)
    if task.status is FAILED:
        before = state.bytes_used  # The event grows the timeline of an ended task.
        state.emit_event("cancel_requested", task)
        state.count_ended(task, state.bytes_used - before)
    return True


def _withdraw(state: State, parent: Task | None, task: Task) -> bool:
    """Keep the resume of a parent or a dependency from running *task*. Return whether it's news."""
    if not task.spec.is_child:
        return _leave_dependency(state, task)
    restoring.restore(state, task)
    task_steps = steps.of(state, task)
    was_withdrawn, task_steps.is_withdrawn = task_steps.is_withdrawn, True
    step = None if parent is None else family.step_of(parent, task)
    if parent is not None and step is None:
        _withdraw_resumable(state, parent, task)
    if parent is None or step is None or parent.status is COMPLETED or step.fate == DETACHED:
        return not was_withdrawn
    restoring.restore(state, parent)
    parent_steps = steps.of(state, parent)
    is_unanswered = step.status is StepStatus.FAILED and step.position > parent_steps.horizon
    if (
        is_unanswered
        and parent.spec.plain.replay >= THIRD_REPLAY
        and not dormancy.is_dormant(parent)
    ):
        reopening.reopen(state, parent, step, [])  # So that the parent sees the child as cancelled.
        if not parent.status.is_final:
            reopening.tell(state, parent, step)
    resumable_children.set_resumable(state, parent, parent_steps, step.name, None)
    step.fate = WITHDRAWN
    return is_unanswered or not was_withdrawn


def _tell_ancestors(state: State, ancestors: list[Task]) -> None:
    """Note the cancel above the parent too, because a deletion of the parent forgets it."""
    for below, above in pairwise(ancestors):
        known = steps.of(state, above)
        if above.status is not COMPLETED and below.id not in (known.cancelled_below or ()):
            restoring.restore(state, above)
            known.cancelled_below = known.cancelled_below or {}
            known.cancelled_below[below.id] = None
            steps.grow(state, above, known, sizes.name_bytes(below.id))


def _withdraw_resumable(state: State, parent: Task, child: Task) -> None:
    """If *parent* is about to resume *child*, tell it. The child may be deleted before that."""
    name, known = (child.extras or NO_EXTRAS).step or "", steps_of(parent) or Steps(0)
    earlier = (known.resumable or {}).get(name)
    if earlier is not None and earlier.task_id == child.id and earlier.stake < ERASURE_AT_STAKE:
        restoring.restore(state, parent)
        resumable_children.set_resumable(
            state, parent, known, name, earlier._replace(stake=UNWANTED)
        )


def _leave_dependency(state: State, task: Task) -> bool:
    if not dependencies.is_stranded(task):
        return False
    restoring.restore(state, task)
    run, before = transitions.run_of(state, task), state.bytes_used
    transitions.set_error(state, run, None)  # Only this error makes it a stranded task.
    state.count_ended(task, state.bytes_used - before)
    transitions.set_kept(state, task, is_kept=False)
    transitions.set_timer(state, task)
    transitions.pass_on_retention(state, task)
    return True


def _reach_children(state: State, task: Task) -> None:
    """Pass the request on to the uncompleted children, which may be archived."""
    task_steps = steps_of(task) or Steps(0)
    steps.spend(state, len(task_steps.by_name))
    children = [step.task_id for step in task_steps.by_name.values() if _is_reached(task, step)]
    for name, child in (task_steps.resumable or {}).items():
        trace = task_steps.beginning_of(name)
        if name not in task_steps.by_name and (trace is None or not trace.compensates):
            children.append(child.task_id)
    for child_id in filter(None, children):
        state.of(KeptChildren).released.append(Release(child_id, task.id, action=CANCELS))


def _is_reached(task: Task, step: Step) -> bool:
    is_over = step.status is StepStatus.COMPLETED or step.stake == ERASED
    return not (is_over or step.is_dependency or compensations.is_spared(task, step))
