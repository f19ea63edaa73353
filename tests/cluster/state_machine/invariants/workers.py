"""The invariants of workers and their leases, each checked by a full scan."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from quorate.base.values.constants import SLOTS_MAX
from quorate.base.values.rule_versions import HALVING_FROM, PREFETCH_FROM
from quorate.cluster.state_machine.holding_back.part import all_streaks
from quorate.cluster.state_machine.holding_back.records import Standings
from quorate.cluster.state_machine.model import TaskStatus, WorkerStatus
from quorate.cluster.state_machine.records.tables import by_number
from quorate.cluster.state_machine.records.tasks import Task, batch_of
from quorate.cluster.state_machine.records.workers import Worker
from quorate.cluster.state_machine.scheduling import workers
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import leases


def check(state: State) -> Iterator[str]:
    """Yield a message for each violated invariant."""
    yield from _check_roster(state)
    yield from _check_round_robin(state)
    yield from _check_slots(state)
    yield from _check_leases(state)
    yield from _check_groups(state)
    yield from _check_suspects(state)
    yield from _check_sessions(state)
    yield from _check_riders(state)


def _check_roster(state: State) -> Iterator[str]:
    """The worker list and the counter match the workers."""
    tables = state.tables
    tally = tables.tally
    if sorted(tables.workers.values(), key=by_number) != list(tables.roster):
        yield "the worker list does not match the workers, or is out of order"
    active = sum(worker.status is WorkerStatus.ACTIVE for worker in tables.workers.values())
    if tally.workers_active != active:
        yield f"{tally.workers_active} workers counted as active, expected {active}"


def _check_round_robin(state: State) -> Iterator[str]:
    """A queue is served round robin exactly while an active worker asks for it."""
    tables = state.tables
    active = [worker for worker in tables.roster if worker.status is WorkerStatus.ACTIVE]
    asking = [worker for worker in active if worker.is_round_robin]
    expected = Counter(queue for worker in asking for queue in worker.queues)
    if tables.queues.turns.round_robin != expected:
        yield "the queues that take turns do not match the workers"


def _check_slots(state: State) -> Iterator[str]:
    """Each worker's number of free slots is consistent with its latest `Offer` command."""
    for worker in state.all_workers():
        free = worker.slots - worker.slots_used
        held_max = SLOTS_MAX if state.machine_version >= PREFETCH_FROM else worker.slots
        if worker.slots_used > held_max or worker.slots > SLOTS_MAX:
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


def _check_leases(state: State) -> Iterator[str]:
    """Each running task has exactly one lease, and its worker holds it."""
    granted: dict[int, str] = {}
    for worker in state.all_workers():
        tasks = state.tables.tasks
        for token, task_id in worker.leases.items():
            if token in granted:
                yield f"lease {token} was granted for both {granted[token]} and {task_id}"
            granted[token] = task_id
            task = tasks.get(task_id)
            if not _holds(worker, task, token):
                yield (
                    f"worker {worker.id} holds lease {token} on task {task_id}, "
                    "but the task names another lease or worker"
                )
    for task in state.all_tasks():
        newest = task.run.lease_token if task.run else None
        if task.status is TaskStatus.PROCESSING and granted.get(newest or 0) != task.id:
            yield f"task {task.id} has lease {newest}, which no worker holds"


def _check_riders(state: State) -> Iterator[str]:
    """Workers and queues count all running items of each batch but one."""
    tables = state.tables
    sizes = Counter(
        (task.run.worker_id, task.spec.queue, item.first_token)
        for task in tables.tasks.values()
        if task.status is TaskStatus.PROCESSING and task.run and (item := batch_of(task))
    )
    sessions = tables.workers.values()
    by_worker = Counter[str | None]({one.id: one.riders - one.async_slots_used for one in sessions})
    by_queue = Counter({queue.name: queue.riders for queue in tables.queues})
    for (worker_id, queue, _), size in sizes.items():
        by_worker[worker_id] -= size - 1
        by_queue[queue] -= size - 1
    if any(by_worker.values()) or any(by_queue.values()):
        yield "the counts of riders do not match the running batches"
    for worker in sessions:
        tasks = filter(None, map(tables.tasks.get, worker.leases.values()))
        if worker.async_leases != sum(worker.is_async(task.spec.type) for task in tasks):
            yield f"worker {worker.id} has a wrong count of async leases"


def _holds(worker: Worker, task: Task | None, token: int) -> bool:
    if task is None or task.run is None:
        return False
    return leases.is_current(task, token) and task.run.worker_id == worker.id


def _check_groups(state: State) -> Iterator[str]:
    """Each worker is in its worker group. `groups.reserved` lists exactly the reserved workers."""
    for worker in state.all_workers():
        group = state.groups.of_worker.get(worker.number)
        if group is not None and group.members.get(worker.number) is not worker:
            yield f"worker {worker.id} is missing from its worker group"
        if (worker.number in state.groups.reserved) != worker.is_reserved:
            yield f"worker {worker.id}: the flag is_reserved and the set groups.reserved disagree"


def _check_suspects(state: State) -> Iterator[str]:
    """No worker holds more suspects than they allow. In version 3, a suspect runs alone."""
    expected: dict[int, dict[int, int]] = {}
    for worker in state.all_workers():
        tasks = state.tables.tasks
        held = {token: tasks.get(task_id) for token, task_id in worker.leases.items()}
        limits = {
            token: task.run.suspects_max
            for token, task in held.items()
            if task is not None and task.run is not None and task.run.is_suspect
        }
        if not limits or worker.status is WorkerStatus.LOST:
            continue
        expected[worker.number] = limits
        together = len(limits if state.machine_version >= HALVING_FROM else held)
        if together > max(1, min(limits.values())):
            yield f"worker {worker.id} runs a suspect with {together - 1} other tasks"
    if state.groups.suspects_of != expected:
        yield "groups.suspects_of does not match the leases of suspects"


def _check_sessions(state: State) -> Iterator[str]:
    """Each worker is either in `sessions` or in `lost`, and `sessions` is sorted by deadline."""
    numbers = sorted(worker.number for worker in state.all_workers())
    if sorted([*state.sessions, *state.lost]) != numbers:
        yield "the sessions do not match the workers"
    deadlines = [workers.deadline_ms(state, worker) for worker in state.sessions.values()]
    if deadlines != sorted(deadlines):
        yield "the sessions are not sorted by deadline"
    for worker in state.lost.values():
        if worker.status is not WorkerStatus.LOST or worker.leases:
            yield f"worker {worker.id} is listed as lost, but is {worker.status} or has leases"
    if len(state.lost) > workers.LOST_REMEMBERED_MAX:
        yield (
            f"{len(state.lost)} lost workers are listed; the limit is {workers.LOST_REMEMBERED_MAX}"
        )


def check_held_back(state: State) -> Iterator[str]:
    active = state.groups.of_worker
    for work, standing in state.of(Standings).by_work.items():
        held = [streak for streak in standing.streaks.values() if streak.held_ms is not None]
        if any((streak.ends_ms is None) != bool(standing.witnesses) for streak in held):
            yield f"a hold from {work} is without a witness and an end, or has both"
        if not all(number in active for number in (*standing.streaks, *standing.witnesses)):
            yield f"the standing of {work} has a worker that is not active"
    timed = [(each.worker, each.work) for each in all_streaks(state) if each.probe_ms is not None]
    barred = [(number, work) for number, group in active.items() for work in group.barred]
    if sorted(timed) != sorted(barred):
        yield "the worker groups do not match the workers that are held back"
