"""The invariants of steps, each checked by a full scan."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from operator import attrgetter

from quorate.base.values.new_task import NO_EXTRAS
from quorate.base.values.step_values import OPEN, RESUME
from quorate.cluster.state_machine.archive.records import Archive
from quorate.cluster.state_machine.model import BLOCKED, FAILED
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.steps import SUPERSEDED, Steps
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import cancellation
from quorate.cluster.state_machine.workflows.records import (
    CANCELS,
    REPORTS,
    Deletions,
    Holds,
    KeptChildren,
    Workflows,
)
from quorate.cluster.state_machine.workflows.steps import child_retries, family


def check(state: State) -> Iterator[str]:
    """Yield a message for each violated invariant."""
    owners = []
    for task in state.all_tasks():
        steps = steps_of(task)
        if (task.status is BLOCKED) != (steps is not None and steps.wait is not None):
            yield f"task {task.id} is {task.status}, but only blocked tasks wait for steps"
        if steps is not None:
            owners.append((task, steps))
            yield from _counts(task, steps)
            yield from _wait(task, steps)
    yield from _open_steps(state, owners)
    yield from _pauses(state, owners)
    yield from _shared(state, owners)
    yield from _orphans(state)


def _counts(task: Task, steps: Steps) -> Iterator[str]:
    """The counters and the list of changes match the steps."""
    expected = Steps(0)
    changes = dict.fromkeys(range(1, len(steps.changes) + 1), SUPERSEDED)
    for step in steps.by_name.values():
        expected.count(step, 1)
        changes[step.added] = changes[step.changed] = step
    counted = attrgetter("open", "failed", "cancelled", "children", "shared", "size", "weight")
    is_right = counted(steps) == counted(expected)
    is_right = is_right and steps.child_counts() == expected.child_counts()
    if not is_right or steps.memory != sizes.steps_bytes(steps):
        yield f"task {task.id}: the counts of its steps are wrong"
    if changes != dict(enumerate(steps.changes, start=1)):
        yield f"task {task.id}: the list of changes does not match its steps"


def _wait(task: Task, steps: Steps) -> Iterator[str]:
    """A blocked task waits only for steps that have not ended, and for one in each list."""
    if steps.wait is None:
        return
    missing = [0] * len(steps.wait.missing)
    for name, lists in steps.wait.lists.items():
        for number in lists:
            is_missing = name not in steps.by_name or steps.by_name[name].status is OPEN
            missing[number] += int(is_missing)
    if missing != steps.wait.missing or 0 in missing:
        yield f"task {task.id} waits for steps that have ended"


def _open_steps(state: State, owners: list[tuple[Task, Steps]]) -> Iterator[str]:
    """Something will end each open step."""
    workflows = state.of(Workflows)
    indexes = (workflows.sleeps, workflows.dated, *workflows.dependants.values())
    indexed = {step: step.owner for index in indexes for step in index}
    order_max_by_task = {ending.task_id: ending.order_max for ending in workflows.endings}
    revivals = dict.fromkeys(workflows.revivals)
    released = state.of(KeptChildren).released
    reporting = {item.child: None for item in released if item.action in (CANCELS, REPORTS)}
    expected = {}
    for task, steps in owners:
        for step in steps.open_steps():
            is_timed = step.task_id is None and not (step.needs_worker or step.is_paused)
            if is_timed or step.is_dependency:
                expected[step] = task
            if (task.id, step.name, True) in state.of(Archive).awaited:
                continue  # The leader must still look up the dependency, which may have failed.
            if (task.id, step.name) in revivals or step.task_id in reporting:
                continue
            other_id = step.task_id or task.id
            other = state.task(other_id)
            has_ended = other is None or other.status.is_final
            # A queued `Ending` will end the steps up to its `order_max`.
            if has_ended and step.order > order_max_by_task.get(other_id, -1):
                yield f"task {task.id}: step {step.name} is open, but task {other_id} has ended"
    if indexed != expected:
        yield "the indexes of sleeps and dependants do not match the open steps"


def _pauses(state: State, owners: list[tuple[Task, Steps]]) -> Iterator[str]:
    """The listing counts each paused function, and each child that waits for a resume."""
    expected: Counter[Task] = Counter()
    for task, steps in owners:
        expected[task] += sum(step.is_paused for step in steps.open_steps())
        expected[task] += steps.wait is not None and RESUME in steps.wait.lists
    if +expected != state.tables.listing.paused:
        yield "the listing has the wrong pauses"


def _shared(state: State, owners: list[tuple[Task, Steps]]) -> Iterator[str]:
    """Each shared outcome counts the steps that use it, and those of unfinished tasks."""
    expected: dict[int, tuple[int, int]] = {}
    for task, steps in owners:
        for step in (step for step in steps.by_name.values() if step.shared):
            users, unfinished = expected.get(step.shared, (0, 0))
            expected[step.shared] = users + 1, unfinished + (0 if task.status.is_final else 1)
    shared = state.of(Workflows).shared
    if expected != {key: (outcome.users, outcome.unfinished) for key, outcome in shared.items()}:
        yield "the shared outcomes do not match the steps"


def _orphans(state: State) -> Iterator[str]:
    """A child that no unfinished parent waits for is being cancelled."""
    cancelling = {
        id_: None for pending in state.of(Workflows).cancellations for id_ in pending.children
    }
    for task in state.all_tasks():
        if not task.spec.is_child or not cancellation.is_cancellable(task) or task.id in cancelling:
            continue
        if child_retries.is_alone(task):
            continue
        parent = family.parent_of(state, task)
        steps = None if parent is None or parent.status.is_final else steps_of(parent)
        step = steps and steps.by_name.get((task.extras or NO_EXTRAS).step or "")
        if not step or step.task_id != task.id or step.status is not OPEN:
            yield f"child {task.id} is {task.status}, but no parent waits for it"


def check_holds(state: State) -> Iterator[str]:
    """Only unfinished tasks and overruns are members, and only ended tasks' holds lock keys."""
    by_member, by_number = state.of(Holds).by_member, state.of(Holds).by_number
    active = [task.number for task in state.all_tasks() if not task.status.is_final]
    active += [-token for token in state.flow.overruns.by_token]
    counts = Counter(number for member in active for number in by_member.get(member, ()))
    if counts != {number: hold.members for number, hold in by_number.items()}:
        yield "the holds do not match their active members"
    kept = {
        (queue.name, key): task_id
        for queue in state.tables.queues
        for key, task_id in queue.held_keys.items()
    }
    ended = [hold for hold in by_number.values() if hold.has_ended and hold.key is not None]
    if kept != {(hold.spec.queue, hold.key): hold.task_id for hold in ended}:
        yield "the held keys do not match the holds"


def check_children(state: State) -> Iterator[str]:
    """Only unfinished children have deferred deletions, and the listing knows all children."""
    tasks = state.tables.listing
    unfinished = [task.number for task in tasks if task.spec.is_child and not task.status.is_final]
    if state.of(Deletions).deferred.keys() - unfinished:
        yield "a task is doomed, but it is no unfinished child"
    expected: dict[str, list[object]] = {}
    for task in tasks:
        if task.spec.is_child:
            expected.setdefault((task.extras or NO_EXTRAS).parent or "", []).append(task)
    failed = {task.number: task for task in tasks if task.spec.is_child and task.status is FAILED}
    if (tasks.children, tasks.failed_children) != (expected, failed):
        yield "the listing has the wrong children"
