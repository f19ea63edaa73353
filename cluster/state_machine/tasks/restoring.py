"""Brings tasks into memory: those of a snapshot, and archived ones that a command changes."""

from __future__ import annotations

from quorate.cluster.state_machine.archive import lookups, rows, summaries
from quorate.cluster.state_machine.archive.records import Archive
from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.cluster.state_machine.flow_control import usage
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.records import disk_use, keys, sizes
from quorate.cluster.state_machine.records.tasks import Task, key_of, steps_of
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import leases, transitions
from quorate.cluster.state_machine.workflows.steps import steps

_FULL = Refused(
    Refusal.CLUSTER_FULL,
    "unfinished tasks fill the cluster, so no archived task can join them: try again when some "
    "have ended, or resume by filters, which waits for space",
)


def refuse_retry(state: State, task: Task) -> Refused | None:
    """A refusal if *task* is archived, and there is no space for another unfinished task."""
    if not is_archived(state, task):
        return None
    if state.protected.is_on:
        return None if quota.has_space_to_resume(state) else _FULL
    need, stored = sizes.task_bytes(task), disk_use.task_bytes(task)
    refused = quota.claim_bytes(state, need, what="the retried task needs", cause=(), stored=stored)
    if refused is None:
        state.bytes_used -= need  # This was only a check. `restore` counts the task.
    return refused


def restore(state: State, task: Task) -> None:
    """If *task* was read from a row that the command carries, move it out of the archive.

    It stays in memory, unless the caller retries it or stages it again.
    """
    if not is_archived(state, task):
        return
    block_number, position, _ = lookups.carried_rows(state, task.id)[-1]
    plain = task.spec.plain
    spec = task.spec = state.specs.find(plain) or state.open_spec(plain)
    # The tasks of one log entry share one `EntryStamp`, and are adjacent in the listing.
    for neighbour in spec.tables.listing.insert(task):
        if neighbour.created.plain == task.created.plain:
            task.created = neighbour.created
    quota.count_in(state, task)
    put_in(state, task)
    if steps_of(task) is not None:
        steps.count_shared(state, task, users=1, unfinished=0)
        # Begin a new epoch: workers may keep steps from before a backup was restored.
        steps.discard(state, task, [])
    summaries.forget_last_run(state, task.id, spec.schedule)
    block = state.of(Archive).blocks[block_number]
    summaries.take_out(state, block, [(position, rows.class_of(task))])


def reopen(state: State, task: Task) -> None:
    """Make an ended task in memory unfinished, so that the caller can end it in another way."""
    if steps_of(task) is not None:
        steps.count_shared(state, task, users=0, unfinished=1)
    transitions.count_as_unfinished(state, task)
    transitions.move(state, task, TaskStatus.BLOCKED)
    state.task_opened(task)


def put_in(state: State, task: Task) -> None:
    """Enter a task that is listed already in all other tables and counts, except memory."""
    state.tables.tasks[task.id] = task
    task.spec.tasks += 1
    task.created.tasks += 1
    state.tables.tally.by_status[task.status] += 1
    queue = task.spec.queue_record
    queue.size += 1
    queue.by_status[task.status] += 1
    task.spec.count_workflow(task.status, 1)
    transitions.set_timer(state, task)
    key = key_of(task)
    if key is not None and (task.has_key or task.status is TaskStatus.PENDING):
        keys.load(queue, task, key)
    transitions.enter(state, task)
    state.disk.count_task(task, 1)
    timeout_ms = task.spec.policy.timeout_ms
    if task.status is TaskStatus.PROCESSING:
        usage.count(state, task.spec)
        run = transitions.run_of(state, task)
        if timeout_ms is not None and not (run.awaits_start or run.is_overdue):
            leases.set_timeout(state, task, timeout_ms)
    if not task.status.is_final:
        state.task_opened(task)


def is_archived(state: State, task: Task) -> bool:
    """Whether *task* was read from a row."""
    return state.task(task.id) is not task
