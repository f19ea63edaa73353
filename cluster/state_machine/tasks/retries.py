"""Retrying ended tasks on request.

Nodes send only *resumes*: see `Retry.resuming`. Old logs have retries with other options.
"""

from __future__ import annotations

from quorate.base.values import payloads
from quorate.base.values.frozen_texts import FieldDetail
from quorate.base.values.rule_versions import (
    CHILD_RETRIES_FROM,
    DISCARDED_SIGNALS_FROM,
    FORWARD_RESUME_FROM,
    KEPT_CHECKPOINTS_FROM,
    PAUSED_STEPS_FROM,
    RESUME_FROM,
    SAFE_RESUME_FROM,
    SETTLING_FROM,
    THIRD_REPLAY_FROM,
)
from quorate.base.values.step_values import CANCEL
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.archive.records import NEVER
from quorate.cluster.state_machine.commands import Refusal, Refused, too_early
from quorate.cluster.state_machine.debounce.records import DebounceKeys
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.former_rules import former_resumes
from quorate.cluster.state_machine.model import BLOCKED, COMPLETED, FAILED, TaskStatus
from quorate.cluster.state_machine.queue_patterns import Patterns, matches
from quorate.cluster.state_machine.records import disk_use, keys, pauses, sizes
from quorate.cluster.state_machine.records.steps import Step, Steps
from quorate.cluster.state_machine.records.tasks import (
    Task,
    TaskRun,
    ends_cancelled,
    key_of,
    steps_of,
)
from quorate.cluster.state_machine.registry import UPKEEP, handles
from quorate.cluster.state_machine.scope import of_task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import (
    at_most_once,
    exceptions,
    leases,
    outcomes,
    restoring,
    suspects,
    timeouts,
    transitions,
)
from quorate.cluster.state_machine.tasks.commands import Accepted, Retry
from quorate.cluster.state_machine.workflows.records import RESUMES_DEPENDANT, KeptChildren, Release
from quorate.cluster.state_machine.workflows.steps import (
    child_retries,
    compensations,
    dependencies,
    dormancy,
    family,
    holds,
    later_signals,
    reopening,
    settling,
    step_losses,
    step_retries,
    steps,
    unpausing,
    warning_texts,
)
from quorate.cluster.state_machine.workflows.steps.child_retries import Path, Relatives

RETRYABLE: tuple[TaskStatus, ...] = (TaskStatus.FAILED, TaskStatus.CANCELLED, TaskStatus.EXPIRED)
_SUGGESTED_MAX = 5  # How many steps the refusal of an unknown step lists.
_ALONE = "the child was retried alone, so its parent does not learn its outcome"


@handles(Retry, code=11, since=1, traffic=UPKEEP, scope=of_task, describe=all_fields)
def retry(state: State, command: Retry) -> Accepted | Refused:
    """Restart a failed, cancelled or expired task, as if it had just been submitted."""
    if command.discards_signals and state.machine_version < DISCARDED_SIGNALS_FROM:
        return too_early(state.machine_version, "discarding signals", DISCARDED_SIGNALS_FROM)
    if (command.anew or command.keeps_keys) and state.machine_version < THIRD_REPLAY_FROM:
        return too_early(state.machine_version, "this option of a retry", THIRD_REPLAY_FROM)
    if (command.may_be_alone or command.visible) and state.machine_version < CHILD_RETRIES_FROM:
        return too_early(state.machine_version, "this option of a retry", CHILD_RETRIES_FROM)
    if command.is_resume and state.machine_version < RESUME_FROM:
        return too_early(state.machine_version, "resuming", RESUME_FROM)
    if command.goes_forward and state.machine_version < FORWARD_RESUME_FROM:
        return too_early(state.machine_version, "this option of a resume", FORWARD_RESUME_FROM)
    if command.settled and state.machine_version < SETTLING_FROM:
        return too_early(state.machine_version, "settling a step", SETTLING_FROM)
    if command.from_start and state.machine_version < KEPT_CHECKPOINTS_FROM:
        return too_early(state.machine_version, "this option of a resume", KEPT_CHECKPOINTS_FROM)
    if command.failed and state.machine_version < PAUSED_STEPS_FROM:
        return too_early(state.machine_version, "failing a step", PAUSED_STEPS_FROM)
    task = lookups.named_task(state, command.task_id)
    if task is None:
        return leases.unknown(command.task_id)
    relatives = Relatives(state)
    path = check(state, relatives, task, command)
    if isinstance(path, Refused):
        return path
    refused = carry_out(state, relatives, task, path, command, is_by_id=True)
    return refused or Accepted(task.id, task.status)


def check(state: State, relatives: Relatives, task: Task, command: Retry) -> Path | Refused:
    """Decide whether *task* can be retried, apart from the quotas. This changes nothing."""
    if command.from_start and task.spec.has_steps:
        return Refused(
            Refusal.NOT_RETRYABLE,
            f"task {task.id} is a workflow, whose steps depend on its checkpoint. To start over,"
            f" name a step: quorate resume {task.id} --from STEP --new-keys",
        )
    if pauses.has_pause(task):
        rest = unpausing.check(task, command)
        return rest if isinstance(rest, Refused) else _refuse_settling(task, rest) or Path([])
    if settling.is_in_place(task, command):
        return _refuse_settling(task, command) or Path([])
    if task.status not in RETRYABLE:
        return _refuse_status(state, task)
    named_step = next(iter(command.settled), command.from_step)
    if objection := dormancy.objection(state, task, named_step):
        return Refused(Refusal.NOT_RETRYABLE, objection)
    if task.spec.is_child and state.machine_version < CHILD_RETRIES_FROM:
        return Refused(Refusal.NOT_RETRYABLE, f"task {task.id} is a child: retry its parent")
    if state.of(DebounceKeys).may_be_outdated(task):
        return Refused(
            Refusal.NOT_RETRYABLE,
            f"task {task.id} is debounced, and its key has newer data or is no longer remembered: "
            "submit the current data instead",
        )
    start = start_of(task, command)
    if command.from_step is not None and start is None:
        return unknown_step(task, command.from_step)
    if refused := _refuse_settling(task, command):
        return refused
    is_safe = command.is_resume and state.machine_version >= SAFE_RESUME_FROM
    if is_safe:
        obstacle = _obstacle(relatives, task, start, command)
    else:
        obstacle = former_resumes.obstacle(task, start, command)
    if obstacle is not None:
        return Refused(Refusal.NOT_RETRYABLE, obstacle)
    # A child that only finishes its cancellation needs no parent.
    may_be_alone = command.may_be_alone or (is_safe and keeps_cancel(relatives, task, command))
    path = child_retries.plan(state, relatives, task, command.visible, may_be_alone=may_be_alone)
    return path if isinstance(path, Path) else Refused(Refusal.NOT_RETRYABLE, path.message(task.id))


def _refuse_status(state: State, task: Task) -> Refused:
    task_steps = steps_of(task)
    detail = f"task {task.id} is {task.status}: only a failed, cancelled or expired one is resumed"
    if state.machine_version >= PAUSED_STEPS_FROM:
        detail += ", or one that is paused"
    if task_steps is not None and task_steps.failed and task_steps.children:
        detail += f". To resume its failed children: quorate resume --parent {task.id}"
    return Refused(Refusal.NOT_RETRYABLE, detail, ("not_retryable", task.id, task.status))


def lost_steps(task: Task, command: Retry) -> list[Step]:
    """The steps that the resume *command* discards."""
    if settling.is_in_place(task, command) or pauses.has_pause(task):
        return []
    start = start_of(task, command)
    lost = step_losses.resumed_steps(task, start, goes_forward=command.goes_forward)
    return lost + settling.lost_in_passing(task, command)


def _refuse_settling(task: Task, command: Retry) -> Refused | None:
    if not command.settled:
        return None
    for name, field in command.settled.items():
        if (steps_of(task) or Steps(0)).named(name) is None:
            return unknown_step(task, name, field)
    obstacle = settling.obstacle(task, command, lost_steps(task, command))
    return None if obstacle is None else Refused(Refusal.NOT_RETRYABLE, obstacle)


def keeps_cancel(relatives: Relatives, task: Task, command: Retry) -> bool:
    """Whether a person has cancelled *task* or an ancestor, and the resume leaves it at that."""
    if command.from_step is not None:
        return False
    is_called_off = step_losses.is_called_off(task)
    return is_called_off or child_retries.cancelled_ancestor(relatives, task) is not None


def _obstacle(relatives: Relatives, task: Task, start: Step | None, command: Retry) -> str | None:
    ancestor = None if start else child_retries.cancelled_ancestor(relatives, task)
    has_cancel = CANCEL in (steps_of(task) or Steps(0)).by_name
    if ancestor and not (has_cancel and (task.status is FAILED or compensations.owes_steps(task))):
        if not matches(command.visible, ancestor.spec.queue):
            return child_retries.HIDDEN.message(task.id)
        return (
            f"task {task.id} is a child, and its ancestor {ancestor.id} was cancelled. To see how"
            f" that can go on: quorate resume {ancestor.id} --dry-run"
        )
    past = settling.plan(task, command).passed
    return compensations.resume_obstacle(task, start, goes_forward=command.goes_forward, past=past)


def start_of(task: Task, command: Retry) -> Step | None:
    """The step from which *command* retries."""
    task_steps, name = steps_of(task), command.from_step
    return None if task_steps is None or name is None else task_steps.named(name)


def carry_out(
    state: State,
    relatives: Relatives,
    task: Task,
    path: Path,
    command: Retry,
    *,
    is_by_id: bool = False,
) -> Refused | None:
    """Retry a task that has passed `check`, unless the cluster has no space for it."""
    if pauses.has_pause(task):
        if command.from_start:
            _forget_progress(state, transitions.run_of(state, task))
        return unpausing.carry_out(state, relatives, task, command)
    if not command.settled:
        return _start_again(state, relatives, task, path, command, is_by_id=is_by_id)
    settlement = settling.plan(task, command)
    if refused := settling.refuse_results(state, command):
        return refused
    if settling.is_in_place(task, command):
        settling.deliver_again(state, task)
    elif refused := _start_again(state, relatives, task, path, command, is_by_id=is_by_id):
        return refused
    settling.carry_out(state, task, settlement, command.content_type or payloads.JSON)
    return None


def _start_again(
    state: State, relatives: Relatives, task: Task, path: Path, command: Retry, *, is_by_id: bool
) -> Refused | None:
    chain = [*path.ancestors[::-1], task]  # Each parent comes before its child.
    for relative in chain:
        if refused := restoring.refuse_retry(state, relative):
            return refused
    is_safe = command.is_resume and state.machine_version >= SAFE_RESUME_FROM
    is_withdrawn = is_safe and task.spec.is_child and keeps_cancel(relatives, task, command)
    for relative in chain:
        restoring.restore(state, relative)
    if task.spec.is_child and not path.ancestors:
        _detach(state, relatives, task)
    for at in range(1, len(chain)):
        _await_again(state, relatives, chain[at - 1], chain[at])
        _resume_dependants(state, chain[at - 1], command.visible)
    task_steps = steps_of(task)
    if task_steps is not None:
        task_steps.resumed_at, task_steps.is_withdrawn = None, is_withdrawn
        task_steps.reruns_gone = is_safe and is_by_id
        step_retries.note_anew(state, task, task_steps, command.anew)
    if command.past and command.from_step is None:
        settling.take_back(state, task, settling.plan(task, command).passed)
    begin_anew(
        state,
        task,
        start_of(task, command),
        discards_signals=command.discards_signals,
        keeps_keys=command.keeps_keys,
        visible=command.visible,
        is_resume=command.is_resume,
    )
    if command.from_start:
        _forget_progress(state, transitions.run_of(state, task))
    for at in range(1, len(chain)):
        holds.add_children(state, chain[at - 1], [chain[at]])
    return None


def unknown_step(task: Task, name: str, field: str = "from") -> Refused:
    """The refusal of a *field* that names no step."""
    message = f"task {task.id} has no step {name!r}{_suggestion(task, name)}"
    return Refused(Refusal.STEP_UNKNOWN, FieldDetail(field, message).to_text())


def _suggestion(task: Task, name: str) -> str:
    """Name the step that was probably meant, or else the first steps."""
    task_steps = steps_of(task)
    first = name.partition("#")[0] + "#1"  # The first use of a step, such as `charge#1`.
    if task_steps is None or not task_steps.by_name:
        return ", and no other steps"
    if first in task_steps.by_name:
        return f"; give the name with the number of its use, such as {first!r}"
    names = list(task_steps.by_name)[:_SUGGESTED_MAX]
    return f"; its first steps are {', '.join([repr(known) for known in names])}"


def is_retryable(state: State, task: Task) -> bool:
    """Whether `retry` would accept *task*, and it is no child."""
    return (
        task.status in RETRYABLE
        and not task.spec.is_child
        and not state.of(DebounceKeys).may_be_outdated(task)
        and dormancy.objection(state, task) is None
    )


def begin_anew(
    state: State,
    task: Task,
    start: Step | None = None,
    *,
    discards_signals: bool = False,
    keeps_keys: bool = False,
    visible: Patterns = None,
    is_resume: bool = False,
) -> None:
    """Return an ended task to its queue, as if it had just been submitted.

    It keeps its checkpoint. A task with steps also keeps its output, and the steps that
    `step_retries` leaves.
    """
    run = transitions.run_of(state, task)
    _resume_dependants(state, task, visible)
    if run.steps is not None and run.steps.dormant_at is not None:
        _revive(state, task, run)
        return
    awaited: dict[str, str] = {}  # The dependencies to wait for again.
    stopping: list[str] = []  # The steps of children that must end before they can be resumed.
    if run.steps is not None:
        run.steps.keeps_keys, run.steps.is_resume = keeps_keys, is_resume
        step_retries.note_visible(state, task, run.steps, visible)
        later_signals.remember_places(state, run.steps)
        signals = later_signals.since(run.steps, start) if start and discards_signals else []
        awaited = step_retries.discard(state, task, run.steps, start)
        run.steps.keeps_keys |= is_resume  # For the children before *start*, which go on.
        if signals:
            later_signals.discard(state, task, run.steps, signals)
        stopping = [step.name for step in run.steps.open_steps()]
    _open(state, task, run)
    if not (awaited or stopping):
        transitions.make_ready(state, task)
        return
    if task.has_key:  # A dependency may need the key that the dead letter has held.
        transitions.release_key(state, task)
    transitions.move(state, task, BLOCKED)
    state.emit_event(BLOCKED, task)
    if awaited:
        dependencies.begin(state, task, awaited)
    else:
        steps.block(state, task, [stopping])


def block_again(state: State, task: Task) -> None:
    """Make an ended workflow blocked, with all its steps. The caller must say what it waits for."""
    steps.of(state, task).resumed_at = None
    _open(state, task, transitions.run_of(state, task))
    transitions.move(state, task, BLOCKED)
    state.emit_event(BLOCKED, task)


def end_as_cancelled(state: State, task: Task) -> None:
    """Let an ended task end once more, as cancelled. It keeps its error and its logs."""
    restoring.reopen(state, task)
    transitions.finish(state, task, TaskStatus.CANCELLED)


def _resume_dependants(state: State, task: Task, visible: Patterns) -> None:
    """Let the tasks that the end of *task* has cancelled follow: see `workflows/dependants.py`."""
    task_steps = steps_of(task)
    if task_steps is not None and task_steps.stranded:
        for dependant in task_steps.stranded:
            release = Release(dependant, task.id, action=RESUMES_DEPENDANT, visible=visible)
            state.of(KeptChildren).released.append(release)
        steps.grow(state, task, task_steps, -sizes.names_bytes(task_steps.stranded))
        task_steps.stranded = None


def _await_again(state: State, relatives: Relatives, parent: Task, child: Task) -> None:
    """Let *parent* wait for *child*. If it has failed, it replays only after the child's end."""
    step = family.step_of(parent, child)
    assert step is not None, "a path must have the step of each child"
    reopening.reopen(state, parent, step, relatives.cancelled_by(parent).others)
    if not parent.status.is_final:
        reopening.tell(state, parent, step)
        return
    parent_steps, key = steps.of(state, parent), key_of(parent)
    reopening.hide_stops(state, parent, parent_steps)
    block_again(state, parent)
    steps.block(state, parent, [[step.name]])
    if key is not None:
        keys.claim(parent.spec.queue_record, parent, key)


def _detach(state: State, relatives: Relatives, child: Task) -> None:
    """Let *child* run alone, so that its parent never learns the new outcome."""
    if child_retries.is_alone(child):
        return
    steps.of(state, child).is_alone = True
    warning_texts.keep(state, child, (_ALONE,))
    parent = relatives.parent_of(child)
    step = None if parent is None else family.step_of(parent, child)
    if parent is not None and step is not None and parent.status is not COMPLETED:
        restoring.restore(state, parent)
        reopening.detach(state, parent, step)


def _open(state: State, task: Task, run: TaskRun) -> None:
    """Count an ended task as unfinished. The caller must give it its new status."""
    has_kept_children = transitions.keeps_children(task)
    if not task.spec.is_child:  # Its dependency may have kept it.
        transitions.set_kept(state, task, is_kept=False)
        run.kept_until_ms = 0
    if run.steps is not None:
        steps.count_shared(state, task, users=0, unfinished=1)
    transitions.count_as_unfinished(state, task)
    _forget_attempts(state, run)
    if not task.spec.has_steps:
        _forget_work(state, task, run)
    state.task_opened(task)
    timeouts.lengthen(state, task)
    if not has_kept_children:
        transitions.keep_children_until(state, task, NEVER, is_retryable=True)


def _revive(state: State, task: Task, run: TaskRun) -> None:
    was_cancelled = ends_cancelled(task, run)
    transitions.count_as_unfinished(state, task)
    _forget_attempts(state, run)
    run.cancel_requested |= was_cancelled
    state.task_opened(task)
    dormancy.revive(state, task, steps.of(state, task))


def _forget_attempts(state: State, run: TaskRun) -> None:
    run.attempts = 0
    suspects.forget_losses(run)
    outcomes.forget_unstarted(state, run)
    exceptions.forget(state, run)
    run.cancel_requested = run.steps is not None and CANCEL in run.steps.by_name
    transitions.set_error(state, run, None)
    run.worker_id = None
    run.started_at_ms = None
    run.finished_at_ms = None


def _forget_progress(state: State, run: TaskRun) -> None:
    """The checkpoint is a part of the progress, which only gateways and workers decode."""
    state.bytes_used -= sizes.blob_bytes(run.progress)
    state.disk.bytes_used -= payloads.stored_size(run.progress)
    run.progress = run.progress_content_type = None


def _forget_work(state: State, task: Task, run: TaskRun) -> None:
    # The progress of Celery's message says that it has started, and so must not start again.
    if state.machine_version < KEPT_CHECKPOINTS_FROM or at_most_once.is_of_celery(task.spec.plain):
        _forget_progress(state, run)
    state.bytes_used -= sizes.stream_bytes(run.output) + sizes.stream_bytes(run.logs)
    state.disk.bytes_used -= disk_use.stream_bytes(run.output) + disk_use.stream_bytes(run.logs)
    run.output = run.logs = None
    ttl_ms = task.spec.policy.ttl_ms
    if ttl_ms is not None:
        task.expires_at_ms = state.now.wall_ms + ttl_ms
