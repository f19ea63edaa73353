"""Adds the tasks of a submission that has passed all checks. It refuses nothing."""

from __future__ import annotations

from collections.abc import Sequence
from hashlib import blake2b
from typing import Final

from quorate.base.values import payloads
from quorate.base.values.new_task import Extras, NewTask, UniqueAmong
from quorate.base.values.payloads import Payload
from quorate.base.values.rule_versions import DATES_FROM, PAST_DATES_FROM
from quorate.cluster.state_machine import calendar
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.debounce import debouncing
from quorate.cluster.state_machine.idempotency import idempotency_keys
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.model import BLOCKED, PENDING, SCHEDULED
from quorate.cluster.state_machine.queue_patterns import Patterns, matches
from quorate.cluster.state_machine.records import keys, sizes
from quorate.cluster.state_machine.records.tasks import SharedSpec, Task, blank_task
from quorate.cluster.state_machine.scheduling import scheduler
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.statistics import counting
from quorate.cluster.state_machine.tasks import at_most_once, transitions, uploads
from quorate.cluster.state_machine.tasks.commands import SubmittedTask
from quorate.cluster.state_machine.unique import duplicates
from quorate.cluster.state_machine.workflows.steps import dependencies

_new: Final = tuple.__new__  # Creates a NamedTuple three times as fast as its constructor.


def add_all(state: State, new_tasks: tuple[NewTask, ...]) -> list[SubmittedTask]:
    """Add new tasks that have the same `TaskSpec`, and lease those that can start."""
    tasks = _add(state, new_tasks)
    _block(state, tasks, {})
    scheduler.match(state)
    # False: none of them is a duplicate.
    return [_new(SubmittedTask, (task.id, task.status, False)) for task in tasks]


def add_or_join(
    state: State, new_tasks: tuple[NewTask, ...], are_new: list[bool], visible: Patterns
) -> list[SubmittedTask]:
    """Like `add_all`, for tasks of any spec. The reply to a duplicate names the earlier task."""
    # For each submitted task: its id, the task if it is visible, and whether it is a duplicate.
    results = [
        (new.id, _add(state, (new,))[0], False) if is_new else _duplicate(state, new, visible)
        for new, is_new in zip(new_tasks, are_new, strict=True)
    ]
    # As a dependency, a duplicate stands for the earlier task. If that task exists but is hidden,
    # the duplicate stands for "", which is the id of no task.
    replaced = {
        new.id: task_id if task or not lookups.known_task(state, task_id) else ""
        for new, (task_id, task, is_known) in zip(new_tasks, results, strict=True)
        if is_known
    }
    _block(state, [task for _, task, is_known in results if task and not is_known], replaced)
    scheduler.match(state)
    return [
        _new(SubmittedTask, (task_id, None if task is None else task.status, is_known))
        for task_id, task, is_known in results
    ]


def add_unchecked(state: State, new_tasks: Sequence[NewTask]) -> list[Task]:
    """Add tasks that the cluster creates itself, with unused ids and their types' options."""
    tasks = []
    start = 0
    for end, new in enumerate(new_tasks, start=1):
        state.bytes_used += sizes.new_task_bytes(new, state.machine_version)
        # Adjacent tasks with the same spec are added together.
        if end == len(new_tasks) or new_tasks[end].spec is not new.spec:
            tasks += _add(state, tuple(new_tasks[start:end]))
            start = end
    _block(state, tasks, {})
    return tasks


def add_with_payload(state: State, new: NewTask, payload: Payload) -> Task:
    """Like `add_unchecked`, for a task whose data the state has already. *new* has none.

    A `NewTask` can be a part of a command, so it never has a reference.
    """
    (task,) = add_unchecked(state, (new,))
    state.bytes_used += sizes.blob_bytes(payload) - sizes.blob_bytes(task.payload)
    state.disk.bytes_used += payloads.stored_size(payload)
    task.payload = payload
    return task


def unused_id(state: State, task: Task) -> str:
    """A UUIDv7 for a task that follows the ended *task*. It is the same on every node."""
    time = f"{calendar.date_ms(state, state.now.wall_ms) % (1 << 48):012x}"
    task_id = task.id
    while state.task(task_id) is not None:
        rest = blake2b(f"{task_id} {task.sort_key}".encode(), digest_size=9).hexdigest()
        task_id = f"{time[:8]}-{time[8:]}-7{rest[:3]}-8{rest[3:6]}-{rest[6:]}"
    return task_id


def _block(state: State, tasks: list[Task], replaced: dict[str, str]) -> None:
    """Let new tasks wait for their dependencies."""
    for task in tasks:
        if task.status is BLOCKED:
            dependencies.begin(state, task, replaced)


def _duplicate(state: State, new: NewTask, visible: Patterns) -> tuple[str, Task | None, bool]:
    """Return `(id, task, True)` for a duplicate submission. The task is None if it was removed."""
    key = new.idempotency
    remembered = None if key is None else idempotency_keys.find_key(state, key, visible)
    task_id = _join(state, new, visible) if remembered is None else remembered.task_id
    if key is not None and remembered is None:
        idempotency_keys.remember_key(state, new, task_id, key)
    task = lookups.known_task(state, task_id)
    # If the task was removed, a task in a hidden queue may have reused its id.
    is_visible = task is not None and matches(visible, task.spec.queue)
    return task_id, task if is_visible else None, True


def _join(state: State, new: NewTask, visible: Patterns) -> str:
    """The id of the earlier task that stands for *new*. A debounced one may take its data."""
    extras = new.extras
    if extras is None or lookups.known_task(state, new.id) is not None:
        return new.id
    if extras.unique is None:
        return new.id if extras.debounce is None else debouncing.merge(state, new)
    return duplicates.find_equal(state, new, extras.unique, visible) or new.id


def _add(state: State, new_tasks: tuple[NewTask, ...]) -> list[Task]:
    """Add new tasks that have the same `TaskSpec`. Their shared records are updated only once."""
    plain = new_tasks[0].spec
    if plain.policy.max_attempts == 1:  # This check only saves a call for most tasks.
        plain = at_most_once.marked(state, plain)
    spec = quota.share(state, plain, len(new_tasks))
    tasks = []
    waiting = []
    for new in new_tasks:
        task = _new_task(state, new, spec)
        tasks.append(task)
        if task.status is PENDING:
            waiting.append(task)
        elif task.status is BLOCKED:
            spec.moved(SCHEDULED, BLOCKED)  # `submitted` counts it as scheduled.
    spec.tables.listing.extend(tasks)
    spec.submitted(len(waiting), len(tasks) - len(waiting))
    if waiting:
        spec.level.extend(waiting)
        _wait(state, spec, waiting)
    state.submitted(spec, tasks)
    counting.submitted(state, spec, len(tasks))
    return tasks


def _wait(state: State, spec: SharedSpec, tasks: list[Task]) -> None:
    """Pass new tasks to the scheduler, except those whose ordering key another task has locked."""
    ready = []
    for task in tasks:
        key = None if task.extras is None else task.extras.key
        if key is None or keys.claim(spec.queue_record, task, key):
            ready.append(task)
    if spec.queue_record.overruns or spec.queue_record.held_keys:
        ready = [task for task in ready if not keys.is_held_back(task)]
    if ready:
        state.groups.wait(spec, ready, state.ready)


def _new_task(state: State, new: NewTask, spec: SharedSpec) -> Task:
    """Create a task, with its number, sort key and timer, and add it to the table of tasks."""
    now = state.now
    task_id, payload, _, delay_ms, run_at_ms, extras, idempotency = new
    if idempotency is not None:
        idempotency_keys.remember_key(state, new, task_id, idempotency)
    # `run_at_ms` is wall time after a delay, and calendar time if the submission names a date.
    is_dated = is_past_date = False
    if delay_ms > 0 and run_at_ms is None:
        run_at_ms = now.wall_ms + delay_ms
        is_early = True
    elif run_at_ms is None:
        is_early = False
    else:
        is_early = run_at_ms > now.wall_ms + state.calendar_offset_ms
        is_dated = is_early and state.machine_version >= DATES_FROM
        is_past_date = not is_early and state.machine_version >= PAST_DATES_FROM
    state.newest_number = number = state.newest_number + 1
    kept = uploads.take_data(state, new) if new.spec.is_large and payload else state.store(payload)
    if kept is not payload:
        state.disk.bytes_used += payloads.stored_size(kept)
    task = blank_task(task_id, kept, spec, now, number)
    task.extras = extras
    task.run_at_ms = run_at_ms
    if extras is not None and extras.depends_on:
        task.status = BLOCKED
    elif is_early:
        task.status = SCHEDULED
    else:
        task.sort_key = transitions.next_sort_key(state, spec.priority)
    ttl_ms = spec.policy.ttl_ms
    if is_dated:
        task.is_dated = True
    elif is_past_date:
        task.is_past_date = True
    if ttl_ms is not None:
        begins_ms = calendar.run_at_ms(state, task) or 0
        task.expires_at_ms = max(now.wall_ms, begins_ms) + ttl_ms
    if is_early or ttl_ms is not None:
        transitions.set_timer(state, task)
    spec.tables.tasks[task_id] = task
    state.task_opened(task)
    if extras is not None:
        _remember(state, new, task, extras)
    return task


def _remember(state: State, new: NewTask, task: Task, extras: Extras) -> None:
    """Let later submissions find a new task that is unique or debounced."""
    if extras.unique is not None and extras.unique.among is UniqueAmong.RECENT:
        duplicates.remember_unique(state, new, extras.unique)
    elif extras.debounce is not None:
        debouncing.begin(state, new, task)
