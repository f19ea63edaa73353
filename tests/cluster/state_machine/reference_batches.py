"""The rule for batches, as plain functions over the records of `reference_scheduler.py`.

The steps are those of `docs/internals/scheduler.md`. This file imports nothing of Quorate.

If the worker of step 7 runs the task's type in batches, the task is an *item*. Its batch may have
the worker's `size`, or half the size of the item's last batch that failed, whichever is less.

Gathering. If too few tasks of its kind and tenant are in line to fill the batch, the item steps
aside, and the rule is applied again. Items that could share a batch return together, each to its
place, when they would fill it, when one has been pending for `wait`, or just before such a batch
starts. An item gathers at most once for each run, and for at most half of what is left of its
`ttl`. After an earlier batch it may gather briefly in any case, because the items of a batch come
back one by one. Items also return when a worker asks for them as ordinary tasks, or when such a
worker is there and another one stops.

Reporting. The outcomes of a batch may arrive one by one, and each frees units or a key. From the
first outcome to the last, step 3 leaves out a task of that queue and type, unless its line and its
concurrency limits could fill a batch of the same size. The other tenants of its kind then wait too,
except that tasks with neither a tenant nor `limits` are judged apart.

Filling. Otherwise the item starts, and others of its queue, type and required tags *ride* in the
same slot. New tasks ride only with new ones, started work with that of its priority, and data over
1 MiB with such data. First come those of the item's kind and tenant, then that tenant's other
kinds, and then, without `per_tenant`, the other tenants in turn. Each of these lines gives items
until its next one does not fit the batch or its limits. A *rider* does not use its tenant's or its
queue's turn. It may not take saved units of a concurrency limit. But it may use a start of a rate
that a saver is waiting for. A rate also admits a rider if it would within `wait`, as long as it
recovers from all its starts within one period.
"""

from math import inf

from tests.cluster.state_machine.reference_scheduler import (
    candidates,
    in_line,
    saves,
    suspect_saves,
    within_queue,
)

BYTES_MAX = 16 << 20


def wait_ms(cluster, task, batching):
    """How long the chosen task gathers; 0 if its batch starts now."""
    alike = [each for each in in_line(cluster) if lane_of(each) == lane_of(task)]
    if task.has_gathered or len(alike) >= min(batching.size, task.batch_max):
        return 0
    left_ms = max(batching.wait_ms - task.waited_ms, 100 if task.was_in_batch else 0)
    return left_ms if task.ttl_left_ms is None else min(left_ms, task.ttl_left_ms // 2)


def ends_gathering(cluster, first, batching):
    """Whether items return to their places before the batch of *first* can start."""
    wanted = first.tenant if batching.is_per_tenant else None
    mixed = batching._replace(is_per_tenant=False)
    return any(
        may_share(first, task, mixed) and tenant == wanted for task, tenant in cluster.gathering
    )


def batch_of(cluster, first, batching, worker_id):
    """The tasks of the batch whose *first* has just started, in order. This starts the others."""
    lanes = {lane_of(first): []}
    others = [each for each in in_line(cluster) if may_share(first, each, batching)]
    others.sort(key=lambda task: (task.tenant != first.tenant, within_queue(cluster, task)))
    for task in others:
        lanes.setdefault(lane_of(task), []).append(task)
    batch = [first]
    for lane in lanes.values():
        for task in lane:
            is_unfit = task.needs_one_of and worker_id not in task.needs_one_of
            if is_unfit or not may_ride(cluster, [*batch, task], batching):
                break
            batch.append(task)
            cluster.tasks.remove(task)
            for limit, units in task.needs.items():
                limit.free -= units
                limit.last_place = task.place
                busy_until_ms = max(limit.busy_until_ms, cluster.now_ms)
                limit.busy_until_ms = busy_until_ms + units * limit.interval_ms
    return batch


def lane_of(task):
    return task.kind, task.tenant


def may_share(first, task, batching):
    def sort_of(each):
        queue, type_, tags, _limits, started = each.kind
        return queue, type_, tags, started, batching.is_per_tenant and each.tenant

    return sort_of(task) == sort_of(first)


def may_ride(cluster, batch, batching):
    task = batch[-1]
    return (
        len(batch) <= min(batching.size, *[each.batch_max for each in batch])
        and sum(each.data_bytes for each in batch) <= BYTES_MAX
        and (task.ttl_left_ms is None or task.ttl_left_ms > 0)
        and not task.lacks_room
        and all(admits(cluster, limit, units, batching) for limit, units in task.needs.items())
        and not any(is_saved(cluster, limit, task) for limit in task.needs if limit.size < inf)
    )


def admits(cluster, limit, units, batching):
    owed_ms = limit.busy_until_ms - cluster.now_ms + units * limit.interval_ms
    early_ms = batching.wait_ms if owed_ms <= limit.count * limit.interval_ms else 0
    return limit.admits(units, cluster.now_ms + early_ms)


def is_saved(cluster, limit, task):
    fronts, heads = candidates(cluster)
    return (
        limit.is_kept_for_suspects
        or any(suspect_saves(cluster, each, limit, task) for each in cluster.suspects)
        or any(
            saves(cluster, each, limit, task) and each.needs[limit] + task.needs[limit] > limit.free
            for each in (fronts if limit.is_per_tenant else heads)
        )
    )
