"""Compares each decision of the scheduler with `reference_scheduler.next_lease`.

The model gets the records that a snapshot stores: tasks, workers, settings and counters. It gets no
index, and the units in use are counted anew from the running tasks.
"""

from collections import Counter
from math import ceil, inf

from quorate.base.values import payloads
from quorate.base.values.rule_versions import ONE_ORDER_FROM
from quorate.cluster.state_machine.memory import notification_space
from quorate.cluster.state_machine.model import ARRIVALS_PER_MS, arrival_of
from quorate.cluster.state_machine.records import keys
from quorate.cluster.state_machine.records.tasks import batch_of, item_of, key_of
from quorate.cluster.state_machine.records.workers import ability_tags
from quorate.cluster.state_machine.scheduling import assignments, batches, scheduler
from quorate.cluster.state_machine.tasks import last_attempts
from tests.cluster.state_machine import reference_batches
from tests.cluster.state_machine import reference_scheduler as model

STEPS_PER_MS = 1 << 20  # Rates count in these steps, for which floats are exact.


class Limits(dict):
    """The model's limits, by scope, name and tenant."""

    def __init__(self, state):
        self.state = state
        tables = state.tables
        runs = [task.spec for task in tables.tasks.values() if task.status == "processing"]
        for spec in runs + [overrun.spec for overrun in state.flow.overruns.by_deadline]:
            for limit, units in self.needs_of(spec).items():
                limit.free -= units

    def needs_of(self, spec):
        queue, tenant, needs = spec.queue_record, spec.tenant, {}
        for name, units in spec.limits:
            if limit := self.state.flow.by_key.get(name):
                settings = limit.settings
                owner = tenant if settings.per_tenant else None
                key = "limit", name, owner
                found = self.of(key, settings.concurrency, settings.rate, limit.limiters.get(owner))
                found.is_per_tenant, found.is_paused = settings.per_tenant, owner in limit.pauses
                needs[found] = units
            elif self.state.machine_version >= 11:  # A limit that does not exist admits nothing.
                needs[self.setdefault(name, model.Limit(is_paused=True))] = units
        settings = queue.settings
        if settings.max_concurrency is not None or settings.rate:
            key = "queue", queue.name, None
            needs[self.of(key, settings.max_concurrency, settings.rate, queue.limiter)] = 1
        if settings.tenant_concurrency is not None or settings.tenant_rate:
            key, counters = ("tenant", queue.name, tenant), queue.tenant_limiters.get(tenant)
            found = self.of(key, settings.tenant_concurrency, settings.tenant_rate, counters)
            found.is_per_tenant, needs[found] = True, 1
        return needs

    def of(self, key, concurrency, rate, counters):
        if key not in self:
            size = inf if concurrency is None else concurrency
            limit = self[key] = model.Limit(free=size, size=size)
            if rate:
                steps = ceil(rate.period_ms * STEPS_PER_MS / rate.count)
                limit.interval_ms, limit.burst = steps / STEPS_PER_MS, rate.burst
                limit.count = rate.count
            if counters:
                limit.busy_until_ms = counters.free_from / STEPS_PER_MS if rate else 0
                limit.last_place = counters.last_sort_key
                limit.is_kept_for_suspects = counters in self.state.flow.postponed
        return self[key]


def cluster_of(state):
    """The model's view of a state."""
    tables, limits = state.tables, Limits(state)
    workers = [
        worker_of(each)
        for each in tables.workers.values()
        if each.status == "active" and not state.groups.nodes[each.node].is_suspended
    ]
    cluster = model.Cluster([], workers, state.now.cluster_ms)
    ids = {worker.number: worker.id for worker in tables.workers.values()}
    for task in tables.tasks.values():
        if task.has_key:
            cluster.key_holders[task.spec.queue, key_of(task)] = task.id
        if (
            task.status == "pending"
            and not keys.is_held_back(task)
            and item_of(task).until_ms is None
            and not (task.run and task.run.aside)
        ):
            is_suspect = task.run is not None and task.run.is_suspect
            found = cluster.suspects if is_suspect else cluster.tasks
            found.append(task_of(state, task, limits, ids))
        elif item_of(task).until_ms is not None:
            tenant = task.spec.tenant if item_of(task).is_per_tenant else None
            cluster.gathering.append((task_of(state, task, limits, ids), tenant))
        elif task.status == "processing" and (item := batch_of(task)) and item.is_ending:
            cluster.ending.append((task.spec.queue, task.spec.type, item.size))
    cluster.last_notification = getattr(notification_space.unfinished_newest(state), "id", None)
    cluster.paused_queues = [queue.name for queue in tables.queues if queue.is_paused]
    has_weights = any(queue.settings.weight != 1 for queue in tables.queues)
    asking = [w for w in tables.workers.values() if w.is_round_robin and w.status == "active"]
    for queue in tables.queues:
        if any(queue.name in each.queues for each in asking):
            cluster.round_robin[queue.name] = queue.served
        if has_weights:
            cluster.queue_turns[queue.name] = max(queue.served, queue.turns.clock)
        for name, tenant in queue.tenants.by_name.items() if queue.tenants else ():
            cluster.tenant_turns[queue.name, name] = tenant.served, tenant.since
    return cluster


def task_of(state, task, limits, worker_ids):
    spec = task.spec
    return model.Task(
        id=task.id,
        queue=spec.queue,
        type=spec.type,
        priority=spec.priority,
        place=task.sort_key,
        requires=spec.requires,
        tenant=spec.tenant,
        key=key_of(task),
        named=spec.limits,
        needs=limits.needs_of(spec),
        is_started=spec.is_child or spec.has_steps,
        is_urgent=spec.is_urgent,
        lacks_room=notification_space.holds_back(state, task),
        avoids=tuple(worker_ids.get(each) for each in task.run.unstarted_by) if task.run else (),
        failed_on=tuple(map(worker_ids.get, task.run.failed_on)) if task.run else (),
        needs_one_of=others_for(state, task),
        waited_ms=state.now.cluster_ms
        - arrival_of(task.sort_key, spec.priority) // ARRIVALS_PER_MS,
        ttl_left_ms=task.expires_at_ms and task.expires_at_ms - state.now.wall_ms,
        data_bytes=payloads.size_of(task.payload),
        batch_max=item_of(task).size_max,
        was_in_batch=item_of(task).size > 1,
        has_gathered=item_of(task).has_gathered,
    )


def others_for(state, task):
    tail, spec = last_attempts.sole_tail(task), task.spec
    wanted = model.Task(task.id, spec.queue, spec.type, 0, 0, spec.requires)
    return tuple(
        each.id
        for each in (state.sessions.values() if tail else ())
        if each.status == "active" and worker_of(each).could_run(wanted)
        if (spec.queue, spec.type, spec.plain.requires) not in each.barred + each.probes
        if each.id[-12:] != tail and each.number not in task.run.unstarted_by
    )


def worker_of(worker):
    able = ability_tags(steps=worker.runs_steps, large=worker.takes_large, replay=worker.replay)
    load = worker.slots_used * 1_000 // worker.slots + min(worker.async_leases, 100) * 10
    return model.Worker(
        id=worker.id,
        queues=worker.queues,
        types=worker.types,
        tags=worker.tags + able,
        has_free_slot=worker.free_slots > 0 and not (worker.is_silent or worker.is_reserved),
        load=(load, worker.newest_token, worker.number),
        barred=worker.barred,
    )


class Judge:
    """Watches the interpreted state machine, and fails at the first decision that differs."""

    def __init__(self, monkeypatch):
        self.seen = Counter()
        self._assign, self._prefetch = assignments.assign, scheduler._prefetch_one
        monkeypatch.setattr(assignments, "assign", self.assign)
        monkeypatch.setattr(scheduler, "_prefetch_one", self.prefetch)
        self._lists, self._begun = batches._lists, None
        monkeypatch.setattr(batches, "_lists", self.lists)

    def lists(self, state, *others):
        """Note the state in which the first item of a batch has used its slot and its turn."""
        self._begun = cluster_of(state)
        return self._lists(state, *others)

    def assign(self, state, task, sub_queue, worker):
        """Check a lease, or the expiry or the suspect's lease that takes its place."""
        if state.machine_version < ONE_ORDER_FROM:
            return self._assign(state, task, sub_queue, worker)
        cluster = cluster_of(state)
        expected, its_worker = model.next_lease(cluster) or (None, None)
        assert task.id == (expected and expected.id)
        token = state.newest_token
        is_done = self._assign(state, task, sub_queue, worker)
        if its_worker is None:
            assert state.newest_token == token
            assert not is_done or task.status != "pending" or task.run.aside
            return is_done
        if state.newest_token > token:
            assert state.newest_token in state.tables.workers[its_worker.id].leases
            self.note(cluster, expected)
        chosen = state.tables.workers[its_worker.id]
        leased = [each for at, each in chosen.leases.items() if at > token]
        is_replaced = task.status in ("expired", "failed") or leased[:1] not in ([], [task.id])
        if is_done and not is_replaced and (batching := chosen.batching.get(expected.type)):
            wait_ms = reference_batches.wait_ms(cluster, expected, batching)
            is_later = wait_ms or reference_batches.ends_gathering(cluster, expected, batching)
            begun = self._begun, expected, batching, chosen.id
            batch = [] if is_later else reference_batches.batch_of(*begun)
            assert leased == [each.id for each in batch]
            assert item_of(task).until_ms in (None, state.now.wall_ms + wait_ms)
            self.seen["gathering"] += wait_ms > 0
            self.seen["batch"] += len(batch) > 1
        return is_done

    def prefetch(self, state, worker, wanted):
        expected = model.next_prefetch(cluster_of(state), worker_of(worker))
        token = state.newest_token + 1
        is_leased = self._prefetch(state, worker, wanted)
        if state.newest_token >= token and state.machine_version >= ONE_ORDER_FROM:
            assert worker.leases[token] == expected.id
            self.seen["prefetch"] += 1
        return is_leased

    def check_finished(self, state):
        """Check that no task can start, unless a pass has stopped early."""
        if not state.groups.fresh and self.could_start(cluster := cluster_of(state)):
            found = model.next_lease(cluster)
            assert found is None, f"{found[0].id} can start"
            self.seen["saved units"] += 1

    def could_start(self, cluster):
        """The tasks that have a worker, and room in their limits."""
        return [
            task
            for task in model.in_line(cluster)
            if model.is_admitted(cluster, task) and model.free_workers(cluster, task)
        ]

    def note(self, cluster, task):
        """Count the parts of the rule that had a say, to show that the workloads reach them."""
        oldest = min(self.could_start(cluster), key=lambda each: each.place)
        self.seen["lease"] += 1
        self.seen["held back"] += any(e.could_run(task) != e.serves(task) for e in cluster.workers)
        self.seen["round robin"] += task.queue != oldest.queue and task.queue in cluster.round_robin
        self.seen["key"] += len(model.in_line(cluster)) < len(cluster.tasks) and bool(task.key)
        self.seen["rate"] += any(limit.interval_ms for limit in task.needs)
        if oldest is not task:
            self.seen["turn"] += oldest.queue == task.queue and oldest.tenant != task.tenant
            self.seen["weight"] += oldest.queue != task.queue and bool(cluster.queue_turns)
            self.seen["started work"] += task.is_started and not oldest.is_started
            self.seen["urgency"] += task.is_urgent and oldest.stage == 1
