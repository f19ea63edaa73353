"""Changes of a task's status. Only `move` changes the status of an existing task.

`move` also updates everything that depends on the status: the counters, the queue of a pending
task, the dead letters, and the task's timer.
"""

from __future__ import annotations

from collections.abc import Iterable

from quorate.base.values.events import EVENT_ERROR_MAX
from quorate.base.values.new_task import TaskSpec
from quorate.base.values.rule_versions import (
    CHILDREN_KEPT_FROM,
    DELETED_KEYS_FROM,
    TREES_FROM,
)
from quorate.base.values.step_values import StepStatus
from quorate.cluster.state_machine.archive.records import NEVER
from quorate.cluster.state_machine.idempotency.records import DeletedTasks
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.model import (
    ARRIVAL_STEP,
    ARRIVALS_PER_MS,
    BLOCKED,
    COMPLETED,
    FAILED,
    FINAL,
    PENDING,
    PROCESSING,
    RETRYING,
    SCHEDULED,
    TaskStatus,
    due_key,
    sort_key_of,
)
from quorate.cluster.state_machine.records import keys, pauses, sizes
from quorate.cluster.state_machine.records.ready.gathering import is_gathering
from quorate.cluster.state_machine.records.steps import Step, children_of
from quorate.cluster.state_machine.records.tasks import (
    Task,
    TaskRun,
    blank_run,
    is_dead_letter,
    key_of,
    removal_ms,
    steps_of,
)
from quorate.cluster.state_machine.sorted_records import Ordered
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.statistics import counting, lapses
from quorate.cluster.state_machine.tasks import forgetting, last_attempts
from quorate.cluster.state_machine.workflows.records import KEEPS_DEPENDANT, KeptChildren, Release
from quorate.cluster.state_machine.workflows.steps import late_steps


def run_of(state: State, task: Task) -> TaskRun:
    """Return the `TaskRun` record of *task*, creating it if necessary."""
    run = task.run
    if run is None:
        run = task.run = blank_run()
        state.bytes_used += sizes.RUN_BYTES
    return run


def move(state: State, task: Task, status: TaskStatus, sort_key: int | None = None) -> None:
    """Change *task*'s status and everything derived from it.

    The caller must first set the fields that the new status needs.

    *sort_key* is the task's new sort key; None keeps the old one. `task.run` must not be None.
    """
    run = task.run
    assert run is not None, "a task that changes its status must have a Run record"
    before = task.status
    spec = task.spec
    if before is not PROCESSING:
        _leave(state, task)
    if sort_key is not None:
        task.sort_key = sort_key
    task.status = status
    run.late_token = None
    spec.moved(before, status)
    spec.tables.listing.moved(task, before)
    set_timer(state, task)
    if status is not PROCESSING:
        enter(state, task)


def change_spec(state: State, task: Task, plain: TaskSpec) -> None:
    """Like `quota.change_spec`. A pending task keeps its place, and must keep its priority."""
    is_pending = task.status is PENDING
    if is_pending:
        _leave(state, task)
    quota.change_spec(state, task, plain)
    if is_pending:
        enter(state, task)


def enter(state: State, task: Task) -> None:
    """Add *task* to the collection for its status, if there is one. Running tasks have none."""
    status = task.status
    if status is PENDING:
        spec = task.spec
        spec.level.add(task)
        key = key_of(task)
        if key is None or keys.claim(spec.queue_record, task, key):
            offer_to_scheduler(state, task)
    elif status is FAILED and is_dead_letter(task):
        task.spec.tables.dead.add(task)
    elif status in FINAL:
        _ended_with(state, task).add(task)


def _ended_with(state: State, task: Task) -> Ordered[Task]:
    """The collection of an ended task that is no dead letter."""
    run = task.run
    if run is not None and run.is_kept and state.protected.is_on:
        return state.protected.kept_tasks
    return task.spec.tables.ended


def set_kept(state: State, task: Task, *, is_kept: bool) -> None:
    """Set `TaskRun.is_kept`, which decides where an ended task counts. Its timer stays as it is."""
    run = run_of(state, task)
    if run.is_kept == is_kept or task.status not in FINAL:
        run.is_kept = is_kept
        return
    size = sizes.task_bytes(task)
    _leave(state, task)
    state.count_ended(task, -size)
    state.disk.count_ended(task, -1)
    run.is_kept = is_kept
    state.disk.count_ended(task, 1)
    state.count_ended(task, size)
    enter(state, task)


def offer_to_scheduler(state: State, task: Task) -> None:
    """Let the scheduler lease a pending task, unless it must wait for a run that has timed out."""
    if keys.is_held_back(task):
        return
    run = task.run
    if run is not None and run.aside is not None:
        state.ready.aside.add(task)
    elif run is not None and run.is_suspect:
        state.groups.wait_as_suspect(task, state.ready)
    elif run is not None and is_gathering(task):
        state.ready.gathering.add(task)
    else:
        state.groups.wait(task.spec, [task], state.ready)


def return_to_line(state: State, task: Task) -> None:
    """Give a task that has stepped aside its place again."""
    state.ready.aside.remove(task)
    run_of(state, task).aside = None
    offer_to_scheduler(state, task)


def release_key(state: State, task: Task) -> None:
    """Unlock the ordering key of an ended task, and pass the lock to the next waiting task."""
    key = key_of(task)
    assert key is not None, "only a task with a key can release one"
    following = keys.release(task.spec.queue_record, task, key)
    if following is not None:
        offer_to_scheduler(state, following)


def _leave(state: State, task: Task) -> None:
    """Undo `enter`, and remove the timer of a task that waits for a date."""
    status = task.status
    if task.is_dated and status is SCHEDULED:
        state.dated.remove(task)
        task.timer = None
    if status is PENDING:
        spec = task.spec
        spec.level.remove(task)
        key = key_of(task)
        if key is not None and not task.has_key:
            keys.withdraw(spec.queue_record, task, key)
        elif not keys.is_held_back(task):
            state.ready.remove(task)
            if task.run is not None:
                task.run.aside = None
    elif status is FAILED and is_dead_letter(task):
        task.spec.tables.dead.remove(task)
    elif status in FINAL:
        _ended_with(state, task).remove(task)


def set_timer(state: State, task: Task) -> None:
    """Set the timer of *task* to match its current status."""
    timer = None if task.status is PROCESSING else timer_of(task)
    if timer == task.timer:
        return
    if task.timer is not None:
        state.timers.remove(task)
    task.timer = timer
    if timer is None:
        return
    if task.is_dated and task.status is SCHEDULED:
        state.dated.add(task)
    else:
        state.timers.add(task)


def drop_timer(state: State, task: Task) -> None:
    """Remove the timer of *task*, if it has one."""
    if task.timer is not None:
        state.timers.remove(task)
        task.timer = None


def timer_of(task: Task) -> int | None:
    """Compute the value that `task.timer` should have."""
    status = task.status
    if status is PROCESSING or (status is FAILED and is_dead_letter(task)):
        # Running tasks use `TaskRun.timeout` instead of a timer. Dead letters do not expire.
        return None
    if status is PENDING:
        due_ms = task.expires_at_ms
    elif status is BLOCKED:
        may_expire = task.expires_at_ms is not None and pauses.is_paused_child(task)
        due_ms = task.expires_at_ms if may_expire else None
    elif status is SCHEDULED:
        due_ms = task.run_at_ms
    elif status is RETRYING:
        due_ms = _due_while_retrying(task)
    else:
        run = task.run
        assert run is not None, "an ended task must have a Run record"
        assert run.finished_at_ms is not None, "an ended task must have an end time"
        due_ms = removal_ms(task)
    return None if due_ms is None else due_key(due_ms, task.number)


def _due_while_retrying(task: Task) -> int:
    """The time of the next attempt or the task's expiry time, whichever is earlier."""
    run = task.run
    assert run is not None, "a retrying task must have a Run record"
    assert run.retry_at_ms is not None, "a retrying task must have a retry time"
    if task.expires_at_ms is None:
        return run.retry_at_ms
    return min(run.retry_at_ms, task.expires_at_ms)


def is_expired(state: State, task: Task) -> bool:
    """Whether the TTL of *task* has run out."""
    return task.expires_at_ms is not None and task.expires_at_ms <= state.now.wall_ms


def next_sort_key(state: State, priority: int = 0) -> int:
    """A new sort key that puts a task behind all earlier tasks of the same priority."""
    arrival = state.newest_arrival + ARRIVAL_STEP
    # `arrival` also encodes the arrival time, so it must not fall behind cluster time.
    earliest = state.now.cluster_ms * ARRIVALS_PER_MS
    if arrival < earliest:
        arrival = earliest
    state.newest_arrival = arrival
    return sort_key_of(arrival, priority) if priority else arrival  # Equal for the priority 0.


def make_ready(state: State, task: Task) -> None:
    """Make *task* pending, behind all tasks of its priority that are pending already."""
    # `move` needs a `TaskRun` record, and `run_of` creates one if the task has none.
    run_of(state, task).retry_at_ms = None
    move(state, task, PENDING, sort_key=next_sort_key(state, task.spec.priority))
    state.emit_event("ready", task)


def finish(
    state: State,
    task: Task,
    status: TaskStatus,
    worker_id: str | None = None,
    attempt: int | None = None,
    error: str | None = None,
) -> None:
    """End *task*.

    The name of its event is the new status. If given, *error* replaces the old error.
    """
    run = task.run or run_of(state, task)
    run.finished_at_ms = state.now.wall_ms
    run.retry_at_ms = None
    if run.steps is not None and status is TaskStatus.CANCELLED:
        error = late_steps.error_of(state, run.steps) or error
    if error is not None:
        set_error(state, run, error)
    state.bytes_used += sizes.ENDED_BYTES
    move(state, task, status, next_sort_key(state))
    run.is_suspect = False
    run.item = run.drops = run.checkpoint_digest = run.failed_only_on = None
    run.failed_on = ()
    state.emit_event(status, task, worker_id, attempt, error)
    state.count_ended(task, sizes.task_bytes(task))
    state.disk.count_ended(task, 1)
    if status is FAILED:
        counting.failed(state, task, run)
    state.task_ended(task)
    if task.has_key and not (status is FAILED and task.spec.holds_key):
        release_key(state, task)


def count_as_unfinished(state: State, task: Task) -> None:
    """Undo what `finish` has counted. The caller must give the task its new status."""
    state.count_ended(task, -sizes.task_bytes(task))
    state.disk.count_ended(task, -1)
    state.bytes_used -= sizes.ENDED_BYTES


def set_error(state: State, run: TaskRun, error: str | None) -> None:
    """Set the error of the newest run. If the memory limit is reached, the error is shortened."""
    if error is not None and not quota.is_left(state, sizes.text_bytes(error)):
        error = error[:EVENT_ERROR_MAX]
    state.bytes_used += sizes.text_bytes(error) - sizes.text_bytes(run.error)
    run.error = error


def expire(state: State, task: Task) -> None:
    """End a task whose TTL has run out. One that waits for another worker becomes a dead letter."""
    if task.status is PENDING and last_attempts.shunned(state, task) is not None:
        finish(state, task, FAILED, error=run_of(state, task).error)
        return
    counting.lapsed(state, lapses.Group(lapses.EXPIRED, task.spec.queue, task.spec.type), 1)
    finish(state, task, TaskStatus.EXPIRED)


def delete(state: State, task: Task) -> None:
    """Remove a task that is not running, at a user's request."""
    _let_children_expire(state, task)
    delete_without_release(state, task)


def delete_without_release(state: State, task: Task) -> None:
    """Like `delete`, if the caller takes care of the task's children."""
    if task.status is COMPLETED:
        forgetting.note_task(state, task, is_early=True)
    elif state.machine_version >= DELETED_KEYS_FROM:
        state.of(DeletedTasks).add(task.id, state.now.wall_ms)
    state.task_removed(task, is_deleted=True)
    _remove(state, task, None)


def remove(state: State, task: Task, *, why: str | None = None) -> None:
    """Remove an ended task, because its retention period is over or for the reason *why*."""
    forgetting.note_task(state, task, is_early=why is not None)
    state.task_removed(task, is_deleted=False)
    _let_children_expire(state, task)
    _remove(state, task, why)


def leave_memory(state: State, task: Task) -> None:
    """Take an ended task out of all tables and counts, because the archive takes it over."""
    state.task_removed(task, is_deleted=False)
    _take_out(state, task)


def release_children(state: State, task: Task, steps: Iterable[Step]) -> None:
    """Let the children of these steps of *task* expire: see `kept_children.py`."""
    _tell_children(state, task, steps, until_ms=0, is_retryable=False)


def keep_children_until(state: State, task: Task, until_ms: int, *, is_retryable: bool) -> None:
    """Tell all children of *task* until when it keeps them now. 0 releases them."""
    steps = steps_of(task)
    # Before `TREES_FROM`, children are only ever told that they are released.
    if steps is None or (until_ms and state.machine_version < TREES_FROM):
        return
    if steps.children:
        _tell_children(state, task, steps.by_name.values(), until_ms, is_retryable=is_retryable)
    for child in steps.resumable_children():
        release = Release(child, task.id, until_ms, is_retryable)
        state.of(KeptChildren).released.append(release)
    _tell_dependants(state, task, until_ms)


def pass_on_retention(state: State, task: Task) -> None:
    """Let the children of an ended task be kept for as long as it is."""
    if state.machine_version < TREES_FROM:
        keep_children_until(state, task, until_ms=0, is_retryable=False)
        return
    until_ms = removal_ms(task)
    is_retryable = task.status is not COMPLETED
    keep_children_until(
        state, task, NEVER if until_ms is None else until_ms, is_retryable=is_retryable
    )


def keeps_children(task: Task) -> bool:
    """Whether *task* is unfinished or a dead letter, or is kept for an ancestor that is."""
    return task.status not in FINAL or removal_ms(task) is None


def _tell_children(
    state: State, task: Task, steps: Iterable[Step], until_ms: int, *, is_retryable: bool
) -> None:
    if state.machine_version < CHILDREN_KEPT_FROM:
        return
    if state.machine_version < TREES_FROM:
        steps = [step for step in steps if step.status is StepStatus.FAILED]
    for child in children_of(steps):
        release = Release(child, task.id, until_ms, is_retryable)
        state.of(KeptChildren).released.append(release)


def _tell_dependants(state: State, task: Task, until_ms: int) -> None:
    steps = steps_of(task)
    if steps is not None and steps.stranded:
        for dependant in steps.stranded:
            release = Release(dependant, task.id, until_ms, True, KEEPS_DEPENDANT)
            state.of(KeptChildren).released.append(release)


def _let_children_expire(state: State, task: Task) -> None:
    if task.spec.has_steps and keeps_children(task):
        keep_children_until(state, task, until_ms=0, is_retryable=False)


def _remove(state: State, task: Task, why: str | None) -> None:
    _tell_dependants(state, task, until_ms=0)
    _take_out(state, task)
    tables = task.spec.tables
    tables.tally.removed_ever += 1
    tables.queues.close_if_idle(task.spec.queue_record)
    state.emit_event("removed", task, detail=why)


def _take_out(state: State, task: Task) -> None:
    tables = task.spec.tables
    queue = task.spec.queue_record
    _leave(state, task)
    drop_timer(state, task)
    tables.listing.remove(task)
    del tables.tasks[task.id]
    if not task.status.is_final:
        state.task_ended(task)
    if task.run is not None and task.run.steps is not None:
        task.spec.count_workflow(task.status, -1)
        for part in state.parts:
            if part.steps_removed is not None:
                part.steps_removed(state, task)
    if task.has_key:
        release_key(state, task)
    tables.tally.by_status[task.status] -= 1
    queue.removed(task.status)
    quota.count_out(state, task)
