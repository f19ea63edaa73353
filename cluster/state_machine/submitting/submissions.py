"""Submissions: all tasks of a command are added, or none."""

from __future__ import annotations

from typing import Any, Final

from quorate.base.values.new_task import NewTask, TaskSpec
from quorate.base.values.rule_versions import HIDDEN_OPTIONS_FROM, SUBMIT_EACH_FROM
from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.cluster.state_machine.descriptions import task_fields
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.queue_patterns import Patterns, matches
from quorate.cluster.state_machine.registry import SUBMISSION, handles
from quorate.cluster.state_machine.scope import new_tasks
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.submitting import adding, origins
from quorate.cluster.state_machine.submitting.triage import Triage, require_looked_up
from quorate.cluster.state_machine.tasks.commands import (
    Submit,
    SubmitEach,
    Submitted,
    SubmittedTask,
)
from quorate.cluster.state_machine.type_options.records import (
    QUEUE_LEFT_OUT,
    OptionsByType,
    hidden_option_error,
)

_new: Final = tuple.__new__  # Creates a NamedTuple three times as fast as its constructor.


def _described(command: Submit | SubmitEach) -> dict[str, Any]:
    return {"tasks": [task_fields(task) for task in command.tasks]}


@handles(Submit, code=1, since=1, traffic=SUBMISSION, scope=new_tasks, describe=_described)
def submit(state: State, command: Submit) -> Submitted | Refused:
    """Add the new tasks. Tasks that already exist are left unchanged, unless they are debounced.

    Refused: ID_CONFLICT and IDEMPOTENCY_CONFLICT when an id or idempotency key was already used
    with a different body, or the id by a hidden task; IDEMPOTENCY_FULL when too many idempotency
    keys are stored; QUEUE_FULL when a queue would get longer than its settings allow; CLUSTER_FULL
    when the new tasks exceed the memory quota; FORBIDDEN when a task would get a hidden queue or
    option from its type; DEPENDENCY_UNKNOWN; UPLOAD_UNKNOWN; IN_MAINTENANCE; TYPE_REFUSED;
    TENANT_ERASING; CLOCK_AHEAD; TASK_DELETED.
    """
    if state.of(Maintenance).is_restricting and (refused := _restriction(state, command.tasks)):
        return refused
    require_looked_up(state, command.tasks, command.visible)
    return _submit(state, command.tasks, command.visible)


@handles(
    SubmitEach,
    code=38,
    since=SUBMIT_EACH_FROM,
    traffic=SUBMISSION,
    scope=new_tasks,
    describe=_described,
)
def submit_each(state: State, command: SubmitEach) -> tuple[SubmittedTask | Refused, ...]:
    """Accept or refuse each task separately, as if each had its own `Submit` command."""
    if not state.of(Maintenance).is_restricting:
        return _submit_each(state, command.tasks, command.visible)
    refusals = [_restriction(state, (new,)) for new in command.tasks]
    others = [new for new, refused in zip(command.tasks, refusals, strict=True) if not refused]
    # Each task that was not refused here takes the next reply, so the order is kept.
    replies = iter(_submit_each(state, tuple(others), command.visible) if others else ())
    return tuple([refused or next(replies) for refused in refusals])


def _restriction(state: State, tasks: tuple[NewTask, ...]) -> Refused | None:
    """A refusal by an operator. It is checked first, so that it can keep a task away from a bug."""
    return state.of(Maintenance).refuse_submission([new.spec.type for new in tasks])


def _submit_each(
    state: State, tasks: tuple[NewTask, ...], visible: Patterns
) -> tuple[SubmittedTask | Refused, ...]:
    require_looked_up(state, tasks, visible)
    together = _submit(state, tasks, visible)  # If this is refused, each task is tried by itself.
    if isinstance(together, Submitted):
        return together.tasks
    replies = [_submit(state, (new,), visible) for new in tasks]
    return tuple([reply.tasks[0] if isinstance(reply, Submitted) else reply for reply in replies])


def submit_internal(state: State, new: NewTask) -> Submitted | Refused:
    """Like `submit`, for a task of the cluster itself, which cannot wait for a lookup."""
    return _restriction(state, (new,)) or _submit(state, (new,), None)


def _submit(state: State, tasks: tuple[NewTask, ...], visible: Patterns) -> Submitted | Refused:
    """The stages of a submission. Only the last two change the state."""
    if state.of(OptionsByType).bytes_used:
        tasks = state.of(OptionsByType).apply(tasks)
    if visible is not None:
        specs = [new.spec for new in (tasks[:1] if _have_one_spec(tasks) else tasks)]
        if refused := _forbidden(state, specs, visible):
            return refused
        # The tasks of one command must find each other, whatever the patterns say.
        visible += tuple(dict.fromkeys([spec.queue for spec in specs]))

    tasks = origins.recorded(state, tasks, visible)
    if state.of(Maintenance).erasing and (refused := origins.refusal(state, tasks)):
        return refused

    triage = Triage(state, visible)
    for new in tasks:
        if refused := triage.take(new):
            return refused
    if refused := triage.claim(tasks):
        return refused

    are_all_new = False not in triage.are_new
    if are_all_new and (len(tasks) == 1 or _have_one_spec(tasks)):
        return _new(Submitted, (tuple(adding.add_all(state, tasks)),))
    return _new(Submitted, (tuple(adding.add_or_join(state, tasks, triage.are_new, visible)),))


def _forbidden(state: State, specs: list[TaskSpec], visible: Patterns) -> Refused | None:
    """A refusal if a task's type gives it a queue or an option that the submitter may not use."""
    for spec in specs:
        if spec.left_out & QUEUE_LEFT_OUT and not matches(visible, spec.queue):
            detail = f"the token is not valid for the queue of the type {spec.type}"
            return Refused(Refusal.FORBIDDEN, detail)
        if state.machine_version >= HIDDEN_OPTIONS_FROM:
            option = state.of(OptionsByType).hidden_option(spec, visible)
            if option is not None:
                return Refused(Refusal.FORBIDDEN, hidden_option_error(spec, option))
    return None


def _have_one_spec(tasks: tuple[NewTask, ...]) -> bool:
    return all(new.spec is tasks[0].spec for new in tasks)
