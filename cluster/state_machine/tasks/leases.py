"""Leases. A lease gives one worker the right to run a task.

A lease expires with its worker's session, which heartbeats renew. If a task has been leased again,
a result that carries an older lease token is refused.

Tokens come from one increasing counter. A token becomes invalid when the task is released or times
out, when a heartbeat does not list the lease, or when the worker leaves. The token of a lost worker
stays valid until the task is leased again, because the worker may just be slow and may still
deliver a result.

A lease needs a slot of its worker, except for the first `ASYNC_SLOTS` of its `async_types`. A
worker gets tasks only while it has a free slot, so the scheduler need not tell these apart.
"""

from __future__ import annotations

from itertools import islice
from typing import Final

from quorate.base.values import payloads
from quorate.base.values.constants import ASYNC_SLOTS, RIDERS_MAX
from quorate.base.values.new_task import NO_EXTRAS
from quorate.base.values.rule_versions import (
    PROGRESS_KEPT_FROM,
    STOPPING_FROM,
    THIRD_REPLAY_FROM,
    WHOLE_LEASES_FROM,
)
from quorate.base.values.step_values import FIFTH_REPLAY, SECOND_REPLAY, SIXTH_REPLAY, StepPage
from quorate.cluster.state_machine import calendar
from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.cluster.state_machine.flow_control import usage
from quorate.cluster.state_machine.holding_back import streaks
from quorate.cluster.state_machine.memory.notification_space import Notifying
from quorate.cluster.state_machine.model import (
    ARRIVALS_PER_MS,
    LOST,
    PENDING,
    PROCESSING,
    HeldLease,
    Lease,
    TaskStatus,
    arrival_of,
    due_key,
)
from quorate.cluster.state_machine.queries import READ_BYTES_MAX
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.ready.gathering import type_of
from quorate.cluster.state_machine.records.tasks import (
    Task,
    TaskRun,
    batch_of,
    ends_cancelled,
    item_of,
)
from quorate.cluster.state_machine.records.workers import Worker
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import at_most_once, durations, transitions
from quorate.cluster.state_machine.workflows.steps import (
    headroom,
    stated_attempts,
    step_output,
    step_pages,
    step_retries,
)

PREFETCH_WAIT_MS: Final = 1_000  # A worker starts or returns a prefetched task within this time.

_new: Final = tuple.__new__  # Creates a NamedTuple three times as fast as its constructor.


def grant(
    state: State, task: Task, worker: Worker, *, is_rider: bool = False, is_prefetched: bool = False
) -> None:
    """Lease a pending task to a worker. If the worker has no free slot, this is a prefetch.

    A rider joins the batch of the previous lease, and uses neither a slot nor a turn.

    The timeout of a prefetched task takes effect only with `confirm_start`, and that of a task
    that starts at most once with `store_start`.
    """
    state.last_task = task.id
    if task.spec.has_limiters or task.spec.queue_record.is_shared_fairly:
        usage.take(state, task, uses_turn=not is_rider)
    state.newest_token = token = state.newest_token + 1
    run = task.run or transitions.run_of(state, task)
    durations.add_wait(state, task, run)
    if run.steps is not None and run.steps.resumable:
        step_retries.discard_unseen(state, task, run.steps)
    if run.output is not None:
        step_output.pass_on(state, task, run, token)
    # With a late token, its worker was lost, even if that did not count.
    was_lost = run.losses or (run.late_token is not None and state.machine_version >= STOPPING_FROM)
    was_cut_off = was_lost or (run.steps is not None and run.steps.was_cut_off)
    if was_cut_off and state.machine_version >= THIRD_REPLAY_FROM:
        is_same_code = worker.code_version is not None and worker.code_version == run.code_version
        run.other_code_was_cut_off |= not is_same_code
    run.worker_id = worker.id
    run.code_version = worker.code_version
    run.lease_token = token
    run.leased_at_ms = state.now.cluster_ms
    run.started_at_ms = state.now.wall_ms
    run.deliveries += 1
    if run.progress is not None and state.machine_version < PROGRESS_KEPT_FROM:
        state.bytes_used -= sizes.blob_bytes(run.progress)
        run.progress = run.progress_content_type = None
    transitions.move(state, task, PROCESSING)
    if worker.once_types and worker.starts_once(task.spec.type):
        at_most_once.mark_unless_stated(state, task)
    run.awaits_start = task.spec.plain.is_at_most_once and worker.reports_starts
    if task.spec.policy.timeout_ms is not None and not run.awaits_start:
        run.stepped_at_ms = min(run.stepped_at_ms, state.now.cluster_ms)
        run.awaits_start = is_prefetched
        if not is_prefetched:
            set_timeout(state, task, task.spec.policy.timeout_ms)
    worker.leases[token] = task.id
    if task.spec.notify is not None:
        state.of(Notifying).running += 1
    if run.is_suspect:
        state.groups.add_suspect(worker, token, run.suspects_max)
    state.bytes_used += sizes.LEASE_BYTES
    worker.newest_token = token
    slots = 1 - count_async(task, worker, 1) if worker.async_types else 1
    if worker.free_slots and not is_rider:
        state.groups.set_free_slots(worker, worker.free_slots - slots)
    streaks.leased(state, task, worker)
    state.emit_event("leased", task, worker.id, run.attempts + 1)


def count_async(task: Task, worker: Worker, change: int) -> int:
    """Count the start (1) or the end (-1) of a lease. Return the change of `async_slots_used`."""
    if not worker.is_async(task.spec.type):
        return 0
    before = worker.async_slots_used
    worker.async_leases += change
    worker.riders += worker.async_slots_used - before
    return worker.async_slots_used - before


def count_item(state: State, task: Task, worker: Worker, change: int) -> None:
    """If *task* is leased in a batch, count the start (1) or the end (-1) of its lease."""
    item = batch_of(task)
    if item is None:
        return
    before = worker.batches.pop(item.first_token, 0)
    after = before + change
    if after:
        worker.batches[item.first_token] = after
        if before:  # One task of a batch has the slot, and the others are riders.
            worker.riders += change
            task.spec.queue_record.riders += change
        if item.is_ending:
            state.ready.gathering.ending[item.first_token] = type_of(task), item.size
    else:
        state.ready.gathering.ending.pop(item.first_token, None)


def begin_reports(state: State, task: Task, run: TaskRun) -> None:
    """Mark the batch of *task* as ending: more reports will follow. Call before `take_back`."""
    item = batch_of(task)
    if item is None or item.is_ending:
        return
    tables, ending = task.spec.tables, item._replace(is_ending=True)
    held = tables.workers[run.worker_id or ""].leases
    for token in range(item.first_token, item.first_token + item.size):
        if token in held:
            member = tables.tasks[held[token]]
            member_item = item_of(member)  # Members that shared one record go on sharing one.
            transitions.run_of(state, member).item = (
                ending if member_item is item else member_item._replace(is_ending=True)
            )


def running(state: State, worker: Worker) -> dict[int, str]:
    """Those of the worker's leases that have a slot. The others are prefetched."""
    if not worker.riders:
        return dict(islice(worker.leases.items(), worker.slots))
    found: dict[int, str] = {}
    slots, async_slots, batch = worker.slots, ASYNC_SLOTS, 0
    for token, task_id in worker.leases.items():
        task = state.tables.tasks[task_id]
        item = batch_of(task)
        if async_slots and worker.is_async(task.spec.type):
            async_slots -= 1
        elif item is None or item.first_token != batch:  # The leases of a batch share a slot.
            if not slots:
                continue
            slots, batch = slots - 1, 0 if item is None else item.first_token
        found[token] = task_id
    return found


def deadline_ms(run: TaskRun, timeout_ms: int) -> int:
    """The cluster time at which a running task is overdue."""
    assert run.leased_at_ms is not None, "a running task must have a lease start time"
    return max(run.leased_at_ms, run.stepped_at_ms) + timeout_ms


def set_timeout(state: State, task: Task, timeout_ms: int) -> None:
    """Set the time at which a running task times out."""
    run = task.run
    assert run is not None, "a running task must have a Run record"
    run.awaits_start = run.is_overdue = False
    run.timeout = due_key(deadline_ms(run, timeout_ms), task.number)
    state.timeouts.add(task)


def confirm_start(state: State, task: Task, run: TaskRun) -> None:
    """Set the timeout of a prefetched task, which a heartbeat has named for the first time."""
    timeout_ms = task.spec.policy.timeout_ms
    assert timeout_ms is not None, "only a task with a timeout awaits its start"
    assert run.leased_at_ms is not None, "a running task must have a lease start time"
    run.stepped_at_ms = run.leased_at_ms + PREFETCH_WAIT_MS
    set_timeout(state, task, timeout_ms)


def store_start(state: State, task: Task, run: TaskRun) -> None:
    """If a running task starts at most once, store its start. A repetition changes nothing."""
    if run.awaits_start and task.spec.plain.is_at_most_once:
        run.awaits_start = False
        restart_timeout(state, task, run, 0)


def restart_timeout(state: State, task: Task, run: TaskRun, after_ms: int) -> None:
    """Count the timeout of a running task anew, because it has added a step."""
    timeout_ms = task.spec.policy.timeout_ms
    if timeout_ms is not None:
        if run.timeout is not None:
            state.timeouts.remove(task)
        run.stepped_at_ms = state.now.cluster_ms + after_ms
        set_timeout(state, task, timeout_ms)


def take_back(state: State, task: Task) -> Worker:
    """End the lease of a running task and return the worker that held it.

    The task's status stays `processing`, so the caller must change it. If the worker uses a
    WebSocket (`is_standing`), the freed slot can take another task at once.
    """
    state.last_task = task.id
    run = task.run
    assert run is not None, "a running task must have a Run record"
    assert run.worker_id is not None, "a running task must have a worker"
    assert run.lease_token is not None, "a running task must have a token"
    worker = task.spec.tables.workers[run.worker_id]
    del worker.leases[run.lease_token]
    if run.item is not None:
        count_item(state, task, worker, -1)
    if worker.async_leases:
        count_async(task, worker, -1)
    if task.spec.notify is not None:
        state.of(Notifying).running -= 1
    if state.groups.suspects_of:
        state.groups.remove_suspect(worker, run.lease_token)
    if task.spec.has_limiters:
        usage.give(state, task.spec)
    state.bytes_used -= sizes.LEASE_BYTES
    if run.timeout is not None:
        state.timeouts.remove(task)
        run.timeout = None
    run.awaits_start = run.is_overdue = False
    if worker.is_reserved and run.is_suspect:
        state.groups.release(worker)
    if len(worker.leases) - worker.riders < worker.slots:
        update_free_slots(state, worker)
    return worker


def update_free_slots(state: State, worker: Worker) -> None:
    """Update the free slots of a worker whose leases or blocked slots have changed.

    For a long-polling worker (`is_standing` is false), a freed slot stays empty until the worker
    polls again.
    """
    free_slots = free_slots_of(worker)
    if not worker.is_standing:
        free_slots = min(free_slots, worker.free_slots)
    state.groups.set_free_slots(worker, free_slots)


def renew(state: State, worker: Worker) -> None:
    """Extend a worker's session and leases to `lease_ms` from now, unless the worker is lost."""
    if worker.status is LOST:
        return
    worker.deadline_ms = state.now.cluster_ms + state.lease_ms
    state.sessions.move_to_end(worker.number)
    if worker.is_silent:
        worker.is_silent = False
        state.groups.make_available(worker)


def mark_if_silent(state: State, worker: Worker, run: TaskRun) -> None:
    """Mark a worker as silent if it has sent nothing since *run* was leased.

    A silent worker gets no tasks until it sends something.
    """
    if state.machine_version < WHOLE_LEASES_FROM:
        return
    assert run.leased_at_ms is not None, "a task that ran must have a lease start time"
    # Each message moves the deadline to `lease_ms` after its own time.
    if worker.deadline_ms <= run.leased_at_ms + state.lease_ms:
        worker.is_silent = True
        state.groups.set_free_slots(worker, worker.free_slots)


def give_back(
    state: State,
    task: Task,
    *,
    why: str | None = None,
    sort_key: int | None = None,
    is_unstarted: bool = False,
) -> None:
    """Requeue a running task at its old position, or at *sort_key* if that is given.

    If cancellation was requested, the task is cancelled. *why* is the reason to record in the
    event. It is None if the worker released the task itself.

    A task that has had its only start fails instead, unless its worker says that it *is_unstarted*.
    """
    run = transitions.run_of(state, task)
    is_cut_off = at_most_once.has_started(task, run) and not is_unstarted
    worker = take_back(state, task)
    if ends_cancelled(task, run):
        transitions.finish(state, task, TaskStatus.CANCELLED, worker_id=worker.id)
        return
    if is_cut_off:
        error = at_most_once.error_of(why)
        transitions.finish(state, task, TaskStatus.FAILED, worker_id=worker.id, error=error)
        return
    run.worker_id = None
    run.started_at_ms = None
    transitions.move(state, task, PENDING, sort_key)
    state.emit_event("released", task, worker_id=worker.id, detail=why)


def free_slots_of(worker: Worker) -> int:
    """How many more tasks the worker can take, according to its latest `Offer`."""
    if worker.riders >= RIDERS_MAX:
        return 0
    held = len(worker.leases) - worker.riders
    open_slots = worker.slots - worker.blocked_slots
    if worker.is_standing:
        free_slots = min(open_slots, worker.asked) - held
    else:
        free_slots = min(open_slots - held, worker.asked)
    return max(0, free_slots)


def held_by(state: State, worker: Worker, *, above: int) -> tuple[HeldLease, ...]:
    """The leases of *worker* with tokens higher than *above*, in the order of their tokens."""
    tasks = state.tables.tasks
    held = []
    for token, task_id in newer(worker, above):
        run = tasks[task_id].run
        assert run is not None, "a leased task must have a Run record"
        held.append(_new(HeldLease, (task_id, token, run.cancel_requested)))
    return tuple(held)


def with_bodies(
    state: State, worker: Worker, leases: list[tuple[int, str]], bytes_max: int = READ_BYTES_MAX
) -> tuple[Lease, ...]:
    """A `Lease` for each token and task id, until their stored bodies exceed *bytes_max*."""
    tasks = state.tables.tasks
    held = []
    steps_left = step_pages.LEASES_STEPS_MAX
    is_full = worker.replay >= FIFTH_REPLAY and headroom.full_quota(state) is not None
    for token, task_id in leases:
        task = tasks[task_id]
        page = None
        if task.run is not None and task.run.steps is not None:
            page = step_pages.page_for(state, task, task.run.steps, worker.id, steps_left)
            steps_left -= len(page.steps)
        lease = lease_of(state, task, worker, token, page)
        if is_full and not headroom.may_go_on(state, task):
            lease = lease._replace(lacks_space=True)
        held.append(lease)
        if state.has_read(bytes_max):
            break
    return tuple(held)


def newer(worker: Worker, above: int) -> list[tuple[int, str]]:
    """The worker's lease tokens that are higher than *above*, each with its task id.

    The scan starts at the newest lease and stops at *above*.
    """
    leases = []
    for token in reversed(worker.leases):
        if token <= above:
            break
        leases.append((token, worker.leases[token]))
    leases.reverse()
    return leases


def lease_of(state: State, task: Task, worker: Worker, token: int, steps: StepPage | None) -> Lease:
    """Everything the worker needs to run *task*."""
    spec = task.spec
    extras = task.extras or NO_EXTRAS
    run = task.run
    assert run is not None, "a leased task must have a Run record"
    replay = spec.plain.replay if spec.has_steps else max(SECOND_REPLAY, worker.replay)
    values = (  # The fields of `Lease`, in their order.
        task.id,
        token,
        spec.type,
        spec.queue,
        state.read(task.payload),
        spec.content_type,
        run.attempts + 1,
        spec.policy.timeout_ms,
        extras.meta or spec.meta,
        extras.traceparent,
        spec.priority,
        run.cancel_requested,
        None if run.progress is None else state.read(run.progress),
        run.progress_content_type,
        spec.argument,
        len(run.unstarted_by),  # failed_starts
        None if spec.schedule is None else task.run_at_ms,  # scheduled_for_ms
        None if extras.traceparent is None else _waited_ms(task, run),
        run.deliveries,
        spec.policy.max_attempts,
        spec.tenant,
        extras.key,
        steps,
        extras.depends_on,
        extras.parent,
        payloads.size_of(task.payload) if spec.plain.is_large else None,
        replay,
        None if run.item is None else _place_in_batch(task, run, token),
        run.other_code_was_cut_off,
        spec.tenant or extras.origin_tenant,
        spec.has_limiters,  # holds_units
        _first_attempt(state, task, run, worker),
        # A UUIDv7 has its date in itself. This is `terms.is_dated`, without a call for each task.
        None if task.id[14:15] == "7" else task.created.wall_ms + state.calendar_offset_ms,
        False,  # lacks_space
        spec.plain.is_at_most_once,
        spec.plain.pauses,
        replay >= SIXTH_REPLAY and stated_attempts.is_stated(state, spec.plain, extras),
    )
    return _new(Lease, values)


def _first_attempt(
    state: State, task: Task, run: TaskRun, worker: Worker
) -> tuple[str, int, int | None, int] | None:
    """For a first attempt: the worker's id, and the dates of creation, `run_at` and the start."""
    if run.attempts or run.error is not None or (run.steps is not None and run.deliveries > 1):
        return None
    assert run.started_at_ms is not None, "a leased task must have a start time"
    offset_ms = state.calendar_offset_ms  # Each task passes here, so this saves calls of `date_ms`.
    run_at_ms = None if task.run_at_ms is None else calendar.run_date_ms(state, task)
    return worker.id, task.created.wall_ms + offset_ms, run_at_ms, run.started_at_ms + offset_ms


def _place_in_batch(task: Task, run: TaskRun, token: int) -> tuple[int, bool] | None:
    """The first token of the task's batch, and whether later leases of the batch follow."""
    item = batch_of(task)
    if item is None:
        return None
    held = task.spec.tables.workers[run.worker_id or ""].leases
    for later in range(token + 1, item.first_token + item.size):
        if later in held:
            return item.first_token, True
    return item.first_token, False


def _waited_ms(task: Task, run: TaskRun) -> int:
    """How long a task was pending before its lease."""
    assert run.leased_at_ms is not None, "a leased task must have a lease start time"
    since_ms = arrival_of(task.sort_key, task.spec.priority) // ARRIVALS_PER_MS
    return max(0, run.leased_at_ms - since_ms)


def is_current(task: Task, token: int) -> bool:
    """Whether *task* is running under this token."""
    run = task.run
    return run is not None and run.lease_token == token and task.status is PROCESSING


def lost(task: Task, token: int) -> Refused:
    """Build the `Refused` reply for a lease token that is not valid for *task*."""
    newest = task.run.lease_token if task.run else None
    if newest is None or token > newest:
        detail = f"lease {token} on task {task.id} was never given"
        return Refused(Refusal.LEASE_LOST, detail, ("lease_unknown", token, task.id))
    if token < newest:
        detail = f"lease {token} on task {task.id} was superseded by lease {newest}"
        return Refused(Refusal.LEASE_LOST, detail, ("lease_superseded", token, task.id, newest))
    detail = f"lease {token} on task {task.id} has ended: the task is {task.status}"
    return Refused(Refusal.LEASE_LOST, detail, ("lease_ended", token, task.id, task.status))


def unknown(task_id: str) -> Refused:
    """Build the `Refused` reply for a task that does not exist."""
    return Refused(
        Refusal.TASK_UNKNOWN,
        f"task {task_id} is not known: never submitted, or removed since",
        ("task_unknown", task_id),
    )
