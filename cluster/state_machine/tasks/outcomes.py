"""Applies the commands with which workers report results, failures and progress.

This module also decides whether a failed task is retried.
"""

from __future__ import annotations

from typing import Final

from quorate.base.values import payloads
from quorate.base.values.constants import PAYLOAD_BYTES_MAX
from quorate.base.values.frozen_texts import FieldDetail
from quorate.base.values.new_task import Backoff
from quorate.base.values.payloads import Payload
from quorate.base.values.rule_versions import (
    CHOSEN_RETRIES_FROM,
    COMPLETE_BATCH_FROM,
    EXCEPTIONS_KEPT_FROM,
    FAILURES_COUNTED_FROM,
    FINAL_BATCHES_FROM,
    LAST_ATTEMPTS_FROM,
    OTHER_WORKER_FROM,
    UNSTARTED_RETRIED_FROM,
    WHOLE_LEASES_FROM,
)
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.archive.records import Archive
from quorate.cluster.state_machine.commands import Refusal, Refused, too_early
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.flow_control import pauses
from quorate.cluster.state_machine.holding_back import streaks
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.model import COMPLETED, PROCESSING, TaskStatus
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.limit_registry import Limits
from quorate.cluster.state_machine.records.steps import Step
from quorate.cluster.state_machine.records.tasks import Task, TaskRun, batch_of, ends_cancelled
from quorate.cluster.state_machine.registry import UPKEEP, handles
from quorate.cluster.state_machine.scope import Scope, UsesTasks, of_task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.statistics import counting
from quorate.cluster.state_machine.tasks import (
    at_most_once,
    durations,
    exceptions,
    last_attempts,
    leases,
    overruns,
    restoring,
    suspects,
    transitions,
    uploads,
)
from quorate.cluster.state_machine.tasks.backoff import backoff_ms
from quorate.cluster.state_machine.tasks.commands import (
    Accepted,
    BatchCompleted,
    Complete,
    CompleteBatch,
    Fail,
    Release,
    Report,
)
from quorate.cluster.state_machine.workflows.steps import (
    pausing,
    signal_reads,
    stated_attempts,
    step_attempts,
    step_failures,
    step_retries,
)

# The maximum number of consecutive failed starts. With `UNSTARTED_BACKOFF`, these tries are spread
# over ten minutes, so a task survives a rolling deployment of new worker code.
UNSTARTED_MAX: Final = 16
UNSTARTED_BACKOFF: Final = Backoff(initial_ms=1_000, max_ms=60_000, jitter_thousandths=0)
AVOIDED_WORKERS_MAX: Final = 3


def fail_attempt(
    state: State,
    task: Task,
    error: str,
    *,
    may_retry: bool,
    worker_id: str | None,
    chosen_ms: int | None = None,
    is_mistake: bool = False,
) -> None:
    """Count a failed run, and retry the task or give up on it.

    The run's lease must already have ended. If cancellation was requested, the task is cancelled
    and the run is not counted. *chosen_ms* replaces the task's backoff.
    """
    run = transitions.run_of(state, task)
    suspects.forget_losses(run)
    if ends_cancelled(task, run):
        transitions.finish(state, task, TaskStatus.CANCELLED, worker_id=worker_id, error=error)
        return
    if task.spec.plain.pauses:
        stated_attempts.obey_type(state, task)
    # If the handler has refused a retry that the task would get, the cause is not its worker.
    is_chosen = not may_retry and task.spec.policy.max_attempts > 1
    blames_worker = not is_chosen or state.machine_version < LAST_ATTEMPTS_FROM
    _count_failure(state, task, run, worker_id, blames_worker=blames_worker)
    run.failed_only_on = last_attempts.after_failure(state, run.failed_only_on, worker_id)
    is_last = not may_retry or run.attempts >= task.spec.policy.max_attempts
    if is_last and run.cancel_requested and step_retries.overtakes_failures(state, task):
        run.attempts, chosen_ms = run.attempts - 1, 0  # The next run gets the cancel instead.
    elif is_last and task.spec.plain.pauses and (may_retry or is_mistake):
        pausing.pause_child(state, task, error, worker_id)
        return
    elif is_last:
        transitions.finish(
            state, task, TaskStatus.FAILED, worker_id=worker_id, attempt=run.attempts, error=error
        )
        return

    transitions.set_error(state, run, error)
    _retry_after(state, task, _delay_ms(task, run.attempts, chosen_ms))
    state.emit_event("retrying", task, worker_id, run.attempts + is_last, error)


def fail_with_batch(
    state: State,
    task: Task,
    error: str,
    *,
    may_retry: bool,
    worker_id: str | None,
    chosen_ms: int | None = None,
) -> bool:
    """Retry an item whose whole batch has failed, in a batch of half the size.

    That uses no attempt, but it is a retry: the handler may already have processed the item. So an
    item that allows no retries fails. Returns False if the task ran alone, or is to be cancelled.
    """
    run, item = transitions.run_of(state, task), batch_of(task)
    if item is None or ends_cancelled(task, run):
        return False
    error = f"its batch of {item.size} failed: {error}"
    is_final = not may_retry or task.spec.policy.max_attempts == 1
    if is_final and state.machine_version >= FINAL_BATCHES_FROM:
        fail_attempt(state, task, error, may_retry=False, worker_id=worker_id)
        return True
    suspects.forget_losses(run)
    _count_failure(state, task, run, worker_id)
    run.attempts -= 1  # The failure counts in the statistics, but not against the task.
    run.item = item._replace(failures=item.failures + 1, size_max=(item.size + 1) // 2)
    transitions.set_error(state, run, error)
    _retry_after(state, task, _delay_ms(task, item.failures + 1, chosen_ms))
    state.emit_event("retrying", task, worker_id, run.attempts + 1, error)
    return True


def _count_failure(
    state: State, task: Task, run: TaskRun, worker_id: str | None, *, blames_worker: bool = True
) -> None:
    forget_unstarted(state, run)
    run.attempts += 1
    durations.add_run(state, task, run, has_failed=True)
    if blames_worker:
        streaks.failed(state, task, run, worker_id)
    if worker_id is not None and state.machine_version >= FAILURES_COUNTED_FROM:
        task.spec.tables.workers[worker_id].attempts_failed += 1


def avoid_worker(state: State, run: TaskRun, worker_id: str | None) -> None:
    """Let the task's next attempts prefer other workers, because this one may be broken."""
    if worker_id is not None and state.machine_version >= OTHER_WORKER_FROM:
        number = state.tables.workers[worker_id].number
        others = [other for other in run.failed_on if other != number]
        run.failed_on = (*others, number)[-AVOIDED_WORKERS_MAX:]


def cut_off(state: State, task: Task, error: str, worker_id: str | None) -> None:
    """Count a run that a timeout or a crash has ended: against functions, a batch or the task."""
    run = transitions.run_of(state, task)
    is_outdated = step_attempts.may_have_missed_changes(run)  # Before `cut_off` changes the steps.
    if begun := step_attempts.cut_off(state, task, run, error, is_final=False):
        delay_ms = 0 if is_outdated else step_failures.soonest_ms(state, begun)
        _fail_functions(state, task, error, worker_id, delay_ms)
    elif not fail_with_batch(state, task, error, may_retry=True, worker_id=worker_id):
        fail_attempt(state, task, error, may_retry=True, worker_id=worker_id)


def _fail_functions(
    state: State, task: Task, error: str, worker_id: str | None, delay_ms: int
) -> None:
    """Count a run that has failed because of functions. The task always keeps one attempt."""
    run = transitions.run_of(state, task)
    suspects.forget_losses(run)
    _count_failure(state, task, run, worker_id)
    run.failed_only_on = last_attempts.after_failure(state, run.failed_only_on, worker_id)
    attempt = run.attempts
    run.attempts = min(attempt, task.spec.policy.max_attempts - 1)
    transitions.set_error(state, run, error)
    step_failures.wait(state, task, run, delay_ms)
    state.emit_event("retrying", task, worker_id, attempt, error)


def snooze(
    state: State, task: Task, why: str, *, worker_id: str | None, chosen_ms: int | None
) -> None:
    """Run the task again later, because its handler has asked for that.

    The run is no failure: it changes neither the task's attempts and error, nor any count of
    failures. Only the task's TTL limits how often this happens.
    """
    run = transitions.run_of(state, task)
    suspects.forget_losses(run)
    if ends_cancelled(task, run):
        transitions.finish(state, task, TaskStatus.CANCELLED, worker_id=worker_id)
        return
    forget_unstarted(state, run)
    _retry_after(state, task, _delay_ms(task, run.attempts + 1, chosen_ms))
    state.emit_event("snoozed", task, worker_id, run.attempts + 1, why)


def _delay_ms(task: Task, attempt: int, chosen_ms: int | None) -> int:
    """The time from the end of a run of this *attempt* until the next run."""
    if chosen_ms is not None:
        return chosen_ms
    item = batch_of(task)  # The items of a batch get the same jitter, so they return together.
    seed = task.id if item is None else str(item.first_token)
    return backoff_ms(task.spec.policy.backoff, task_id=seed, attempt=attempt)


def fail_unstarted(
    state: State, task: Task, error: str, *, worker_id: str | None, chosen_ms: int | None
) -> None:
    """Retry a task that could not start because it is incompatible with the worker's code.

    For the retry, `scheduler.py` prefers other workers, because they may run a different version of
    the code. The run does not count as an attempt, but after `UNSTARTED_MAX` such runs in a row the
    task fails or pauses.
    """
    run = transitions.run_of(state, task)
    counting.start_refused(state, task, run)
    if ends_cancelled(task, run):
        fail_attempt(state, task, error, may_retry=False, worker_id=worker_id)
        return
    suspects.forget_losses(run)
    streaks.failed(state, task, run, worker_id)
    worker = None if worker_id is None else task.spec.tables.workers[worker_id]
    # A lost worker is listed as 0, which is no worker's number, so that the run still counts.
    run.unstarted_by += (0 if worker is None else worker.number,)
    state.bytes_used += sizes.UNSTARTED_BYTES
    times = len(run.unstarted_by)
    attempt = run.attempts + 1
    if times >= UNSTARTED_MAX:
        error = f"workers have tried {times} times to start the task; last error: {error}"
        if task.spec.plain.pauses:
            forget_unstarted(state, run)
            pausing.pause_child(state, task, error, worker_id)
        else:
            transitions.finish(state, task, TaskStatus.FAILED, worker_id, attempt, error)
        return
    transitions.set_error(state, run, error)
    delay_ms = backoff_ms(UNSTARTED_BACKOFF, task_id=task.id, attempt=times)
    _retry_after(state, task, delay_ms if chosen_ms is None else chosen_ms)
    state.emit_event("retrying", task, worker_id, attempt, error)


def reset_attempts(state: State, run: TaskRun) -> None:
    """Give the next step all the task's attempts."""
    run.attempts, run.failed_only_on = 0, None
    if run.error is not None:
        transitions.set_error(state, run, None)
    if run.exceptions:
        exceptions.forget(state, run)


def forget_unstarted(state: State, run: TaskRun) -> None:
    """Reset the list of workers that could not start the task."""
    state.bytes_used -= sizes.UNSTARTED_BYTES * len(run.unstarted_by)
    run.unstarted_by = ()


def _retry_after(state: State, task: Task, delay_ms: int) -> None:
    run = transitions.run_of(state, task)
    run.worker_id = None
    run.retry_at_ms = state.now.wall_ms + delay_ms
    transitions.move(state, task, TaskStatus.RETRYING)
    run.is_suspect = False


_new: Final = tuple.__new__  # Creates an `Accepted` three times as fast as its constructor.


@handles(
    Complete, code=6, since=1, traffic=UPKEEP, scope=of_task, describe=all_fields, is_signed=False
)
def complete(state: State, command: Complete) -> Accepted | Refused:
    """Accept the result, unless a newer lease has superseded the token."""
    task = lookups.named_task(state, command.task_id)
    overruns.reported(state, command.task_id, command.lease_token)
    if len(command.result) > PAYLOAD_BYTES_MAX:
        return too_large("result", command.task_id, len(command.result))
    if task is None:
        return leases.unknown(command.task_id)
    token = command.lease_token
    if task.status is COMPLETED and was_accepted(task, token):
        return Accepted(task.id, task.status, is_duplicate=True)
    run = _open_run(task, token)
    is_late = run is None and at_most_once.takes_late_result(task, token)
    run = task.run if is_late else run
    if run is None:
        return leases.lost(task, token)

    owner = command.uploaded_by
    if owner is not None and uploads.find(state, owner, command.result) is None:
        return uploads.unknown(payloads.read_ticket(command.result)[0])
    if is_late:
        restoring.restore(state, task)
        restoring.reopen(state, task)
    result = (
        state.store(command.result) if owner is None else uploads.take(state, owner, command.result)
    )
    if command.read and run.steps is not None:
        run.steps.note_read(dict(command.read))
    if run.steps is not None and run.steps.signal_counts:
        signal_reads.record(state, task, run.steps, command.read or ())
    _accept(state, task, run, result, payloads.with_unset(command.content_type, command.unset))
    return _new(Accepted, (task.id, COMPLETED, False))  # Not a duplicate.


def _of_results(command: CompleteBatch) -> Scope:
    return (UsesTasks([task_id for task_id, _, _ in command.results]),)


@handles(
    CompleteBatch,
    code=37,
    since=COMPLETE_BATCH_FROM,
    traffic=UPKEEP,
    scope=_of_results,
    describe=all_fields,
    is_signed=False,
)
def complete_batch(state: State, command: CompleteBatch) -> BatchCompleted:
    """Accept each result that `complete` would accept, except for a dead letter."""
    tasks = state.tables.tasks
    unset = dict(command.unset or ())
    if state.of(Archive).tasks:
        absent = [id_ for id_, _token, _result in command.results if tasks.get(id_) is None]
        lookups.require(state, absent)
    refused = []
    for place, (task_id, token, result) in enumerate(command.results):
        task = tasks.get(task_id) or lookups.known_task(state, task_id)
        if task is None or len(result) > PAYLOAD_BYTES_MAX:
            refused.append(token)
        elif (run := _open_run(task, token)) is not None:
            content_type = payloads.with_unset(command.content_type, unset.get(place))
            _accept(state, task, run, state.store(result), content_type)
        elif task.status is not COMPLETED or not was_accepted(task, token):
            refused.append(token)
    if refused:  # The token of an overrun is always refused, so otherwise there is none to end.
        for task_id, token, _ in command.results:
            overruns.reported(state, task_id, token)
    return BatchCompleted(tuple(refused))


def _accept(state: State, task: Task, run: TaskRun, result: Payload, content_type: str) -> None:
    worker_id = end_run(state, task, run)
    durations.add_run(state, task, run, has_failed=False)
    streaks.succeeded(state, task, worker_id)
    complete_with(state, task, run, result, content_type, worker_id)


def complete_with(
    state: State,
    task: Task,
    run: TaskRun,
    result: Payload,
    content_type: str,
    worker_id: str | None,
) -> None:
    """End a task that has no lease with this *result*."""
    run.result = result
    state.bytes_used += sizes.blob_bytes(result) + len(payloads.unset_of(content_type))
    if not isinstance(result, bytes):
        state.disk.bytes_used += payloads.stored_size(result)
    run.result_content_type = content_type
    if run.error is not None:
        transitions.set_error(state, run, None)
    task.spec.tables.tally.completed_ever += 1
    transitions.finish(state, task, COMPLETED, worker_id, run.attempts + 1)


@handles(Fail, code=7, since=1, traffic=UPKEEP, scope=of_task, describe=all_fields, is_signed=False)
def fail(state: State, command: Fail) -> Accepted | Refused:
    """Count the failure or snooze the task, unless a newer lease has superseded the token.

    Refused: LIMIT_UNUSED and LIMIT_UNKNOWN if the limit cannot be paused, and STEP_UNKNOWN. The
    lease then goes on.
    """
    if state.machine_version < CHOSEN_RETRIES_FROM and command.chooses_retry:
        return too_early(state.machine_version, "a chosen retry", CHOSEN_RETRIES_FROM)
    task = lookups.named_task(state, command.task_id)
    overruns.reported(state, command.task_id, command.lease_token)
    if len(command.error) > PAYLOAD_BYTES_MAX:
        return too_large("error", command.task_id, len(command.error))
    if task is None:
        return leases.unknown(command.task_id)
    token = command.lease_token
    if task.status is not COMPLETED and was_accepted(task, token):
        return Accepted(task.id, task.status, is_duplicate=True)
    run = _open_run(task, token)
    if run is None:
        return leases.lost(task, token)

    step = None if command.step is None else step_failures.failing_step(run, command.step)
    if command.step is not None and step is None:
        message = f"task {task.id} has no failed attempt of a step {command.step!r}"
        return Refused(Refusal.STEP_UNKNOWN, FieldDetail("step", message).to_text())
    if command.pause is not None:
        delay_ms = _delay_ms(task, run.attempts + 1, command.retry_after_ms)
        limits: Limits = ()
        if step is not None and step.attempts is not None:
            delay_ms = step_attempts.delay_ms(task, step.attempts, command.retry_after_ms)
            limits = step.attempts.limits
        if refused := pauses.begin(state, task, command.pause, delay_ms, limits):
            return refused
    if command.started and not command.chooses_retry and task.status is PROCESSING:
        avoid_worker(state, run, run.worker_id)
    if step is None:
        _accept_failure(state, task, run, command)
    else:
        _accept_step_failure(state, task, run, step, command)
    return Accepted(task.id, task.status)


def _accept_step_failure(state: State, task: Task, run: TaskRun, step: Step, command: Fail) -> None:
    delay_ms = step_failures.revise(state, task, step, command)
    worker_id = end_run(state, task, run)
    if command.counts:
        if command.exception is not None:
            exceptions.keep(state, run, command.lease_token, command.exception)
        _fail_functions(state, task, command.error, worker_id, delay_ms)
        return
    suspects.forget_losses(run)
    step_failures.wait(state, task, run, delay_ms)
    state.emit_event("snoozed", task, worker_id, run.attempts + 1, command.error)


def _accept_failure(state: State, task: Task, run: TaskRun, command: Fail) -> None:
    worker_id = end_run(state, task, run)
    error, chosen_ms = command.error, command.retry_after_ms
    if command.is_cancelled and run.cancel_requested:
        transitions.finish(state, task, TaskStatus.CANCELLED, worker_id)
        return
    if command.started and not command.has_crashed:
        step_retries.discard_timers(state, task, run, command.counts)
    if not command.counts:
        snooze(state, task, error, worker_id=worker_id, chosen_ms=chosen_ms)
        return
    if command.exception is not None and state.machine_version >= EXCEPTIONS_KEPT_FROM:
        exceptions.keep(state, run, command.lease_token, command.exception)
    if not command.started and state.machine_version >= UNSTARTED_RETRIED_FROM:
        fail_unstarted(state, task, error, worker_id=worker_id, chosen_ms=chosen_ms)
    elif command.has_crashed and command.retry:
        cut_off(state, task, error, worker_id)
    elif command.is_mistake and task.spec.plain.pauses:
        fail_attempt(state, task, error, may_retry=False, worker_id=worker_id, is_mistake=True)
    elif not command.is_of_batch or not fail_with_batch(
        state, task, error, may_retry=command.retry, worker_id=worker_id, chosen_ms=chosen_ms
    ):
        fail_attempt(
            state, task, error, may_retry=command.retry, worker_id=worker_id, chosen_ms=chosen_ms
        )


@handles(
    Release, code=8, since=1, traffic=UPKEEP, scope=of_task, describe=all_fields, is_signed=False
)
def release(state: State, command: Release) -> Accepted | Refused:
    """Requeue the task at its old position, or cancel it if cancellation was requested."""
    task = lookups.named_task(state, command.task_id)
    overruns.reported(state, command.task_id, command.lease_token)
    if task is None:
        return leases.unknown(command.task_id)
    if not leases.is_current(task, command.lease_token):
        return leases.lost(task, command.lease_token)

    run = transitions.run_of(state, task)
    suspects.acquit(state, task, run)
    if not run.cancel_requested:  # A cancelled item returns alone, before its batch runs.
        leases.begin_reports(state, task, run)
    leases.give_back(state, task, is_unstarted=not command.started)
    return Accepted(task.id, task.status)


@handles(
    Report, code=9, since=1, traffic=UPKEEP, scope=of_task, describe=all_fields, is_signed=False
)
def report(state: State, command: Report) -> Accepted | Refused:
    """Store the newest progress, if the memory limit allows it."""
    if len(command.progress) > PAYLOAD_BYTES_MAX:
        return too_large("progress", command.task_id, len(command.progress))
    task = lookups.named_task(state, command.task_id)
    if task is None:
        return leases.unknown(command.task_id)
    if not leases.is_current(task, command.lease_token):
        return leases.lost(task, command.lease_token)

    run = transitions.run_of(state, task)
    is_same_type = run.progress_content_type == command.content_type
    if is_same_type and payloads.is_same(run.progress, command.progress):
        renew_session(state, task, run)
        return Accepted(task.id, task.status, is_duplicate=True)
    grown = sizes.new_blob_bytes(command.progress, state.machine_version)
    grown -= sizes.blob_bytes(run.progress)
    if grown > 0 and not quota.is_left(state, grown):
        return Refused(
            Refusal.CLUSTER_FULL,
            f"task {task.id}: no room for {len(command.progress):,} bytes of progress; "
            f"all tasks may take {state.memory_bytes_max:,} (memory_bytes_max)",
            ("no_memory_for_progress", task.id, len(command.progress), state.memory_bytes_max),
        )
    before = payloads.stored_size(run.progress)
    stored = payloads.new_stored_size(command.progress) - before
    if refused := quota.refuse_progress(state, grown, stored):
        return refused
    state.bytes_used += grown
    run.progress = state.store(command.progress)
    state.disk.bytes_used += payloads.stored_size(run.progress) - before
    run.progress_content_type = command.content_type
    if command.checkpoint_digest not in (None, run.checkpoint_digest):
        run.checkpoint_digest = command.checkpoint_digest
        suspects.note_advance(run)
    renew_session(state, task, run)
    state.emit_event("progress", task, worker_id=run.worker_id, attempt=run.attempts + 1)
    return Accepted(task.id, task.status)


def too_large(what: str, task_id: str, size: int) -> Refused:
    """The refusal of a payload over `PAYLOAD_BYTES_MAX`."""
    return Refused(
        Refusal.TOO_LARGE,
        f"the {what} of task {task_id} has {size:,} bytes, the limit is {PAYLOAD_BYTES_MAX:,}",
        ("too_large", what, task_id, size, PAYLOAD_BYTES_MAX),
    )


def _open_run(task: Task, token: int) -> TaskRun | None:
    """Return the task's `TaskRun` if a result or failure with *token* can still be accepted."""
    run = task.run
    if run is None:
        return None
    is_current = run.lease_token == token and task.status is PROCESSING
    return run if is_current or run.late_token == token else None


def was_accepted(task: Task, token: int) -> bool:
    """Whether an outcome was already accepted for *token*, which makes this request a duplicate."""
    return task.run is not None and task.run.accepted_token == token


def end_run(state: State, task: Task, run: TaskRun) -> str | None:
    """Record that an outcome was accepted for the run's lease token, and end the lease.

    Returns the worker's id, or None if the worker was lost.
    """
    run.accepted_token = run.lease_token
    if task.status is not PROCESSING:
        return None
    if run.item is not None:
        leases.begin_reports(state, task, run)
    worker = leases.take_back(state, task)
    worker.tasks_processed += 1
    if worker.ahead:
        state.groups.reporting[worker.number] = worker
    if state.machine_version >= WHOLE_LEASES_FROM:
        leases.renew(state, worker)
    return worker.id


def renew_session(state: State, task: Task, run: TaskRun) -> None:
    """Extend the session of the worker that runs *task*, because it has sent something."""
    if state.machine_version >= WHOLE_LEASES_FROM:
        assert run.worker_id is not None, "a running task must have a worker"
        leases.renew(state, task.spec.tables.workers[run.worker_id])
