"""Adds, ends and discards steps, and blocks and wakes the tasks that wait for them.

Every kind of step goes through these functions, which keep the indexes and the memory count right.
To change a step, they subtract it from the counts, change it, and then add it again (`_count`).

A *reader* is a worker or a client that reads `Steps.changes` with a `StepCursor`. A new *epoch*
invalidates all cursors, so that readers start from the beginning.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from quorate.base.values.step_values import FIFTH_REPLAY, OPEN, StepStatus
from quorate.cluster.state_machine import calendar
from quorate.cluster.state_machine.model import FINAL, RETRYING, SCHEDULED
from quorate.cluster.state_machine.records import disk_use, pauses, sizes
from quorate.cluster.state_machine.records.steps import (
    Attempts,
    SharedOutcome,
    Step,
    StepOutcome,
    Steps,
    Wait,
    children_of,
)
from quorate.cluster.state_machine.records.tasks import Task, waits_for_space
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import transitions
from quorate.cluster.state_machine.workflows.records import Workflows
from quorate.cluster.state_machine.workflows.steps import step_limits, urgency

STEPS_A_UNIT: Final = 10  # Changing one task takes about as long as changing this many steps.
SUPERSEDED_MAX: Final = 1_000  # `compact` tolerates this many outdated items in `Steps.changes`.
_FIRST_LIST: Final[tuple[int, ...]] = (0,)  # All waits share this tuple.
_COMPLETED: Final = StepStatus.COMPLETED  # Looking up an enum member is slow in Python 3.11.


def of(state: State, task: Task) -> Steps:
    """The steps of *task*. The record is created if necessary."""
    run = task.run or transitions.run_of(state, task)
    if run.steps is None:
        run.steps = Steps(state.now.index)
        grow(state, task, run.steps, sizes.STEPS_BYTES)
    return run.steps


def grow(state: State, task: Task, steps: Steps, size: int) -> None:
    """Count *size* more bytes of memory for the steps of *task*."""
    steps.memory += size
    state.bytes_used += size
    if task.status in FINAL:
        state.count_ended(task, size)


def add_open(state: State, task: Task, step: Step) -> None:
    """Add a step that ends later."""
    steps = of(state, task)
    _append(steps, step)
    _count(state, task, steps, step, 1)
    state.of(Workflows).watch(task, step)


def add_ended(
    state: State, task: Task, step: Step, status: StepStatus, outcome: StepOutcome | None
) -> None:
    """Add a step that has ended already."""
    steps = of(state, task)
    _append(steps, step)
    _close(state, task, steps, step, status, outcome)


def add_saved(state: State, task: Task, step: Step) -> None:
    """Add an ended step from a backup, which has its position and its outcome."""
    steps = of(state, task)
    _append(steps, step)
    _count(state, task, steps, step, 1)


def revive(state: State, task: Task, step: Step) -> None:
    """Open a step that was open in a backup. No reader may have seen the current epoch."""
    steps = of(state, task)
    _count(state, task, steps, step, -1)
    step.status, step.position, step.finished_ms = OPEN, 0, None
    _count(state, task, steps, step, 1)
    state.of(Workflows).watch(task, step)


def end(
    state: State,
    task: Task,
    step: Step,
    status: StepStatus,
    outcome: StepOutcome | None = None,
    shared: int = 0,
) -> None:
    """End an open step. *shared* is the key of an outcome that other tasks may have too."""
    steps = of(state, task)
    if step.owner is not None:
        _stop_watching(state, task, step)
    _count(state, task, steps, step, -1)
    steps.list_again(step)
    step.shared = shared
    if status is _COMPLETED and step.attempts is not None and not step.attempts.failed:
        step.attempts = None
    _close(state, task, steps, step, status, outcome)


def reopen(state: State, task: Task, step: Step) -> None:
    """Open the ended step of a child again. Readers must then start from the beginning."""
    steps = of(state, task)
    _count(state, task, steps, step, -1)
    if task.spec.plain.replay >= FIFTH_REPLAY:
        steps.read = None
    step.status, step.position = OPEN, 0
    step.outcome = step.finished_ms = None
    _count(state, task, steps, step, 1)
    grow(state, task, steps, -sizes.READER_BYTES * len(steps.readers))
    steps.epoch = max(state.now.index, steps.epoch + 1)
    steps.readers = ()


def change(
    state: State,
    task: Task,
    step: Step,
    attempts: Attempts,
    outcome: StepOutcome | None,
    order: int,
) -> None:
    """Change the step of a function that stays open, for example when an attempt has failed."""
    steps = of(state, task)
    state.of(Workflows).unwatch(step)
    _count(state, task, steps, step, -1)
    steps.list_again(step)
    step.attempts, step.outcome, step.order = attempts, outcome, order
    _count(state, task, steps, step, 1)
    state.of(Workflows).watch(task, step)


def amend(
    state: State, task: Task, step: Step, inputs: str | None, outcome: StepOutcome | None
) -> None:
    """Replace the inputs and the outcome of a step, which keeps its status and its position."""
    steps = of(state, task)
    _count(state, task, steps, step, -1)
    steps.list_again(step)
    step.inputs, step.outcome = inputs, outcome
    _count(state, task, steps, step, 1)


def compact(state: State, task: Task) -> None:
    """Shorten `Steps.changes`, which grows with each attempt. Call this only between two runs."""
    steps = of(state, task)
    if len(steps.changes) > 2 * len(steps.by_name) + SUPERSEDED_MAX:
        discard(state, task, [])  # This only renumbers the steps, in a new epoch.


def announce(state: State, task: Task, step: Step) -> None:
    """Add the event for a step that has changed, and wake the task if it waited for that.

    The event of a function that stays open has the number of its next attempt.
    """
    if task.status in FINAL:
        return
    attempts = step.attempts if step.status is OPEN else None
    next_attempt = None if attempts is None else attempts.failed + 1
    state.emit_event("step", task, attempt=next_attempt, detail=step.name)
    steps = of(state, task)
    if waits_for_space(task):  # It may now get to its end without a further step.
        transitions.return_to_line(state, task)
    is_urgent = urgency.is_urgent(step)
    if is_urgent:  # Even if it does not wake the task, which a child's end may have made pending.
        urgency.mark(state, task, is_urgent=True)
    if steps.wait is not None and steps.wait.is_ended_by(step.name):
        urgency.mark(state, task, is_urgent=is_urgent)
        wake(state, task)
    elif task.status is RETRYING:
        # If the last run has failed because of a function, any change of a step ends the backoff.
        last_token = transitions.run_of(state, task).lease_token
        if steps.failed_token == last_token:
            transitions.make_ready(state, task)


def discard(state: State, task: Task, discarded: list[Step]) -> None:
    """Remove the *discarded* steps, and begin a new epoch even if the list is empty."""
    steps = of(state, task)
    steps.read = None
    spend(state, len(steps.by_name) + len(steps.former_children))
    resumable = steps.resumable or {}
    released = [lost for lost in discarded if lost.name not in resumable]
    transitions.release_children(state, task, released)
    # If most steps go, it is quicker to count the rest than to subtract each of them.
    recounts = 2 * len(discarded) > len(steps.by_name) and not steps.shared
    for step in discarded:
        if step.owner is not None:
            _stop_watching(state, task, step)
        if not recounts:
            _count(state, task, steps, step, -1)
        del steps.by_name[step.name]
    if recounts:
        _recount(state, task, steps)
    # `renumber` forgets the readers, so their memory is freed too.
    before = sizes.READER_BYTES * len(steps.readers) + sizes.names_bytes(steps.former_children)
    ids = [*steps.former_children, *children_of(discarded)]
    tasks = task.spec.tables.tasks
    children = [tasks.get(child_id) for child_id in ids]
    unfinished = [child.id for child in children if child and child.status not in FINAL]
    steps.former_children = tuple(unfinished)
    steps.renumber(state.now.index)
    grow(state, task, steps, sizes.names_bytes(steps.former_children) - before)


def block(state: State, task: Task, until: Sequence[Sequence[str]]) -> None:
    """Let a blocked task wait until all steps of one of the lists in *until* have ended.

    The task is woken at once if that is already so, or if one of the steps needs a worker. A name
    without a step stands for a signal that has not arrived yet.
    """
    steps = of(state, task)
    stop_waiting(state, task)
    lists: dict[str, list[int]] = {}  # For each awaited name, the numbers of its lists.
    missing = [0] * len(until)  # For each list, how many of its steps have not ended.
    ended: list[Step] = []
    memory = 0
    for number, names in enumerate(until):
        for name in names:
            step = steps.by_name.get(name)
            if step is not None and step.needs_worker:
                wake(state, task)
                return
            if step is None or step.status is OPEN:
                lists.setdefault(name if step is None else step.name, []).append(number)
                missing[number] += 1
                memory += sizes.AWAITED_BYTES + (sizes.text_bytes(name) if step is None else 0)
            else:
                ended.append(step)
    if 0 in missing or not missing:  # One list has ended already, or there is no list.
        if ended:
            urgency.mark(state, task, is_urgent=any(map(urgency.is_urgent, ended)))
        wake(state, task)
        return
    packed = {
        name: _FIRST_LIST if numbers == [0] else tuple(numbers) for name, numbers in lists.items()
    }
    memory += sizes.SINGLE_WAIT_BYTES if missing == [1] else sizes.WAIT_BYTES
    steps.wait = Wait(packed, missing, memory)
    grow(state, task, steps, memory)


def stop_waiting(state: State, task: Task) -> None:
    """Forget what *task* waits for. The caller must change its status, or block it again."""
    steps = of(state, task)
    if steps.wait is not None:
        if pauses.is_paused_child(task):
            task.spec.tables.listing.count_pause(task, -1)
        grow(state, task, steps, -steps.wait.memory)
        steps.wait = None


def wake(state: State, task: Task) -> None:
    """End the wait of a blocked task. A dependant may still have to wait for its delay."""
    stop_waiting(state, task)
    now_ms = due_ms = state.now.wall_ms
    if not task.spec.has_steps:
        if calendar.was_early(task):
            due_ms = max(now_ms, calendar.run_at_ms(state, task) or 0)
        ttl_ms = task.spec.policy.ttl_ms
        if ttl_ms is not None:
            task.expires_at_ms = due_ms + ttl_ms
    if due_ms > now_ms:
        transitions.move(state, task, SCHEDULED)
        state.emit_event(SCHEDULED, task)
    else:
        transitions.make_ready(state, task)


def count_shared(state: State, task: Task, *, users: int, unfinished: int) -> None:
    """Add *users* and *unfinished* to the counts of each shared outcome in the steps of *task*."""
    steps = of(state, task)
    if steps.shared:
        spend(state, len(steps.by_name))
        for step in steps.by_name.values():
            if step.shared:
                _share(state, step, users, unfinished)


def spend(state: State, count: int) -> None:
    """Charge the log entry's work budget for *count* steps, but leave a last unit for the timer."""
    state.units_left = max(state.units_left - count // STEPS_A_UNIT, min(state.units_left, 1))


def full_error(what: str, amount: int, limit: int) -> str:
    """The error of a task that has exceeded a limit of its steps."""
    return (
        f"steps_full: the task would have {amount:,} {what}, the limit is {limit:,}; "
        "use restart to go on without the earlier steps"
    )


def _stop_watching(state: State, task: Task, step: Step) -> None:
    state.of(Workflows).unwatch(step)
    if step.attempts is not None:
        step_limits.leave_line(state, task, step.attempts)


def _append(steps: Steps, step: Step) -> None:
    steps.by_name[step.name] = step
    steps.changes.append(step)
    step.added = step.changed = len(steps.changes)


def _close(
    state: State,
    task: Task,
    steps: Steps,
    step: Step,
    status: StepStatus,
    outcome: StepOutcome | None,
) -> None:
    steps.ended += 1
    step.position = steps.ended
    step.status = status
    step.outcome = outcome
    step.finished_ms = state.now.wall_ms
    _count(state, task, steps, step, 1)


def _count(state: State, task: Task, steps: Steps, step: Step, sign: int) -> None:
    steps.count(step, sign)
    state.disk.count_step(task, steps, step, sign)
    grow(state, task, steps, sign * sizes.step_bytes(step))
    if step.shared:
        _share(state, step, sign, 0 if task.status in FINAL else sign)


def _recount(state: State, task: Task, steps: Steps) -> None:
    state.disk.count_task(task, -1)
    steps.open = steps.failed = steps.cancelled = steps.size = steps.weight = steps.stored = 0
    steps.children = steps.children_open = steps.children_failed = steps.children_cancelled = 0
    for step in steps.by_name.values():
        steps.count(step, 1)
        steps.stored += disk_use.step_bytes(step)
    state.disk.count_task(task, 1)
    grow(state, task, steps, sizes.steps_bytes(steps) - steps.memory)


def _share(state: State, step: Step, users: int, unfinished: int) -> None:
    """Change the counts of the step's `SharedOutcome`, which exists only while it has users."""
    assert step.outcome is not None, "a step can only share an outcome that it has"
    table = state.of(Workflows).shared
    shared = table.get(step.shared)
    if shared is None:
        shared = table[step.shared] = SharedOutcome(step.outcome)
    else:
        _count_outcome(state, shared, -1)
    step.outcome = shared.outcome
    shared.users += users
    shared.unfinished += unfinished
    if shared.users:
        _count_outcome(state, shared, 1)
    else:
        del table[step.shared]


def _count_outcome(state: State, shared: SharedOutcome, sign: int) -> None:
    state.disk.count_shared(shared, sign)
    size = sign * sizes.shared_bytes(shared)
    state.bytes_used += size
    if not shared.unfinished:
        state.bytes_ended += size
