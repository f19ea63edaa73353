"""Finds the tasks that cannot start.

It counts the scheduler's lists, and not their tasks. A pause and a delay are not
reported. `progress.py` judges the waits for slots, limits and keys.
"""

from __future__ import annotations

from itertools import islice
from typing import Final

from quorate.cluster.state_machine.flow_control.queries import missing_for
from quorate.cluster.state_machine.memory import notification_space, quota
from quorate.cluster.state_machine.model import PENDING
from quorate.cluster.state_machine.read_only.problems.census import (
    CHUNK,
    Problems,
    Subject,
    Tally,
    Viewpoint,
    Work,
    chunks,
    tally_of,
)
from quorate.cluster.state_machine.read_only.problems.observations import STARTING_MS
from quorate.cluster.state_machine.read_only.problems.progress import (
    BACKLOG,
    KEY,
    SLOTS,
    STALLED,
    Backlog,
    Judge,
)
from quorate.cluster.state_machine.read_only.searches.similar_types import similar_type
from quorate.cluster.state_machine.read_only.searches.waiting import is_served
from quorate.cluster.state_machine.records.limiters import Limiter
from quorate.cluster.state_machine.records.queues import Queue
from quorate.cluster.state_machine.records.tasks import Task, key_of, tenant_of
from quorate.cluster.state_machine.scheduling import stepping_aside
from quorate.cluster.state_machine.sorted_records import Ordered
from quorate.cluster.state_machine.tasks import suspects
from quorate.cluster.state_machine.workflows.records import Workflows
from quorate.cluster.state_machine.workflows.steps import headroom

NO_WORKER: Final = "no_worker"
SMALL_LIMIT: Final = "small_limit"
UNKNOWN_LIMIT: Final = "unknown_limit"
FULL_QUEUE: Final = "full_queue"
FULL_CLUSTER: Final = "full_cluster"
DEAD_LETTER_SPACE: Final = "dead_letter_space"
HELD_KEY: Final = "held_key"
CRASHING_TASKS: Final = "crashing_tasks"
_STOPPING: Final = (NO_WORKER, SMALL_LIMIT, UNKNOWN_LIMIT, HELD_KEY, STALLED)

LOST_MS: Final = 600_000  # For how long a lost worker counts, and the task that has killed it.
_FULL_PERCENT: Final = 80
_LIST_WORK: Final = 8


class Unserved(Tally):
    """Tasks without a worker."""

    def __init__(self) -> None:
        super().__init__()
        self.served_ms = 0  # The wall time at which they last had one, if that was just now.
        self.similar: str | None = None  # A served type that nearly matches theirs.

    def is_error(self, now_ms: int) -> bool:
        """Whether a worker should have started by now."""
        return now_ms - max(self.since_ms or 0, self.served_ms) >= STARTING_MS


class HeldKeys(Tally):
    """The tasks behind the keys of failed tasks."""

    def __init__(self) -> None:
        super().__init__()
        self.error: str | None = None  # Of the failed task `task_id`.


def count(view: Viewpoint, problems: Problems, judge: Judge) -> Work:
    """Add all problems of this module to *problems*."""
    state = view.state
    for queue in [queue for queue in state.tables.queues if view.sees(queue.name)]:
        yield from _in_queue(view, problems, judge, queue)
    _dead_letter_space(view, problems)
    yield from _aside(view, problems, judge)
    yield from _held_keys(view, problems)
    yield from _crashing_tasks(view, problems)
    yield from _functions_without_limit(view, problems)


def count_key_lines(view: Viewpoint, problems: Problems, judge: Judge) -> Work:
    """In growing queues, add the tasks behind keys to the backlog, if nothing else explains it."""
    explained = {subject.queue: None for subject in problems if subject.kind in _STOPPING}
    growing = [queue for queue in view.state.tables.queues if judge.has_grown(queue.name)]
    for queue in growing:
        if view.sees(queue.name) and view.may_start(queue) and queue.name not in explained:
            for lines in chunks(list(queue.keys.values())):
                work = CHUNK
                for tasks in [line.waiting for line in lines]:
                    if tasks is not None and tasks.first is not None:
                        backlog = tally_of(problems, Subject(BACKLOG, queue.name), Backlog)
                        backlog.add_line(tasks, view.due_since_ms(tasks.first))
                        backlog.causes[KEY, ""] += len(tasks)
                        work += min(CHUNK, len(tasks))
                yield work


def _in_queue(view: Viewpoint, problems: Problems, judge: Judge, queue: Queue) -> Work:
    state, max_length = view.state, queue.settings.max_length
    if max_length and queue.waiting * 100 > max_length * _FULL_PERCENT:
        tally_of(problems, Subject(FULL_QUEUE, queue.name), Tally).count = queue.waiting
    yield _LIST_WORK
    if not view.may_start(queue) or not queue.by_status[PENDING]:
        return
    for partition in list(state.ready.by_queue.get(queue.name, ())):
        served: dict[str, bool] = {}
        for task_list in [*partition.task_lists(), *partition.suspects.values()]:
            judge.work = _LIST_WORK
            if (first := task_list.tasks.first) is not None:
                if first.spec.type not in served:
                    served[first.spec.type] = is_served(state, first.spec)
                has_worker = served[first.spec.type]
                yield from _count_list(view, problems, judge, task_list.tasks, has_worker)
            yield judge.work


def _aside(view: Viewpoint, problems: Problems, judge: Judge) -> Work:
    """Count the tasks that have stepped aside. Most of them wait for a slot."""
    state = view.state
    for line in list(state.ready.aside.lines.values()):
        yield _LIST_WORK
        first = line.first
        if not (first and view.sees(first.spec.queue) and view.may_start(first.spec.queue_record)):
            continue
        if stepping_aside.next_of(state, first) is not None:
            yield from _count_list(view, problems, judge, line, is_served(state, first.spec))
        else:
            subject = Subject(FULL_CLUSTER, name=headroom.full_quota(state) or "")
            yield from _add_list(view, tally_of(problems, subject, Tally), first, line)


def _count_list(
    view: Viewpoint, problems: Problems, judge: Judge, tasks: Ordered[Task], has_worker: bool
) -> Work:
    first = next(iter(tasks))
    tally = _tally_for(view, problems, judge, first, has_worker=has_worker)
    if isinstance(tally, Backlog):
        limit = _bottleneck(view, first)
        tally.causes[limit.key[:2] if limit else (SLOTS, "")] += len(tasks)
    if tally is not None:
        yield from _add_list(view, tally, first, tasks)


def _tally_for(
    view: Viewpoint, problems: Problems, judge: Judge, task: Task, *, has_worker: bool
) -> Tally | None:
    """The problem of the list that begins with *task*, unless a user has asked for its wait."""
    state, spec = view.state, task.spec
    of_queue = ["of its queue"] if spec.queue_record.settings.is_held else []
    if missing := state.flow.missing_of(spec.limits) or of_queue:
        return tally_of(problems, Subject(UNKNOWN_LIMIT, spec.queue, spec.type, missing[0]), Tally)
    limiters = state.flow.limiters_of(spec) if spec.has_limiters else ()
    for limiter, units in limiters:
        # The task can never fit. But a limit of 0 is a deliberate stop, and no problem.
        if limiter.concurrency is not None and units > limiter.concurrency > 0:
            _scope, limit_name, _tenant = limiter.key
            subject = Subject(SMALL_LIMIT, spec.queue, spec.type, limit_name)
            return tally_of(problems, subject, Tally)
    limit = _bottleneck(view, task)
    # An autoscaler may stop all workers of a queue whose tasks wait for a limit.
    if not has_worker and (limit is None or state.groups.by_queue.get(spec.queue)):
        subject = Subject(NO_WORKER, spec.queue, spec.type, ",".join(spec.plain.requires))
        unserved = tally_of(problems, subject, Unserved)
        if not unserved.count and (seen_ms := judge.observations.last_served_ms(spec)) is not None:
            unserved.served_ms = view.as_wall_ms(seen_ms)
        unserved.similar = unserved.similar or similar_type(state, spec)
        return unserved
    is_stopped = any(limiter.concurrency == 0 for limiter, _ in limiters)
    if is_stopped or (spec.notify and notification_space.holds_back(state, task)):
        return None
    if has_worker and (obstacle := judge.obstacle_of(task)):
        return judge.stall_behind(obstacle, spec.queue)
    return tally_of(problems, Subject(BACKLOG, spec.queue), Backlog)


def _add_list(view: Viewpoint, tally: Tally, first: Task, tasks: Ordered[Task]) -> Work:
    """Count a list at once, unless it may mix tenants: tasks can inherit one from their origin."""
    since_ms = view.due_since_ms(first)
    sample = [] if first.spec.tenant is not None else list(islice(tasks, CHUNK))
    if not any(map(tenant_of, sample)):
        tally.add(first, len(tasks), since_ms)
        yield len(sample) // 4
        return
    for part in chunks(list(tasks)):
        for task in part:
            tally.add(task, 1, since_ms)
        yield CHUNK


def _bottleneck(view: Viewpoint, task: Task) -> Limiter | None:
    limiters = view.state.flow.limiters_of(task.spec) if task.spec.has_limiters else ()
    closed = (each for each, units in limiters if _is_bottleneck(each, units, view.cluster_ms))
    return next(closed, None)


def _is_bottleneck(limiter: Limiter, units: int, now_ms: int) -> bool:
    """Whether *limiter*, and not a lack of slots, holds the tasks back.

    Such a limit is open for a moment whenever the tasks also wait for a slot. So it counts as open
    only if half of its units are free, and its rate would have allowed a start an interval ago.
    """
    interval_ms = 0 if limiter.rate is None else limiter.rate.period_ms // limiter.rate.count
    return not limiter.admits(units + limiter.used, now_ms - interval_ms)


def _dead_letter_space(view: Viewpoint, problems: Problems) -> None:
    if not quota.is_half_protected(view.state):
        return
    for queue, type_, count in view.state.tables.dead.by_queue_and_type():
        if view.sees(queue):
            tally = tally_of(problems, Subject(DEAD_LETTER_SPACE), Tally)
            tally.count += count
            tally.types[type_] += count


def _functions_without_limit(view: Viewpoint, problems: Problems) -> Work:
    counted: dict[int, None] = {}  # The numbers of tasks. Each counts once, whatever its steps.
    for steps in chunks(list(view.state.of(Workflows).backoffs)):
        for step in steps:
            task, missing = step.owner, missing_for(view.state, step)
            if missing and task and task.number not in counted and view.sees(task.spec.queue):
                counted[task.number] = None
                subject = Subject(UNKNOWN_LIMIT, task.spec.queue, task.spec.type, missing[0])
                tally_of(problems, subject, Tally).add(task, 1, step.created_ms)
        yield CHUNK


def _held_keys(view: Viewpoint, problems: Problems) -> Work:
    """Count the tasks behind a failed task's key. Such a holder is never archived."""
    tables = view.state.tables
    for failed in chunks([*tables.dead, *tables.listing.failed_children.values()]):
        for task in [task for task in failed if task.has_key and task.status.is_final]:
            spec = task.spec
            line = spec.queue_record.keys[key_of(task) or ""].waiting
            if line is not None and line.first is not None and view.sees(spec.queue):
                tally = tally_of(problems, Subject(HELD_KEY, spec.queue, spec.type), HeldKeys)
                tally.add(task, len(line), view.due_since_ms(line.first))
                if tally.task_id == task.id:
                    tally.error = task.run.error if task.run else None
        yield CHUNK


def _crashing_tasks(view: Viewpoint, problems: Problems) -> Work:
    state = view.state
    workers = state.tables.workers.values()
    busy = [worker for worker in workers if worker.number in state.groups.suspects_of]
    tasks = [state.tables.tasks[task_id] for worker in busy for task_id in worker.leases.values()]
    tasks += [task for sub_queue in state.ready.suspects for task in sub_queue.tasks]
    # A trial is short. With its dead letter, the type stays listed until its next crash.
    for chunk in chunks([*tasks, *state.tables.dead]):
        for task in chunk:
            spec, run = task.spec, task.run
            if run is None or not run.losses or not suspects.is_on_trial(run):
                continue
            is_recent = view.wall_ms - (run.finished_at_ms or view.wall_ms) <= LOST_MS
            if is_recent and view.sees(spec.queue):
                tally = tally_of(problems, Subject(CRASHING_TASKS, spec.queue, spec.type), Tally)
                tally.add(task, 1, task.created.wall_ms)
        yield CHUNK
