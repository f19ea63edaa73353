"""Invariants that hold between any two commands. Each is checked by a full scan. For tests only.

They also specify how all derived data, such as counters and indexes, is computed from the tasks and
workers.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from quorate.cluster.state_machine import history_invariants, queue_invariants
from quorate.cluster.state_machine.flow_control import invariants as flow_invariants
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.model import (
    DELIVERIES_KILLED_MAX,
    SLOTS_MAX,
    Run,
    Task,
    TaskStatus,
    Worker,
    WorkerStatus,
    due_key,
)
from quorate.cluster.state_machine.schedules import invariants as schedule_invariants
from quorate.cluster.state_machine.scheduling import former_isolation, isolation, workers
from quorate.cluster.state_machine.scheduling import invariants as scheduling_invariants
from quorate.cluster.state_machine.scheduling.workers import AHEAD_FROM
from quorate.cluster.state_machine.state import State, by_number, by_timeout
from quorate.cluster.state_machine.tasks import leases, outcomes, suspects, timers, transitions


def check(machine: StateMachine) -> list[str]:
    """Return a message for each violated invariant, or an empty list if all invariants hold."""
    state = machine.state
    return [sentence for rule in _RULES for sentence in rule(state)]


def _memory(state: State) -> Iterator[str]:
    """The memory and reference counts are correct, and tasks of equal `Kind` share one record."""
    used = quota.bytes_used(state)
    if state.bytes_used != used:
        yield f"bytes_used is {state.bytes_used}, expected {used}"
    ended = quota.bytes_ended(state)
    if state.bytes_ended != ended:
        yield f"bytes_ended is {state.bytes_ended}, expected {ended}"
    kinds = Counter(task.kind.plain for _, task in _all_tasks(state))
    if kinds != {kind: shared.tasks for kind, shared in state.kinds.shared.items()}:
        yield "the SharedKind records do not match the tasks"
    for _, task in _all_tasks(state):
        kind = task.kind
        if state.kinds.shared.get(kind.plain) is not kind:
            yield f"task {task.id} has a copy of its SharedKind instead of the shared record"
        space = state.spaces[kind.namespace]
        home = space.queues.by_name[kind.queue]
        if (kind.space, kind.home, kind.level) != (space, home, home.level(kind.priority)):
            yield f"the SharedKind of task {task.id} refers to the wrong namespace or queue"
    moments = Counter(task.created for _, task in _all_tasks(state))
    for _, task in _all_tasks(state):
        if moments[task.created] != task.created.tasks:
            yield (
                f"task {task.id}: its log entry counts {task.created.tasks} tasks, "
                f"expected {moments[task.created]}"
            )


def _spaces(state: State) -> Iterator[str]:
    """The counters and listings of a namespace match its tables."""
    for name, space in state.spaces.items():
        tally = space.tally
        counted = Counter(task.status for task in space.tasks.values())
        for status, number in tally.by_status.items():
            if counted[status] != number:
                yield f"{name}: {number} tasks counted as {status}, expected {counted[status]}"
        ran = sum(sum(row.ran[1]) - row.failed_ever for row in space.durations.rows())
        if ran > tally.completed_ever:
            yield f"{name}: {ran} completed runs counted by type, {tally.completed_ever} in total"
        there = tally.submitted_ever - tally.removed_ever
        if there != len(space.tasks):
            yield f"{name}: the counters say {there} tasks, the table has {len(space.tasks)}"
        if sorted(space.workers.values(), key=by_number) != list(space.roster):
            yield f"{name}: the worker list does not match the workers, or is out of order"
        active = sum(worker.status is WorkerStatus.ACTIVE for worker in space.workers.values())
        if tally.workers_active != active:
            yield f"{name}: {tally.workers_active} workers counted as active, expected {active}"
        listed = [task.id for task in space.listing]
        if listed != [task.id for task in sorted(space.tasks.values(), key=by_number)]:
            yield f"{name}: the listing does not match the tasks, or is out of order"


def _tasks(state: State) -> Iterator[str]:
    """The fields of each task match its status."""
    for key, task in _all_tasks(state):
        if key != task.id:
            yield f"task {task.id} is stored under the key {key}"
        run = task.run or Run()
        if task.status.is_final != (run.finished_at_ms is not None):
            yield f"task {task.id} is {task.status}, but its end time is {run.finished_at_ms}"
        if (task.status is TaskStatus.RETRYING) != (run.retry_at_ms is not None):
            yield f"task {task.id} is {task.status}, but its retry time is {run.retry_at_ms}"
        if (run.lease_token or 0) > state.newest_token:
            yield f"task {task.id} has token {run.lease_token}, the newest is {state.newest_token}"
        if run.late_token is not None and task.status is not TaskStatus.PENDING:
            yield f"task {task.id} is {task.status}, but still accepts a lost worker's token"
        if run.late_token not in (None, run.lease_token):
            yield f"task {task.id}: late_token {run.late_token} is not its newest token"
        if run.attempts > task.kind.policy.max_attempts or run.killed > DELIVERIES_KILLED_MAX:
            yield (
                f"task {task.id} has {run.attempts} attempts and {run.killed} lost workers; "
                f"the limits are {task.kind.policy.max_attempts} and {DELIVERIES_KILLED_MAX}"
            )
        if run.attempts > run.deliveries:
            yield f"task {task.id}: {run.attempts} attempts, but {run.deliveries} deliveries"
        if (run.result is None) != (run.result_content_type is None):
            yield f"task {task.id} has a result without a content type, or the reverse"
        if (run.progress is None) != (run.progress_content_type is None):
            yield f"task {task.id} has progress without a content type, or the reverse"


def _unstarted(state: State) -> Iterator[str]:
    """A task that no worker can start fails after a limited number of tries."""
    for _, task in _all_tasks(state):
        times = 0 if task.run is None else len(task.run.unstarted_by)
        if times > outcomes.UNSTARTED_MAX - (not task.status.is_final):
            yield (
                f"task {task.id} is {task.status} after {times} failed starts, "
                f"but must fail after {outcomes.UNSTARTED_MAX}"
            )


def _workers(state: State) -> Iterator[str]:
    """Each worker's number of free slots is consistent with its latest `Offer` command."""
    for worker in _all_workers(state):
        free = worker.slots - len(worker.leases)
        held_max = SLOTS_MAX if state.machine_version >= AHEAD_FROM else worker.slots
        if len(worker.leases) > held_max or worker.slots > SLOTS_MAX:
            yield (
                f"worker {worker.id} holds {len(worker.leases)} tasks in {worker.slots} slots; "
                f"a worker has at most {SLOTS_MAX} slots, and this one at most {held_max} tasks"
            )
        if worker.status is not WorkerStatus.ACTIVE and worker.free_slots:
            yield f"worker {worker.id} is {worker.status}, but offers {worker.free_slots} slots"
        if not 0 <= worker.free_slots <= max(free, 0):
            yield f"worker {worker.id} offers {worker.free_slots} slots, but has {free} free"
        if worker.status is WorkerStatus.ACTIVE and worker.is_standing:
            allowed = leases.free_slots_of(worker)
            if worker.free_slots != allowed:
                yield f"worker {worker.id} offers {worker.free_slots} slots, expected {allowed}"


def _leases(state: State) -> Iterator[str]:
    """Each running task has exactly one lease, and its worker holds it."""
    given: dict[int, str] = {}
    for worker in _all_workers(state):
        tasks = state.spaces[worker.namespace].tasks
        for token, task_id in worker.leases.items():
            if token in given:
                yield f"lease {token} was granted for both {given[token]} and {task_id}"
            given[token] = task_id
            task = tasks.get(task_id)
            if not _holds(worker, task, token):
                yield (
                    f"worker {worker.id} holds lease {token} on task {task_id}, "
                    "but the task names another lease or worker"
                )
    for _, task in _all_tasks(state):
        newest = task.run.lease_token if task.run else None
        if task.status is TaskStatus.PROCESSING and given.get(newest or 0) != task.id:
            yield f"task {task.id} has lease {newest}, which no worker holds"


def _members(state: State) -> Iterator[str]:
    """Each worker is in its worker group. `groups.reserved` lists exactly the reserved workers."""
    for worker in _all_workers(state):
        group = state.groups.of_worker.get(worker.number)
        if group is not None and group.members.get(worker.number) is not worker:
            yield f"worker {worker.id} is missing from its worker group"
        if (worker.number in state.groups.reserved) != worker.is_reserved:
            yield f"worker {worker.id}: the flag is_reserved and the set groups.reserved disagree"


def _running_suspects(state: State) -> Iterator[str]:
    """No worker holds more suspects than these allow. In version 3, a suspect runs alone."""
    expected: dict[int, dict[int, int]] = {}
    for worker in _all_workers(state):
        tasks = state.spaces[worker.namespace].tasks
        held = {token: tasks.get(task_id) for token, task_id in worker.leases.items()}
        limits = {
            token: task.run.suspects_max
            for token, task in held.items()
            if task is not None and task.run is not None and task.run.is_suspect
        }
        if not limits or worker.status is WorkerStatus.LOST:
            continue
        expected[worker.number] = limits
        together = len(limits if state.machine_version >= suspects.HALVING_FROM else held)
        if together > max(1, min(limits.values())):
            yield f"worker {worker.id} runs a suspect with {together - 1} other tasks"
    if state.groups.suspects_of != expected:
        yield "groups.suspects_of does not match the leases of suspects"


def _suspects(state: State) -> Iterator[str]:
    """A suspect waits only while no worker is free for it."""
    for sub_queue in state.ready.suspects:
        there = sub_queue.partition.suspects.values()
        if sub_queue not in there or sub_queue.tasks.first is None:
            yield (
                f"the sub-queue for suspects of type {sub_queue.type} in {sub_queue.partition.key} "
                "is empty or not indexed"
            )
        if (
            state.units_left
            and not sub_queue.partition.is_paused
            and isolation.is_admitted(state, sub_queue)
        ):
            if state.machine_version >= suspects.HALVING_FROM:
                free = isolation.free_worker(state, sub_queue)
            else:
                free = former_isolation.free_worker(state, isolation.groups_of(sub_queue))
            if free is not None:
                key = sub_queue.partition.key
                yield (
                    f"{key}: tasks of type {sub_queue.type} that may have crashed a worker are "
                    f"waiting, but worker {free.id} is free"
                )


def _holds(worker: Worker, task: Task | None, token: int) -> bool:
    if task is None or task.run is None:
        return False
    return leases.is_current(task, token) and task.run.worker_id == worker.id


def _due(state: State) -> Iterator[str]:
    """Each task has the timer and the timeout that its status requires."""
    timers: list[int] = []
    dated: list[int] = []
    timeouts = []
    for _, task in _all_tasks(state):
        timer = transitions.timer_of(task)
        if timer != task.timer:
            yield f"task {task.id} has timer {task.timer} instead of {timer}"
        if timer is not None:
            is_date = task.is_dated and task.status is TaskStatus.SCHEDULED
            (dated if is_date else timers).append(timer)
        limit_ms = task.kind.policy.timeout_ms
        if task.status is TaskStatus.PROCESSING and limit_ms is not None and task.run is not None:
            timeouts.append(due_key((task.run.leased_at_ms or 0) + limit_ms, task.number))
    if sorted(timers) != [task.timer for task in state.timers]:
        yield "the timers do not match the tasks"
    if sorted(dated) != [task.timer for task in state.dated]:
        yield "the timers in state.dated do not match the tasks"
    if sorted(timeouts) != [by_timeout(task) for task in state.timeouts]:
        yield "the timeouts do not match the running tasks"


def _sessions(state: State) -> Iterator[str]:
    """Each worker is either in `sessions` or in `lost`, and `sessions` is sorted by deadline."""
    there = sorted(worker.number for worker in _all_workers(state))
    if sorted([*state.sessions, *state.lost]) != there:
        yield "the sessions do not match the workers"
    deadlines = [timers.deadline_ms(state, worker) for worker in state.sessions.values()]
    if deadlines != sorted(deadlines):
        yield "the sessions are not sorted by deadline"
    for worker in state.lost.values():
        if worker.status is not WorkerStatus.LOST or worker.leases:
            yield f"worker {worker.id} is listed as lost, but is {worker.status} or has leases"
    if len(state.lost) > workers.LOST_REMEMBERED_MAX:
        yield (
            f"{len(state.lost)} lost workers are listed; the limit is {workers.LOST_REMEMBERED_MAX}"
        )


def _all_tasks(state: State) -> Iterator[tuple[str, Task]]:
    for space in state.spaces.values():
        yield from space.tasks.items()


def _all_workers(state: State) -> Iterator[Worker]:
    for space in state.spaces.values():
        yield from space.workers.values()


_RULES = (
    *(
        _spaces,
        _memory,
        _tasks,
        _unstarted,
        _workers,
        _leases,
        scheduling_invariants.check,
        flow_invariants.check,
    ),
    *(_due, _sessions, _members, _running_suspects, _suspects),
    *(queue_invariants.check, history_invariants.check),
    schedule_invariants.check,
)
