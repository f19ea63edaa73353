"""Explains why a task is not running yet, with a reason code and a readable message."""

from __future__ import annotations

from itertools import islice
from typing import NamedTuple

from quorate.base.values.step_values import (
    FIFTH_REPLAY,
    FOURTH_REPLAY,
    RESUME,
    SECOND_REPLAY,
    SIGNAL_PREFIX,
    SIXTH_REPLAY,
    THIRD_REPLAY,
)
from quorate.cluster.state_machine import event_history
from quorate.cluster.state_machine.flow_control import saver_search
from quorate.cluster.state_machine.flow_control.queries import missing_for
from quorate.cluster.state_machine.flow_control.savings import is_suspect
from quorate.cluster.state_machine.memory import notification_space
from quorate.cluster.state_machine.model import BLOCKED, PENDING, RETRYING, TaskStatus, due_ms
from quorate.cluster.state_machine.read_only.searches.similar_types import similar_type
from quorate.cluster.state_machine.records import keys
from quorate.cluster.state_machine.records.limiters import Limiter
from quorate.cluster.state_machine.records.ready.gathering import is_gathering
from quorate.cluster.state_machine.records.ready.worker_groups import WorkerGroup
from quorate.cluster.state_machine.records.steps import NO_ATTEMPTS, Steps
from quorate.cluster.state_machine.records.tasks import (
    SharedSpec,
    Task,
    TaskRun,
    key_of,
    steps_of,
    waits_for_space,
)
from quorate.cluster.state_machine.scheduling import batches, isolation
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import last_attempts
from quorate.cluster.state_machine.workflows.steps import headroom


class Waiting(NamedTuple):
    """What a task waits for. A pending or snoozed task has both fields, a blocked one a detail."""

    reason: str | None = None
    detail: str | None = None


_NO_REASON = Waiting()
_REPLAYS = {
    SECOND_REPLAY: " as Quorate 0.4 does",
    THIRD_REPLAY: " as Quorate 0.5 does",
    FOURTH_REPLAY: " as Quorate 0.10 does",
    FIFTH_REPLAY: " as Quorate 0.11 does",
    SIXTH_REPLAY: " as Quorate 0.12 does",
}
BLOCKED_ON_MAX = 10
_NAMED_MAX = 3  # How many steps the message names.


def waiting(state: State, task: Task) -> Waiting:
    """Return the first reason that explains why *task* is waiting.

    The reason is one of `paused`, `worker`, `key`, `earlier_run`, `limit:NAME`, `queue`, `tenant`,
    `rate`, `notifications`, `batch`, `space`, `other_worker`, `free_worker` or `slot` for a pending
    task, and `snooze` for a task that is retried without having failed.
    """
    if task.status is BLOCKED:
        return _for_steps(state, task)
    if task.status is not PENDING:
        return _for_retry(task) if task.status is RETRYING else _NO_REASON
    spec = task.spec
    if spec.queue_record.is_paused:
        return Waiting("paused", f"the queue {spec.queue} is paused")
    if missing := state.flow.missing_of(spec.limits):
        detail = f"the limit {missing[0]} does not exist: create it with `quorate apply`"
        return Waiting(f"limit:{missing[0]}", detail)
    if spec.queue_record.settings.is_held:
        return Waiting("queue", "the queue lacks its declared settings: run `quorate apply`")
    groups = _sample_groups(state, spec)
    if not groups:
        return _for_worker(state, spec)
    if is_gathering(task):
        return Waiting("batch", "its batch is not full, and the handler's `wait` has not passed")
    return (
        _for_overrun(task)
        or _for_key(task)
        or _for_pause(state, spec)
        or _for_limiter(state, spec)
        or _for_notifications(state, task)
        or _for_space(state, task)
        or _for_other_worker(state, task)
        or _for_saving(state, task)
        or _for_reports(state, task)
        or _for_slot(state, task, groups)
    )


def waits_like_others(state: State, task: Task) -> bool:
    """Whether *task* is pending, has never run, and only its spec decides what it waits for."""
    spec = task.spec
    if task.status is not PENDING or task.run is not None or keys.is_held_back(task):
        return False
    return (task.has_key or key_of(task) is None) and not state.flow.limiters_of(spec)


def is_served(state: State, spec: SharedSpec) -> bool:
    """Whether any worker could run such tasks, if it had a free slot."""
    return bool(_sample_groups(state, spec))


def blocked_on(steps: Steps) -> tuple[str, ...]:
    """The names of the first steps that a task waits for."""
    return () if steps.wait is None else tuple(islice(steps.wait.lists, BLOCKED_ON_MAX))


def blocked_until_ms(state: State, steps: Steps) -> int | None:
    """The calendar time at which one of the steps in `blocked_on` ends the wait by itself."""
    if steps.wait is None:
        return None
    ends, missing = [], steps.wait.missing
    for name, lists in islice(steps.wait.lists.items(), BLOCKED_ON_MAX):
        step = steps.by_name.get(name)
        # A sleep or a backoff, which is the last step of a list.
        is_timed = step is not None and step.task_id is None and not missing_for(state, step)
        if step is not None and is_timed and not step.is_paused and missing[lists[0]] == 1:
            attempts = step.attempts or NO_ATTEMPTS
            end_ms = attempts.turn_ms if attempts.waits_for_limit else due_ms(step.order)
            ends.append(end_ms + (0 if step.is_dated else state.calendar_offset_ms))
    return min(ends, default=None)


def _sample_groups(state: State, spec: SharedSpec) -> list[WorkerGroup]:
    """Enough of the groups that serve a task to explain why it waits. There may be thousands.

    These are one group of each pool, and all that have blocked slots or reserved workers.
    """
    groups = state.groups
    partition = state.ready.partitions.get(spec.partition_key)
    if partition is None:
        found = groups.by_queue.get(spec.queue, [])
        found = [group for group in found if all(tag in group.tags for tag in spec.requires)]
    else:
        special = [*groups.blocked_slots, *[groups.of_worker[number] for number in groups.reserved]]
        found = [group for group in special if partition in group.partitions]
        found += [next(iter(pool.groups)) for pool in partition.pools.values()]
    return [group for group in dict.fromkeys(found) if group.serves(spec.type)]


def _for_worker(state: State, spec: SharedSpec) -> Waiting:
    tags = f" with the tags {', '.join(spec.plain.requires)}" if spec.plain.requires else ""
    how = _REPLAYS.get(spec.plain.replay, "")
    needs = [f"run steps{how}"] if spec.has_steps or how else []
    if spec.plain.is_large:
        needs.append("take data over 1 MiB")
    abilities = f" that can {' and '.join(needs)}" if needs else ""
    detail = f"no worker{tags}{abilities} serves the type {spec.type} in the queue {spec.queue}"
    similar = similar_type(state, spec)
    return Waiting("worker", f"{detail}, but one serves {similar}" if similar else detail)


def _for_steps(state: State, task: Task) -> Waiting:
    steps = steps_of(task)
    assert steps is not None, "a blocked task must have steps"
    assert steps.wait is not None, "a blocked task must wait for steps"
    named = [_step_text(state, steps, name) for name in blocked_on(steps)[:_NAMED_MAX]]
    if others := len(steps.wait.lists) - len(named):
        named.append(f"{others:,} more")
    last = named.pop()
    # The wait ends when any one of its lists of steps has ended. `missing` has a count for each.
    word = "and" if len(steps.wait.missing) == 1 else "or"
    listed = f"{', '.join(named)} {word} {last}" if named else last
    return Waiting(None, f"the task waits for {listed}")  # Frozen: see `frozen_texts.js`.


def _step_text(state: State, steps: Steps, name: str) -> str:
    step = steps.by_name.get(name)
    if name == RESUME:
        return "a resume, because it has paused"
    if step is None:
        return f"the signal {name.removeprefix(SIGNAL_PREFIX).partition('#')[0]!r}"
    if step.is_dependency:
        return f"the dependency {step.task_id}"
    if step.is_paused:
        return f"a resume of the paused step {name!r}"
    if missing := missing_for(state, step):
        return f"the missing limit {' and '.join(missing)} of {name!r}"
    if step.attempts is not None and step.attempts.waits_for_limit:
        return f"the limit {' and '.join(dict(step.attempts.limits))} of {name!r}"
    if step.attempts is not None:
        return f"the next attempt of {name!r}"
    return f"the sleep {name!r}" if step.task_id is None else f"the child {name!r}"


def _for_retry(task: Task) -> Waiting:
    assert task.run is not None, "a retrying task must have a Run record"
    kind, why = event_history.newest(task.run.timeline)
    if kind != "snoozed":
        return _NO_REASON
    return Waiting("snooze", "its handler asked to run again later" + (f": {why}" if why else ""))


def _for_overrun(task: Task) -> Waiting | None:
    queue, key = task.spec.queue_record, key_of(task)
    if key is not None and key in queue.overrun_keys:
        run = f"a run of task {queue.overrun_keys[key]} has timed out"
        return Waiting("key", f"{run}, and keeps the key {key!r} until its handler has stopped")
    if key is not None and key in queue.held_keys:
        holder = f"task {queue.held_keys[key]} keeps the key {key!r}"
        return Waiting("key", f"{holder} until its cancelled descendants have stopped")
    if task.id in queue.overrun_tasks:
        run = "the task's last run has timed out, but its handler has not stopped"
        return Waiting("earlier_run", f"{run}; the schedule allows no overlap")
    return None


def _for_key(task: Task) -> Waiting | None:
    key = key_of(task)
    if key is None or task.has_key:
        return None
    owner = task.spec.queue_record.keys[key].owner
    assert owner is not None, "a key that a task waits for must have an owner"
    # The dashboard finds the id and the status in this text, so its start is frozen.
    detail = f"task {owner.id}, which is {owner.status}, has the key {key!r}"
    if owner.status is TaskStatus.FAILED:
        detail += " until it is retried or deleted"
    return Waiting("key", detail)


def _for_notifications(state: State, task: Task) -> Waiting | None:
    if not notification_space.holds_back(state, task):
        return None
    detail = "the cluster has no room for its notification: start workers for the notifications"
    return Waiting("notifications", f"{detail} that wait, delete them, or raise the quota")


def _for_pause(state: State, spec: SharedSpec) -> Waiting | None:
    """Return the paused limit that is resumed last."""
    paused = [
        (limiter.paused_until_ms, limiter.key)
        for limiter, _ in state.flow.limiters_of(spec)
        if limiter.paused_until_ms is not None
    ]
    if not paused:
        return None
    until_ms, (_, name, tenant) = max(paused)
    seconds = max(0, -(-(until_ms - state.now.wall_ms) // 1_000))
    whose = f" of the tenant {tenant}" if tenant else ""
    detail = f"a handler has paused the limit {name}{whose} for {seconds} s more"
    return Waiting(f"limit:{name}", detail)


def _for_limiter(state: State, spec: SharedSpec) -> Waiting | None:
    """Return the limit that blocks the task: a named limit, or a limit of its queue or tenant."""
    now_ms = state.flow.now_ms
    closed = [
        (limiter, units)
        for limiter, units in state.flow.limiters_of(spec)
        if not limiter.admits(units, now_ms)
    ]
    full = [(limiter, units) for limiter, units in closed if not limiter.has_capacity(units)]
    # A named limit is reported under its name, whatever closes it. A queue or tenant is named only
    # if its concurrency is full: their rates come last, with the reason `rate`.
    for what in ("limit", "queue", "tenant"):
        for limiter, units in closed if what == "limit" else full:
            if limiter.key[0] == what:
                reason = f"limit:{limiter.key[1]}" if what == "limit" else what
                detail = _why_closed(limiter, units, now_ms)
                if state.flow.overruns.by_token and not limiter.has_capacity(units):
                    detail += "; runs that have timed out count until their handlers have stopped"
                return Waiting(reason, detail)
    if not closed:
        return None
    limiter, units = closed[0]
    return Waiting("rate", _why_closed(limiter, units, now_ms))


def _why_closed(limiter: Limiter, units: int, now_ms: int) -> str:
    what, name, tenant = limiter.key
    whose = f" of the tenant {tenant}" if tenant else ""
    subject = f"the limit {name}{whose}" if what == "limit" else f"the queue {name}"
    if limiter.has_capacity(units):
        seconds = -(-(limiter.opens_ms() - now_ms) // 1_000)
        if what == "tenant":
            owner = f"the tenant {tenant}" if tenant else "the tasks without a tenant"
            subject = f"{owner} in {subject}"
        return f"the rate of {subject} allows the next start in {seconds} s; others may go first"
    if what != "limit":
        tasks = f"1 task{whose} runs" if limiter.used == 1 else f"{limiter.used} tasks{whose} run"
        return f"{tasks} in {subject}, which allows {limiter.concurrency}"
    if limiter.concurrency is not None and units > limiter.concurrency:
        return f"the task needs {units} units of {subject}, which has only {limiter.concurrency}"
    in_use = f"{limiter.used} of {limiter.concurrency} units of {subject}"
    return f"{in_use} are in use, and the task needs {units}"


def _for_space(state: State, task: Task) -> Waiting | None:
    if not waits_for_space(task) or headroom.may_go_on(state, task):
        return None
    detail = f"unfinished tasks fill the cluster ({headroom.full_quota(state)})"
    return Waiting("space", f"{detail}, so the next step waits until other workflows have ended")


def _for_other_worker(state: State, task: Task) -> Waiting | None:
    if last_attempts.shunned(state, task) is None:
        return None
    detail = "all attempts so far have failed on one worker, so the last one waits for another"
    return Waiting("other_worker", detail)


def _for_reports(state: State, task: Task) -> Waiting | None:
    if is_suspect(task) or not batches.awaits_reports(state, task):
        return None
    return Waiting("batch", "the task waits for the other outcomes of an earlier batch")


def _for_saving(state: State, task: Task) -> Waiting | None:
    """Return the limit whose free units are saved. Name no task: the reader may not see it."""
    saving = None if is_suspect(task) else saver_search.saving_against(state, task)
    if saving is None:
        return None
    what, name, tenant = saving.limiter.key
    if what == "limit":
        reason, subject = f"limit:{name}", f"the limit {name}"
    else:
        reason, subject = what, f"the queue {name}"
    if tenant:
        subject = f"the share of the tenant {tenant} in {subject}"
    needs = f" and needs {saving.units} units" if saving.units > 1 else ""
    return Waiting(reason, f"{subject} is saved for a task that is ahead in line{needs}")


def _for_slot(state: State, task: Task, groups: list[WorkerGroup]) -> Waiting:
    if all(group.node.is_suspended for group in groups):
        return Waiting("slot", "the leader cannot reach any node with a worker for this task")
    blocked_slots = sum(state.groups.blocked_slots.get(group, 0) for group in groups)
    if task.run is not None and task.run.is_suspect:
        reason, detail = "free_worker", _why_suspect_waits(task.run)
    else:
        reason, detail = "slot", "no worker that can run this task has a free slot"
    reserved = [worker for worker in isolation.reserved_in(state, groups) if worker.free_slots]
    if reserved:
        until_ms = min(isolation.reserved_until_ms(worker) for worker in reserved)
        seconds = -(-(until_ms - state.now.cluster_ms) // 1_000)
        detail += (
            f"; a worker is reserved for up to {seconds} s more, "
            "so that a task that may have crashed its workers can run alone"
        )
    if blocked_slots:
        slots = "1 slot is" if blocked_slots == 1 else f"{blocked_slots} slots are"
        detail += f"; {slots} blocked by handlers that do not stop"
    return Waiting(reason, detail)


def _why_suspect_waits(run: TaskRun) -> str:
    if not run.suspects_max:
        return "the task must run alone, and all workers have other tasks"
    return (
        "the task may have crashed a worker, and each worker is full "
        "or runs as many such tasks as it may"
    )
