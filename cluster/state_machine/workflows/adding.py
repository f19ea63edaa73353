"""Adds the steps that a worker sends: saved functions, sleeps and children.

A `NewStep` is what the worker sends, and a `Step` is what the cluster stores. `add_steps` leaves
out each `NewStep` that changes nothing, checks the others against the limits, and adds all of them
or none. After a retry, `resuming.py` decides what becomes of the task's earlier children.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any, Final

from quorate.base.values import payloads
from quorate.base.values.constants import PAYLOAD_BYTES_MAX
from quorate.base.values.new_task import NewTask
from quorate.base.values.payloads import Payload
from quorate.base.values.rule_versions import (
    CHILD_IDS_FROM,
    SAFE_RESUME_FROM,
    STAYS_FROM,
    STEPS_FROM,
)
from quorate.base.values.step_values import (
    ANCESTORS_MAX,
    BEGUN_PREFIX,
    CANCEL,
    FIRST_REPLAY,
    OPEN,
    STEPS_BYTES_MAX,
    STEPS_MAX,
    THIRD_REPLAY,
    StepKind,
    StepStatus,
)
from quorate.cluster.state_machine.commands import Refused
from quorate.cluster.state_machine.descriptions import task_fields
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.model import due_key
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.steps import (
    NO_ATTEMPTS,
    Attempts,
    Step,
    StepOutcome,
    Steps,
    body_weight,
)
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.registry import UPKEEP, handles
from quorate.cluster.state_machine.scope import Scope, new_tasks, of_task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import cancellation, leases, outcomes, transitions, uploads
from quorate.cluster.state_machine.tasks.commands import Accepted
from quorate.cluster.state_machine.uploads.records import Upload
from quorate.cluster.state_machine.workflows import children, resuming, runs
from quorate.cluster.state_machine.workflows.commands import AddSteps, NewAttempt, NewStep
from quorate.cluster.state_machine.workflows.records import Workflows
from quorate.cluster.state_machine.workflows.steps import (
    dependencies,
    family,
    headroom,
    pausing,
    settling,
    stated_attempts,
    step_attempts,
    step_limits,
    step_space,
    step_traces,
    steps,
    warning_texts,
)

_new: Final = tuple.__new__  # Creates a NamedTuple three times as fast as its constructor.
_COMPLETED: Final = StepStatus.COMPLETED


def _described(command: AddSteps) -> dict[str, Any]:
    return {
        "task_id": command.task_id,
        "lease_token": command.lease_token,
        "steps": [new.name for new in command.steps],
        "tasks": [task_fields(task) for task in command.tasks],
        **({"proposed_ids": list(command.proposed_ids)} if command.proposed_ids else {}),
        "namespace": command.namespace,
    }


def _scope(command: AddSteps) -> Scope:
    return (of_task(command) + new_tasks(command)) if command.tasks else of_task(command)


@handles(
    AddSteps,
    code=44,
    since=STEPS_FROM,
    traffic=UPKEEP,
    scope=_scope,
    describe=_described,
    is_signed=False,
)
def add_steps(state: State, command: AddSteps) -> Accepted | Refused:
    """Add the new steps, unless a newer lease has superseded the token.

    Refused: TOO_LARGE, CLUSTER_FULL, and for a child ID_CONFLICT and DEPENDENCY_UNKNOWN.
    """
    task = runs.find(state, command.task_id)
    if not isinstance(task, Task):
        return task
    if not leases.is_current(task, command.lease_token):
        return leases.lost(task, command.lease_token)

    run = transitions.run_of(state, task)
    if command.accepted:
        settling.save_digests(state, task, command.accepted)
    new_steps = _new_steps(state, run.steps, command)
    plan = resuming.NO_PLAN
    if command.tasks and run.steps is not None and run.steps.resumable:
        planned = _plan_children(state, task, run.steps, command, new_steps)
        if isinstance(planned, Refused):
            return planned
        new_steps, plan = planned
    limit_error = _rate_limit_error(state, new_steps)
    siblings = resuming.siblings(state, plan, new_steps) if plan.stops and not limit_error else {}
    if plan.stops or limit_error:
        # Only the siblings may start. Cancellations, results and errors are still saved.
        new_steps = [
            new
            for new in new_steps
            if new.cancel or new.result or new.error is not None or new.name in siblings
        ]
    if new_steps and (reply := _save(state, task, command, new_steps, plan)):
        return reply
    stays = command.untimed_ms > 0 and all(new.cancel for new in command.steps)
    if stays and state.machine_version >= STAYS_FROM:
        leases.restart_timeout(state, task, run, command.untimed_ms)
    names = [new.name for new in command.steps if new.cancel]
    cancelled = _cancel(state, task, names) if names else 0
    if command.warnings:
        warning_texts.keep(state, task, command.warnings)
    outcomes.renew_session(state, task, run)
    if limit_error:
        cancellation.stop_run(state, task, limit_error)
    elif plan.stops or plan.replaced:
        resuming.follow_up(state, task, plan, has_siblings=bool(siblings))
    is_duplicate = not (new_steps or cancelled or plan.stops or limit_error)
    return _new(Accepted, (task.id, task.status, is_duplicate))


def _plan_children(
    state: State, task: Task, task_steps: Steps, command: AddSteps, new_steps: list[NewStep]
) -> tuple[list[NewStep], resuming.Plan] | Refused:
    """Return the steps to add now, and the plan for the children that they had before a retry."""
    is_too_late = _has_missed_cancellation(task_steps, command)
    allowed = [new for new in new_steps if new.compensates or not is_too_late]
    plan = resuming.plan(state, task, task_steps, allowed, command.tasks)
    if isinstance(plan, Refused):
        return plan
    if not command.has_more:
        return new_steps, plan
    # The worker sends the children that stop the task again, after all the others.
    stopped = {stop.step.name: None for stop in plan.stops}
    return [new for new in new_steps if new.name not in stopped], plan._replace(stops=[])


def _save(
    state: State, task: Task, command: AddSteps, new_steps: list[NewStep], plan: resuming.Plan
) -> Accepted | Refused | None:
    """Add *new_steps*. Return a reply only if they are refused or make the task fail."""
    child_tasks = [command.tasks[new.task] for new in new_steps if new.task is not None]
    added = [new for new in child_tasks if new.spec.type not in state.of(Maintenance).refused_types]
    need = _need_of(state, task, command, new_steps, added)
    if isinstance(need, Refused):
        return need
    if refused := _claim(state, task, need, bool(added), _has_new_child(new_steps, plan)):
        return refused
    if child_tasks and state.machine_version >= SAFE_RESUME_FROM:
        command = _with_kept_ids(state, task, command, new_steps, plan)
    if child_tasks and command.proposed_ids and state.machine_version >= CHILD_IDS_FROM:
        named = children.with_proposed_ids(state, command.tasks, command.proposed_ids)
        command = replace(command, tasks=named)
    ancestors = family.lineage(state, task) if child_tasks else []
    task_steps = steps_of(task)
    if error := _step_limit_error(state, task_steps, new_steps, len(ancestors)):
        cancellation.stop_run(state, task, error)
        return Accepted(task.id, task.status)
    _add(state, task, command, new_steps, ancestors, plan.resumed)
    for new in new_steps:
        if task_steps is not None and BEGUN_PREFIX + new.name in task_steps.by_name:
            step_traces.warn_of_kept_key(state, task, task_steps, task_steps.by_name[new.name])
    return None


def _claim(
    state: State, task: Task, need: tuple[int, int, int], has_children: bool, has_new_child: bool
) -> Refused | None:
    """Check the quotas for what `_need_of` has found."""
    memory, stored, uploaded = need
    if not headroom.is_obeyed(state, task):
        parts = step_space.disk_parts(state, task)
        refused = quota.refuse_steps(state, memory, stored, "the steps need", parts)
        return refused or (quota.refuse_children(state) if has_children and has_new_child else None)
    refused = headroom.refuse_children(state, task) if has_children else None
    if refused is None:
        headroom.charge(state, task, memory, stored + uploaded)
    return refused


def _has_new_child(new_steps: list[NewStep], plan: resuming.Plan) -> bool:
    return any(new.task is not None and new.name not in plan.resumed for new in new_steps)


def _with_kept_ids(
    state: State, task: Task, command: AddSteps, new_steps: list[NewStep], plan: resuming.Plan
) -> AddSteps:
    """*command* with the ids that its new children must get. This makes them free."""
    ids = [""] * len(command.tasks)
    for new in new_steps:
        if new.task is not None and new.name not in plan.resumed:
            proposed = command.proposed_ids[new.task] if command.proposed_ids else ""
            ids[new.task] = plan.ids.get(new.name, proposed)
    children.free_ids(state, task, list(filter(None, ids)))
    return replace(command, proposed_ids=tuple(ids) if any(ids) else ())


def _new_steps(state: State, task_steps: Steps | None, command: AddSteps) -> list[NewStep]:
    """The steps that are new, or say something new about an open function."""
    new_steps: dict[str, NewStep] = {}
    for new in command.steps:
        step = None if task_steps is None else task_steps.by_name.get(new.name)
        if step is None or _changes(state, step, new, command.lease_token):
            new_steps.setdefault(new.name, new)
    return list(new_steps.values())


def _changes(state: State, step: Step, new: NewStep, token: int) -> bool:
    """Whether *new* ends the open function *step*, or begins or fails the attempt that is due."""
    if step.attempts is None or step.status is not OPEN:
        return False
    if new.attempt is None:
        return new.result is not None or new.error is not None
    is_due = step.needs_worker and new.attempt.number > step.attempts.failed
    has_begun = step.attempts.token == token and not step_limits.has_lapsed(state, step.attempts)
    return is_due and (new.error is not None or not has_begun)


def _rate_limit_error(state: State, new_steps: list[NewStep]) -> str | None:
    """The error with which the task fails, if a function begins with a limit that it cannot use."""
    for new in new_steps:
        limits = () if new.attempt is None or new.error is not None else new.attempt.limits
        if limits and (objection := step_limits.objection(state, new.name, limits)):
            return objection
    return None


def _upload_of(state: State, new: NewStep) -> Upload | None:
    return uploads.find(state, new.uploaded_by or "", new.result or b"")


def _step_size(state: State, new: NewStep) -> int:
    size = step_space.of_body(state, new.result) + step_space.of_body(state, new.exception)
    if new.uploaded_by is not None and (upload := _upload_of(state, new)) is not None:
        size = body_weight(sum([payloads.size_of(chunk) for chunk in upload.chunks]))
    return size + len(new.name) + len(new.error or "")


def _need_of(
    state: State,
    task: Task,
    command: AddSteps,
    new_steps: list[NewStep],
    child_tasks: list[NewTask],
) -> tuple[int, int, int] | Refused:
    """Check the steps. Return their bytes in memory, on disk, and in uploads that count already."""
    version = state.machine_version
    need = stored = uploaded = 0
    taken: dict[str, None] = {}
    for new in new_steps:
        if new.uploaded_by is not None:  # The upload already counts towards the quotas.
            upload = _upload_of(state, new)
            if upload is None or upload.result_of not in (None, task.id) or upload.id in taken:
                return uploads.unknown(payloads.read_ticket(new.result or b"")[0])
            taken[upload.id] = None
            uploaded += uploads.disk_bytes(upload)
        size = max(payloads.size_of(new.result), len(new.error or ""))
        if size > PAYLOAD_BYTES_MAX:
            return outcomes.too_large(f"step {new.name!r}", command.task_id, size)
        need += sizes.STEP_BYTES + sizes.text_bytes(new.name) + sizes.text_bytes(new.error)
        need += sizes.text_bytes(new.inputs) + sizes.new_blob_bytes(new.result, version)
        need += sizes.new_blob_bytes(new.exception, version)
        need += 0 if new.attempt is None else sizes.attempts_bytes(new.attempt.limits)
        stored += payloads.new_stored_size(new.result) + payloads.new_stored_size(new.exception)
    if child_tasks:
        if refused := children.check(state, child_tasks, command.visible):
            return refused
        need += sum([sizes.new_task_bytes(child, version) for child in child_tasks])
        need += dependencies.bytes_needed(child_tasks)
        stored += sum([payloads.new_stored_size(child.payload) for child in child_tasks])
    return need, stored, uploaded


def _step_limit_error(
    state: State, task_steps: Steps | None, new_steps: list[NewStep], ancestors: int
) -> str | None:
    """The error with which the task fails, if *new_steps* exceed a limit of its steps."""
    known = {} if task_steps is None else task_steps.by_name
    count = len(known) + len([new for new in new_steps if new.name not in known])
    if count > STEPS_MAX:
        return steps.full_error("steps", count, STEPS_MAX)
    size = sum([_step_size(state, new) for new in new_steps]) + step_space.used(state, task_steps)
    if size > STEPS_BYTES_MAX:
        return steps.full_error("bytes of steps", size, STEPS_BYTES_MAX)
    if ancestors > ANCESTORS_MAX:
        return (
            f"steps_full: a child would have {ancestors} ancestors, the limit is {ANCESTORS_MAX}; "
            "use restart instead of recursion"
        )
    return None


def _add(
    state: State,
    task: Task,
    command: AddSteps,
    new_steps: list[NewStep],
    ancestors: list[Task],
    resumed: dict[str, Task | None],
) -> None:
    run = transitions.run_of(state, task)
    was_workflow = task.spec.has_steps
    task_steps = runs.begin(state, task, run, command.replay)
    if any(new.attempt is None for new in new_steps):  # An attempt that stays open is no progress.
        runs.advance(state, task, run, goes_on=True)
        outcomes.reset_attempts(state, run)
    leases.restart_timeout(state, task, run, command.untimed_ms)
    is_too_late = _has_missed_cancellation(task_steps, command)
    _keep_failures(task_steps, command, new_steps, is_too_late=is_too_late)
    adjacent_children: list[tuple[Step, NewTask]] = []  # They are added together.
    unpausable = {new.name: None for new in new_steps if not new.may_pause}
    for new in new_steps:
        if adjacent_children and new.task is None:
            children.add(state, ancestors, adjacent_children, resumed, unpausable)
            adjacent_children = []
        step = task_steps.by_name.get(new.name) or _step(state, new)
        step.code_version = run.code_version
        step.is_uncertain |= new.is_uncertain and task.spec.plain.replay >= THIRD_REPLAY
        is_unwanted = is_too_late and not new.compensates and step.kind is not StepKind.FUNCTION
        if new.cancel or is_unwanted:
            steps.add_ended(state, task, step, StepStatus.CANCELLED, None)
        elif new.task is not None:
            adjacent_children.append((step, command.tasks[new.task]))
            continue
        elif step.kind is StepKind.SLEEP:
            steps.add_open(state, task, step)
        elif new.attempt is None:
            _end_function(state, task, step, new, command.content_type)
        elif new.error is not None:
            _fail_attempt(state, task, step, new, new.attempt)
        else:
            options = _options_of(state, task, new, new.attempt)
            _begin_attempt(state, task, step, options, command.lease_token)
            # A start gets an event only if it must wait, or has made the task a workflow. Nothing
            # else would show that the rules for workflows apply from now on.
            if was_workflow and not step.order:
                continue
        steps.announce(state, task, step)
    if adjacent_children:
        children.add(state, ancestors, adjacent_children, resumed, unpausable)
    task_steps.was_cut_off = False


def _keep_failures(
    task_steps: Steps, command: AddSteps, new_steps: list[NewStep], *, is_too_late: bool
) -> None:
    """Note that the handler may have reacted to the failures so far, so a retry must keep them."""
    # Only a further step, on which the handler has newly decided, can be a reaction to a failure.
    if command.continues or all(new.cancel or new.name in task_steps.by_name for new in new_steps):
        return
    if not is_too_late:
        task_steps.horizon = task_steps.ended
    elif command.replay != FIRST_REPLAY:  # It has seen at most the ends before the cancellation.
        task_steps.horizon = max(task_steps.horizon, task_steps.by_name[CANCEL].position - 1)


def _end_function(state: State, task: Task, step: Step, new: NewStep, content_type: str) -> None:
    if new.error is None:
        result: Payload | None = None
        if new.result is not None:
            owner, content = new.uploaded_by, new.result
            result = state.store(content) if owner is None else uploads.take(state, owner, content)
        status, outcome = _COMPLETED, _new(StepOutcome, (result, content_type, None, None))
    else:
        status, outcome = StepStatus.FAILED, _failure_of(state, new)
    if step.added:  # It is stored already, as an open step.
        steps.end(state, task, step, status, outcome)
    else:
        steps.add_ended(state, task, step, status, outcome)


def _options_of(state: State, task: Task, new: NewStep, attempt: NewAttempt) -> Attempts:
    given = Attempts(attempt.max_attempts, attempt.backoff, limits=attempt.limits)
    return stated_attempts.options_of(state, task, given, may_pause=new.may_pause)


def _begin_attempt(state: State, task: Task, step: Step, new: Attempts, token: int) -> None:
    """Store that the lease *token* begins an attempt, or that the attempt waits for its limits."""
    before = step.attempts or NO_ATTEMPTS
    has_counted, turn_ms = False, 0
    values = new.max_attempts, new.backoff, before.failed, token, before.ended_ms, has_counted
    attempts: Attempts = _new(Attempts, (*values, new.limits, turn_ms, new.pauses))
    order = 0
    if new.limits:
        has_waited = before.turn_ms != 0
        attempts = step_limits.ask(state, task, attempts, has_waited=has_waited)
        if not attempts.token:  # It must wait for its turn.
            order = step_limits.next_order(state, task, attempts, has_waited=has_waited)
        if warnings := step_limits.warnings(state, new.limits):
            warning_texts.keep(state, task, warnings)
    marks_uncertain = task.spec.plain.replay >= THIRD_REPLAY
    if step.added:  # It is stored already.
        has_unended_attempt = before.token not in (0, token)  # Begun by an earlier lease.
        step.is_uncertain |= marks_uncertain and has_unended_attempt
        steps.change(state, task, step, attempts, step.outcome, order)
        return
    # If the last run was cut off, the functions that this run begins first may have run unsaved.
    # A compensation or a function with limits cannot have, because its start is always saved.
    may_have_run = steps.of(state, task).was_cut_off and not (step.compensates or new.limits)
    if may_have_run and step_attempts.attempts_max(task, attempts) > 1:
        attempts = attempts._replace(failed=1)
    step.is_uncertain = marks_uncertain and may_have_run
    step.attempts, step.order = attempts, order
    steps.add_open(state, task, step)


def _fail_attempt(state: State, task: Task, step: Step, new: NewStep, attempt: NewAttempt) -> None:
    if not step.added:
        step.attempts = NO_ATTEMPTS
        steps.add_open(state, task, step)
    options = _options_of(state, task, new, attempt)
    attempts = options.after(attempt.number, state.now.wall_ms, counts=attempt.counts)
    is_last = attempts.has_counted and attempts.failed >= attempts.max_attempts
    if attempts.pauses and (is_last or new.is_mistake):
        pausing.pause_function(state, task, step, attempts, _failure_of(state, new))
        return
    wait_ms = step_attempts.delay_ms(task, attempts, attempt.retry_after_ms)
    step_attempts.back_off(state, task, step, attempts, new.error or "", wait_ms)


def _failure_of(state: State, new: NewStep) -> StepOutcome:
    exception = None if new.exception is None else state.store(new.exception)
    return StepOutcome(error=new.error, exception=exception)


def _has_missed_cancellation(task_steps: Steps, command: AddSteps) -> bool:
    """Whether the handler decided on the steps before it knew that the task is cancelled."""
    if task_steps.cancel_token != command.lease_token:
        return False
    cursor = command.cursor
    if cursor is None:
        return True
    epoch, change = cursor
    return epoch != task_steps.epoch or change < task_steps.by_name[CANCEL].changed


def _step(state: State, new: NewStep) -> Step:
    now_ms = state.now.wall_ms
    end_ms = new.until_ms if new.sleep_ms is None else now_ms + new.sleep_ms
    if end_ms is None:
        step = Step(new.name, StepKind.FUNCTION if new.task is None else StepKind.TASK, now_ms)
    else:
        step = Step(new.name, StepKind.SLEEP, now_ms)
        step.order = due_key(end_ms, state.of(Workflows).next_order())
        step.is_dated = new.sleep_ms is None
    step.inputs, step.compensates = new.inputs, new.compensates
    return step


def _cancel(state: State, task: Task, names: list[str]) -> int:
    """Cancel those of the named steps that are open, and their children. Return how many."""
    # A step is unknown if the request has listed its name twice, and the first item was left out.
    known = steps.of(state, task).by_name
    named = [known[name] for name in dict.fromkeys(names) if name in known]
    cancelled = [step for step in named if step.status is OPEN]
    awaits_children = task.spec.plain.replay >= THIRD_REPLAY
    for step in cancelled:
        stays_open = awaits_children and step.task_id is not None and not step.is_dependency
        if not stays_open:  # Otherwise the step ends when its child does.
            steps.end(state, task, step, StepStatus.CANCELLED)
            steps.announce(state, task, step)
    cancellation.abandon(state, task, cancelled)
    return len(cancelled)
