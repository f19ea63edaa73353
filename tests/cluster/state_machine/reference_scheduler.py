"""The scheduler's rule, as a plain function that scans all tasks and workers.

`docs/internals/scheduler.md` says the same in words, with the same numbers for the steps. This file
imports nothing of Quorate. `scheduling/test_rule.py` checks that the indexes agree with it.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from math import ceil, inf


@dataclass(eq=False)
class Limit:
    """A named limit, or that of a queue. If it applies to each tenant, each has its own `Limit`."""

    is_per_tenant: bool = False
    free: float = inf  # How many units no run uses.
    size: float = inf
    interval_ms: float = 0  # Between two starts of its rate; 0 without a rate.
    burst: int = 1
    count: int = 0  # The starts in one period of its rate.
    busy_until_ms: float = 0  # Until when earlier starts count against the rate.
    is_paused: bool = False
    is_kept_for_suspects: bool = False  # A run has ended in this log entry, while a suspect waits.
    last_place: object = None  # Of the task that started last.

    def opens_ms(self, now_ms, after_units=0):
        """When the rate allows the next start, if a task with *after_units* starts now."""
        busy_until_ms = max(self.busy_until_ms, now_ms) + after_units * self.interval_ms
        return max(now_ms, ceil(busy_until_ms - (self.burst - 1) * self.interval_ms))

    def admits(self, units, now_ms):
        is_open = not self.interval_ms or self.opens_ms(now_ms) == now_ms
        return is_open and units <= self.free and not self.is_paused


@dataclass(eq=False)
class Task:
    """A pending task."""

    id: str
    queue: str
    type: str
    priority: int
    place: object  # When it became pending, five minutes earlier for each level of priority.
    requires: tuple[str, ...] = ()
    tenant: str | None = None
    key: str | None = None
    named: tuple[tuple[str, int], ...] = ()  # The limits that it names, also unknown ones.
    needs: dict[Limit, int] = field(default_factory=dict)  # With those of its queue and tenant.
    is_started: bool = False  # Whether it is a child, or has steps.
    is_urgent: bool = False  # Whether it is a workflow that a timer, signal or cancel has woken.
    lacks_room: bool = False  # Whether the cluster has no room for its notification.
    avoids: tuple[str, ...] = ()  # The workers that could not start it.
    failed_on: tuple[str, ...] = ()  # The last three on which it has failed, unless by its choice.
    needs_one_of: tuple[str, ...] = ()  # The workers for a last attempt that needs another one.
    # For `reference_batches.py`.
    waited_ms: int = 0
    ttl_left_ms: int | None = None
    data_bytes: int = 0
    batch_max: int = 1_000  # Half the size of its last batch that has failed.
    was_in_batch: bool = False
    has_gathered: bool = False

    @property
    def kind(self):
        return (
            self.queue,
            self.type,
            self.requires,
            self.named,
            self.is_started and (self.priority, self.is_urgent),
        )

    @property
    def stage(self):
        """0 for a new task, 1 for started work, and 2 for an urgent workflow."""
        return self.is_started + self.is_urgent

    @property
    def is_bare(self):
        """Such tasks neither wait for a tenant that awaits reports, nor does a tenant for them."""
        return self.tenant is None and not self.named

    @property
    def units(self):
        return sum(units for _, units in self.named)


@dataclass(eq=False)
class Worker:
    """A worker that is neither draining nor lost, and whose node responds."""

    id: str
    queues: tuple[str, ...]
    types: tuple[str, ...]
    tags: tuple[str, ...]
    has_free_slot: bool
    load: tuple  # The share of its slots in use, and then when it last got a task.
    barred: tuple = ()  # The queues, types and users' tags from which it is held back just now.

    def could_run(self, task):
        has_type = not self.types or task.type in self.types
        return has_type and task.queue in self.queues and set(task.requires) <= set(self.tags)

    def serves(self, task):
        tags = tuple(tag for tag in task.requires if tag.isprintable())
        return self.could_run(task) and (task.queue, task.type, tags) not in self.barred


@dataclass
class Cluster:
    """Everything on which the next lease depends."""

    tasks: list[Task]
    workers: list[Worker]
    now_ms: int = 0
    paused_queues: tuple[str, ...] = ()
    key_holders: dict = field(default_factory=dict)  # Task ids, by queue and key.
    tenant_turns: dict = field(default_factory=dict)  # By queue and tenant. The lowest is next.
    queue_turns: dict = field(default_factory=dict)  # Empty unless a queue has a weight.
    round_robin: dict = field(default_factory=dict)  # The turns of the queues that are served so.
    suspects: list[Task] = field(default_factory=list)  # They are leased by rules of their own.
    gathering: list = field(default_factory=list)  # Items, each with the tenant that it waits for.
    ending: list = field(default_factory=list)  # Partly reported batches: queue, type and size.
    last_notification: str | None = None  # Its id, while it is unfinished.


def candidates(cluster):
    """The tasks that are left after step 1, and after step 2."""
    # 1. Tasks that are alike start in order.
    fronts = firsts(cluster, in_line(cluster), lambda task: (task.kind, task.tenant))
    # 2. Each tenant's own limits. The first of each kind that passes them goes on.
    passed = [
        task
        for task in fronts
        if in_turn_of(cluster, task) and passes(cluster, task, fronts, per_tenant=True)
    ]
    return fronts, firsts(cluster, passed, lambda task: (task.kind, task.is_bare))


def in_turn_of(cluster, task):
    """A task without room gives its turn to the last notification, if that waits behind it."""
    if not task.lacks_room:
        return task
    alike = (e for e in in_line(cluster) if (e.kind, e.tenant) == (task.kind, task.tenant))
    return next((each for each in alike if each.id == cluster.last_notification), None)


def next_lease(cluster):
    """The task that starts next and its worker; None if no task can start."""
    _, heads = candidates(cluster)
    # 3. A free worker, and the shared limits.
    startable = [
        task
        for task in heads
        if free_workers(cluster, task)
        and passes(cluster, task, heads, per_tenant=False)
        and not awaits_reports(cluster, task)
    ]
    if not startable:
        return None
    task = in_turn_of(cluster, first_of(cluster, startable))
    # 7. The least loaded worker.
    free = free_workers(cluster, task)
    fit = [worker for worker in free if worker.id not in task.avoids]
    fresh = [worker for worker in fit if worker.id not in task.failed_on]
    able = [worker for worker in cluster.workers if worker.has_free_slot and worker.could_run(task)]
    held_back = [worker for worker in able if worker.id not in task.avoids]
    worker = min(fresh or fit or held_back or free, key=lambda worker: worker.load)
    if task.needs_one_of and worker.id not in task.needs_one_of:  # Without one, it steps aside.
        others = [each for each in free if each.id in task.needs_one_of]
        worker = min(others, key=lambda each: each.load, default=None)
    return task, worker


def next_prefetch(cluster, worker):
    """The only task that a busy worker may be sent in advance."""
    tasks = [
        task for task in in_line(cluster) if worker.serves(task) and is_admitted(cluster, task)
    ]
    return first_of(cluster, tasks) if tasks else None


def first_of(cluster, tasks):
    # 4. In each queue, the tenant whose turn it is, with its first task.
    leaders = {task.queue: task for task in firsts(cluster, tasks, lambda task: task.queue)}
    # 5. Between queues, the first task; with weights, the priority and then the queue's turn.
    chosen = min(leaders.values(), key=lambda task: among_queues(cluster, task))
    if chosen.queue in (turns := cluster.round_robin):
        sharing = [task for task in leaders.values() if task.queue in turns]
        chosen = min(sharing, key=lambda task: (-task.priority, turns[task.queue], task.place))
    # 6. Started work takes the turn of a new task, and an urgent workflow that of both.
    started = [
        task
        for task in tasks
        if task.stage > chosen.stage
        and (task.priority, task.tenant) == (chosen.priority, chosen.tenant)
        and task.tenant == leaders[task.queue].tenant
        and (task.queue == chosen.queue or not cluster.queue_turns)
    ]
    return min(started, key=lambda task: (-task.stage, task.place), default=chosen)


def in_line(cluster):
    return [
        task
        for task in cluster.tasks
        if task.queue not in cluster.paused_queues
        and (task.key is None or cluster.key_holders.get((task.queue, task.key)) == task.id)
    ]


def firsts(cluster, tasks, group_of):
    """The first task of each group. A group lies within one queue."""
    found = {}
    for task in sorted(tasks, key=lambda task: (task.queue, within_queue(cluster, task))):
        found.setdefault(group_of(task), task)
    return list(found.values())


def within_queue(cluster, task):
    return cluster.tenant_turns.get((task.queue, task.tenant), ()), task.place


def among_queues(cluster, task):
    if not cluster.queue_turns:
        return task.place
    return -task.priority, cluster.queue_turns[task.queue], task.place


def free_workers(cluster, task):
    return [worker for worker in cluster.workers if worker.has_free_slot and worker.serves(task)]


def is_admitted(cluster, task):
    return all(limit.admits(units, cluster.now_ms) for limit, units in task.needs.items())


def awaits_reports(cluster, task):
    sizes = [size for *sort, size in cluster.ending if sort == [task.queue, task.type]]
    if not sizes:
        return False
    alike = sum((each.kind, each.tenant) == (task.kind, task.tenant) for each in in_line(cluster))
    return min([alike, *[limit.free / units for limit, units in task.needs.items()]]) < max(sizes)


def passes(cluster, task, others, *, per_tenant):
    """Whether the task's shared or per-tenant limits have room that is not saved for *others*."""
    return all(
        limit.admits(units, cluster.now_ms)
        and not limit.is_kept_for_suspects
        and not any(saves(cluster, other, limit, task) for other in others)
        and not any(suspect_saves(cluster, other, limit, task) for other in cluster.suspects)
        for limit, units in task.needs.items()
        if limit.is_per_tenant == per_tenant
    )


def saves(cluster, saver, limit, task):
    """Whether *task* must leave the free units of *limit* to *saver*."""
    order = within_queue if saver.queue == task.queue else among_queues
    if limit not in saver.needs or not saver.named or order(cluster, saver) >= order(cluster, task):
        return False
    if not may_save(cluster, saver, limit) or (task.is_urgent and not task.named):
        return False
    has_slot = bool(free_workers(cluster, saver))
    if has_slot and is_admitted(cluster, saver) and saver.units <= task.units:
        return False
    if saver.needs[limit] + task.needs[limit] > limit.free:
        return has_slot or saver.needs[limit] > 1
    # A rate is saved last, and only if it would not recover in time.
    has_units = all(units <= each.free for each, units in saver.needs.items())
    starts_ms = max(each.opens_ms(cluster.now_ms) for each in saver.needs)
    return has_slot and has_units and limit.opens_ms(cluster.now_ms, task.needs[limit]) > starts_ms


def suspect_saves(cluster, suspect, limit, task):
    units = suspect.needs.get(limit, 0)
    is_delayed = units > 1 and units + task.needs[limit] > limit.free
    return is_delayed and may_save(cluster, suspect, limit)


def may_save(cluster, saver, saved):
    """Whether the task can ever start, and only later tasks keep it from its other limits."""
    if saver.queue in cluster.paused_queues or saver.lacks_room:
        return False
    return any(worker.serves(saver) for worker in cluster.workers) and all(
        units <= limit.size
        and not limit.is_paused
        and (
            limit is saved
            or limit.admits(units, cluster.now_ms)
            or (limit.last_place is not None and limit.last_place > saver.place)
        )
        for limit, units in saver.needs.items()
    )
