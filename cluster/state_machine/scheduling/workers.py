"""Workers: their sessions, the default options of their task types, and suspended nodes.

Each worker has a session with a deadline. Leases have no deadlines of their own and expire with the
session. The deadline is in cluster time, which stops while there is no leader, so no lease expires
during an outage.

Every message from a worker extends the session to `lease_ms` from now. A worker that sends nothing
for that long is declared lost. However, if the worker got its newest task less than `lease_ms` ago,
its session is extended once more, and it gets no new tasks during that time. So a worker keeps
every task for at least `lease_ms`.

Workers connected to a *suspended* node, which the leader cannot reach, get no new tasks. They keep
their sessions, deadlines and leases, so their tasks are not taken away just because the node is
slow. If such a worker sends a heartbeat through another node, it gets tasks through that node.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from quorate.base.values.constants import SLOTS_MAX
from quorate.base.values.new_task import Batching, TypeOptions
from quorate.base.values.rule_versions import (
    AT_MOST_ONCE_FROM,
    BATCH_HANDLERS_FROM,
    HALVING_FROM,
    LARGE_FROM,
    OPTIONS_KEPT_FROM,
    PREFETCH_FROM,
    ROUND_ROBIN_FROM,
    STEPS_FROM,
    STOPPING_FROM,
    STORED_FROM,
    SUSPECTS_FROM,
    TIMEOUTS_PREFETCHED_FROM,
    WHOLE_LEASES_FROM,
)
from quorate.base.values.step_values import newest_replay
from quorate.cluster.state_machine.commands import Noted, Refusal, Refused, Ticked
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.former_rules import former_isolation
from quorate.cluster.state_machine.holding_back import streaks
from quorate.cluster.state_machine.model import (
    DELIVERIES_KILLED_MAX,
    LOST,
    TaskStatus,
    WorkerStatus,
)
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.records.workers import Worker
from quorate.cluster.state_machine.registry import UPKEEP, handles
from quorate.cluster.state_machine.scheduling import batches, dropped_leases, round_robin, scheduler
from quorate.cluster.state_machine.scheduling.commands import (
    BeginTerm,
    Drain,
    Draining,
    Heartbeat,
    Leave,
    Left,
    Offer,
    Offered,
    Register,
    Registered,
    Renewed,
    ResumeNode,
    SetTypeOptions,
    SuspendNode,
)
from quorate.cluster.state_machine.scheduling.queries import GetWorker
from quorate.cluster.state_machine.scope import ChoosesName, Scope, UsesQueue, all_queues, of_worker
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import leases, overruns, suspects, timeouts, transitions
from quorate.cluster.state_machine.type_options.records import OptionsByType

LOST_REMEMBERED_MS: Final = 3_600_000  # How long a lost worker stays listed, in cluster time.
LOST_REMEMBERED_MAX: Final = 1_000


def _of_new_worker(command: Register) -> Scope:
    advice = ". Choose the worker's queues with --queues, or with its setting `queues`"
    name = ChoosesName(GetWorker(command.worker_id), command.worker_id, Refusal.ID_CONFLICT)
    return (*[UsesQueue(queue, advice) for queue in command.queues], name)


@handles(
    Register,
    code=2,
    since=1,
    traffic=UPKEEP,
    scope=_of_new_worker,
    describe=all_fields,
    is_signed=False,
)
def register(state: State, command: Register) -> Registered | Refused:
    """Start a session, or add abilities to a known one. Only an `Offer` gets the worker tasks."""
    runs_steps = command.runs_steps and state.machine_version >= STEPS_FROM
    takes_large = command.takes_large and state.machine_version >= LARGE_FROM
    replay = min(command.replay, newest_replay(state.machine_version))
    worker = state.tables.workers.get(command.worker_id)
    if worker is not None:
        if worker.status is WorkerStatus.LOST:
            return _lost_refusal(worker)
        worker.reports_starts |= command.reports_starts
        if command.async_types and not (worker.async_types or worker.batches):
            _gain_async_types(state, worker, command.async_types)
        gains_steps = runs_steps and not worker.runs_steps
        if gains_steps or (takes_large and not worker.takes_large) or replay > worker.replay:
            worker.replay = max(worker.replay, replay)
            worker.runs_steps |= runs_steps
            worker.takes_large |= takes_large
            state.groups.regroup(worker, state.ready)
        return Registered(worker.id)

    state.newest_number += 1
    worker = Worker(
        id=command.worker_id,
        name=command.name,
        queues=command.queues,
        types=command.types,
        tags=command.tags,
        slots=min(command.slots, SLOTS_MAX),
        node=command.node,
        status=WorkerStatus.ACTIVE,
        started_at_ms=state.now.wall_ms,
        last_heartbeat_ms=state.now.wall_ms,
        deadline_ms=state.now.cluster_ms + state.lease_ms,
        leases={},
        epoch=-1,  # Lower than the epoch of any offer.
        number=state.newest_number,
        code_version=command.code_version,
        has_child_processes=(command.has_child_processes and state.machine_version >= HALVING_FROM),
        runs_steps=runs_steps,
        takes_large=takes_large,
        replay=replay,
        is_round_robin=command.is_round_robin and state.machine_version >= ROUND_ROBIN_FROM,
        reports_starts=command.reports_starts,
        async_types=tuple(sorted(command.async_types)),
        once_types=tuple(sorted(command.once_types)),
    )
    _add(state, worker)
    return Registered(worker.id)


def _gain_async_types(state: State, worker: Worker, types: tuple[str, ...]) -> None:
    state.bytes_used -= sizes.worker_bytes(worker)
    worker.async_types = tuple(sorted([one for one in types if one not in worker.batching]))
    state.bytes_used += sizes.worker_bytes(worker)
    for task_id in worker.leases.values():
        leases.count_async(state.tables.tasks[task_id], worker, 1)
    leases.update_free_slots(state, worker)


def _add(state: State, worker: Worker) -> None:
    tables = state.open_tables()
    tables.workers[worker.id] = worker
    tables.roster.add(worker)
    state.bytes_used += sizes.worker_bytes(worker)
    tables.tally.workers_active += 1
    state.sessions[worker.number] = worker
    state.groups.enlist(worker, state.ready)
    round_robin.count(state, worker, 1)
    state.emit_worker_event("worker_joined", worker)


@handles(
    Offer, code=3, since=1, traffic=UPKEEP, scope=of_worker, describe=all_fields, is_signed=False
)
def offer(state: State, command: Offer) -> Offered | Refused:
    """Record how many tasks the worker accepts, and lease tasks to it."""
    worker = _session(state, command.worker_id)
    if isinstance(worker, Refused):
        return worker
    if command.epoch < worker.epoch:
        return Offered(())
    if command.epoch > worker.epoch:  # A repeated offer only gets its leases again.
        worker.epoch = command.epoch
        worker.epoch_token = state.newest_token
        worker.asked = command.slots
        worker.is_standing = command.is_standing
        if state.machine_version >= PREFETCH_FROM:
            state.bytes_used -= sizes.offer_bytes(worker)
            worker.ahead = command.ahead if command.is_standing else ()
            if state.machine_version >= TIMEOUTS_PREFETCHED_FROM:
                worker.ahead_timeouts = command.ahead_timeouts
            if state.machine_version >= BATCH_HANDLERS_FROM:
                rows = [row for row in command.batching if not worker.is_async(row[0])]
                worker.batching = {row[0]: Batching(*row[1:]) for row in rows}
                batches.end_unbatched(state, (worker,))
            state.bytes_used += sizes.offer_bytes(worker)
        if command.slots > 0 and state.machine_version >= WHOLE_LEASES_FROM:
            # An offer of 0 slots does not extend the session, because the gateway also makes such
            # an offer after the worker has disconnected.
            leases.renew(state, worker)
        state.groups.set_free_slots(worker, leases.free_slots_of(worker))
        scheduler.match(state)
    if state.machine_version < STORED_FROM:
        return Offered(leases.with_bodies(state, worker, leases.newer(worker, worker.epoch_token)))
    return Offered(leases.held_by(state, worker, above=worker.epoch_token))


@handles(
    Heartbeat,
    code=4,
    since=1,
    traffic=UPKEEP,
    scope=of_worker,
    describe=all_fields,
    is_signed=False,
)
def heartbeat(state: State, command: Heartbeat) -> Renewed | Refused:
    """Extend the session and compare the leases that the worker reports with those in the state."""
    worker = _session(state, command.worker_id)
    if isinstance(worker, Refused):
        return worker
    state.groups.move(worker, command.node, state.ready)
    worker.last_heartbeat_ms = state.now.wall_ms
    was_silent = worker.is_silent
    leases.renew(state, worker)
    if not command.names_leases:
        return _store_starts(state, worker, command.lease_tokens)

    worker.places = command.places
    blocked_slots = min(command.blocked_slots, worker.slots)
    if blocked_slots != worker.blocked_slots:
        state.groups.block(worker, blocked_slots)
        leases.update_free_slots(state, worker)
    reported = dict.fromkeys(command.lease_tokens)
    overdue = timeouts.confirm(state, worker, reported, command.overrun_ms)
    lost = tuple(token for token in command.lease_tokens if token not in worker.leases)
    dropped_leases.revoke(state, worker, reported, was_silent=was_silent)
    cancel = _renew_reported(state, worker, reported)
    overruns.reconcile(state, worker, reported)
    return Renewed(cancel, lost, worker.status is WorkerStatus.DRAINING, overdue)


def _store_starts(state: State, worker: Worker, tokens: tuple[int, ...]) -> Renewed:
    """Store that these leases start. The reply names those that must not: lost or cancelled."""
    cancel, lost = [], []
    for token in tokens if state.machine_version >= AT_MOST_ONCE_FROM else ():
        task_id = worker.leases.get(token)
        if task_id is None:
            lost.append(token)
            continue
        task = state.tables.tasks[task_id]
        run = transitions.run_of(state, task)
        if run.cancel_requested:
            cancel.append(task_id)
        else:
            leases.store_start(state, task, run)
    return Renewed(tuple(cancel), tuple(lost), worker.status is WorkerStatus.DRAINING)


def _renew_reported(state: State, worker: Worker, reported: Mapping[int, None]) -> tuple[str, ...]:
    """Note which prefetched tasks have started, and return the tasks that must be cancelled."""
    cancel = []
    for token, task_id in worker.leases.items():
        task = state.tables.tasks[task_id]
        run = transitions.run_of(state, task)
        if run.awaits_start and token in reported and not task.spec.plain.is_at_most_once:
            leases.confirm_start(state, task, run)
        if run.cancel_requested:
            cancel.append(task_id)
    return tuple(cancel)


@handles(Drain, code=14, since=1, traffic=UPKEEP, scope=of_worker, describe=all_fields)
def drain(state: State, command: Drain) -> Draining | Refused:
    """Give the worker no more tasks."""
    worker = _session(state, command.worker_id)
    if isinstance(worker, Refused):
        return worker
    if worker.status is WorkerStatus.ACTIVE:
        _retire(state, worker, WorkerStatus.DRAINING)
        state.emit_worker_event("worker_draining", worker)
    if command.is_stopping and state.machine_version >= STOPPING_FROM:
        worker.is_stopping = True
    return Draining(tuple(worker.leases.values()))


@handles(
    Leave, code=5, since=1, traffic=UPKEEP, scope=of_worker, describe=all_fields, is_signed=False
)
def leave(state: State, command: Leave) -> Left | Refused:
    """End the session now and return its tasks to their queues."""
    worker = _session(state, command.worker_id)
    if isinstance(worker, Refused):
        return worker
    tables = state.tables
    if worker.status is WorkerStatus.ACTIVE:
        _retire(state, worker, WorkerStatus.DRAINING)
    state.emit_worker_event("worker_left", worker)
    task_ids = tuple(worker.leases.values())
    for task_id in task_ids:
        leases.give_back(state, tables.tasks[task_id], why="worker left")
    overruns.end_all(state, worker)
    del state.sessions[worker.number]
    del tables.workers[worker.id]
    tables.roster.remove(worker)
    state.bytes_used -= sizes.worker_bytes(worker)
    return Left(task_ids)


@handles(BeginTerm, code=13, since=1, traffic=UPKEEP, scope=all_queues, describe=all_fields)
def begin_term(state: State, command: BeginTerm) -> Ticked:
    """Extend every session by `lease_ms`, because heartbeats failed while there was no leader."""
    # Use the longer of the old and the new `lease_ms`, so that deadlines stay in order.
    longest_ms = max(state.lease_ms, command.lease_ms or 0)
    state.grace_until_ms = max(state.grace_until_ms, state.now.cluster_ms + longest_ms)
    state.lease_ms = command.lease_ms or state.lease_ms
    state.heartbeat_ms = command.heartbeat_ms or state.heartbeat_ms
    state.memory_bytes_max = command.memory_bytes_max or state.memory_bytes_max
    state.emit_cluster_event("leader_changed", node=command.node)
    return Ticked(0)


def deadline_ms(state: State, worker: Worker) -> int:
    """The cluster time at which the worker's session expires."""
    return max(worker.deadline_ms, state.grace_until_ms)


def next_expiry_ms(state: State) -> int | None:
    """The cluster time at which `expire_due` has work."""
    if not state.sessions:
        return None
    worker = next(iter(state.sessions.values()))
    is_lost = worker.status is LOST  # The worker's leases must still be revoked.
    return state.now.cluster_ms if is_lost else deadline_ms(state, worker)


def expire_due(state: State) -> bool:
    """Perform the next step in removing a worker whose session has expired.

    The first step ends the session. Each further step revokes one lease. The last step moves the
    worker to `state.lost`.
    """
    worker = next(iter(state.sessions.values()), None)
    if worker is None:
        return False
    if worker.status is not LOST:
        if deadline_ms(state, worker) > state.now.cluster_ms:
            return False
        if is_owed_time(state, worker):
            wait_longer(state, worker)
        else:
            lose(state, worker)
        return True

    tasks = state.tables.tasks
    # Prefetched tasks are not suspected of having crashed the worker, nor those of a stopping one.
    if worker.leases and (worker.is_stopping or worker.slots_used > worker.slots):
        return_from_lost(state, tasks[next(reversed(worker.leases.values()))])  # The newest.
    elif worker.leases:
        lose_delivery(state, tasks[next(iter(worker.leases.values()))])
    else:
        remember(state, worker)
    return True


def next_removal_ms(state: State) -> int | None:
    """The cluster time at which the next lost worker is removed."""
    return next(iter(state.lost.values())).deadline_ms if state.lost else None


def remove_due(state: State) -> bool:
    """Remove a worker that was lost long ago."""
    worker = next(iter(state.lost.values())) if state.lost else None
    if worker is None or worker.deadline_ms > state.now.cluster_ms:
        return False
    forget(state, worker)
    return True


def is_owed_time(state: State, worker: Worker) -> bool:
    """Whether an unresponsive worker got its newest task less than `lease_ms` ago."""
    task_id = next(reversed(worker.leases.values()), None)
    if task_id is None or state.machine_version < WHOLE_LEASES_FROM:
        return False
    run = state.tables.tasks[task_id].run
    assert run is not None, "a running task must have a Run record"
    assert run.leased_at_ms is not None, "a running task must have a lease start time"
    return run.leased_at_ms + state.lease_ms > state.now.cluster_ms


def wait_longer(state: State, worker: Worker) -> None:
    """Extend an unresponsive worker's session by `lease_ms`. It gets no tasks until it responds.

    The extension counts from now rather than from the newest lease, so that `state.sessions` stays
    sorted by deadline.
    """
    worker.is_silent = True
    worker.deadline_ms = state.now.cluster_ms + state.lease_ms
    state.sessions.move_to_end(worker.number)
    state.groups.set_free_slots(worker, worker.free_slots)


def lose(state: State, worker: Worker) -> None:
    """End an unresponsive worker's session. `expire_due` then revokes its leases one by one."""
    _retire(state, worker, WorkerStatus.LOST)
    overruns.end_all(state, worker)
    state.groups.suspects_of.pop(worker.number, None)
    if not worker.is_stopping:
        _charge(state, worker)
    state.emit_worker_event("worker_lost", worker)


def _charge(state: State, worker: Worker) -> None:
    if state.machine_version >= HALVING_FROM:
        suspects.charge(state, worker)
    elif state.machine_version >= SUSPECTS_FROM:
        former_isolation.charge(state, worker)


def lose_delivery(state: State, task: Task) -> None:
    """End a lost worker's lease. Requeue the task at its old position, or make it a dead letter.

    Losing a worker does not count as an attempt. But the task itself may be what crashes its
    workers, so it becomes a dead letter after repeated losses (see `suspects.py`). The token
    stays valid until the task is leased again.
    """
    if task.spec.plain.is_at_most_once:  # It has not started, or it fails now.
        return_from_lost(state, task)
        return
    run = transitions.run_of(state, task)
    if state.machine_version >= HALVING_FROM:
        suspects.lose_delivery(state, task, run)
        return
    if state.machine_version >= SUSPECTS_FROM:
        former_isolation.lose_delivery(state, task, run)
        return
    run.killed += 1
    if run.killed < DELIVERIES_KILLED_MAX or run.cancel_requested:
        return_from_lost(state, task)
        return
    worker = leases.take_back(state, task)
    error = f"its worker was lost {run.killed} times in a row"
    transitions.finish(state, task, TaskStatus.FAILED, worker_id=worker.id, error=error)


def return_from_lost(state: State, task: Task) -> None:
    """Requeue a lost worker's task at its old position.

    The lease token stays valid until the task is leased again.
    """
    run = transitions.run_of(state, task)
    leases.give_back(state, task, why="worker lost")
    if task.status is TaskStatus.PENDING:
        run.late_token = run.lease_token


def remember(state: State, worker: Worker) -> None:
    """Keep a lost worker in the worker list for a while. It has no leases left at this point."""
    del state.sessions[worker.number]
    worker.deadline_ms = state.now.cluster_ms + LOST_REMEMBERED_MS
    state.lost[worker.number] = worker
    if len(state.lost) > LOST_REMEMBERED_MAX:
        forget(state, next(iter(state.lost.values())))


def forget(state: State, worker: Worker) -> None:
    """Remove a lost worker."""
    del state.lost[worker.number]
    tables = state.tables
    del tables.workers[worker.id]
    tables.roster.remove(worker)
    state.bytes_used -= sizes.worker_bytes(worker)


def _retire(state: State, worker: Worker, status: WorkerStatus) -> None:
    """Change the status of a worker; if it was active, remove it from its worker group."""
    if worker.status is WorkerStatus.ACTIVE:
        state.tables.tally.workers_active -= 1
        state.groups.dismiss(worker, state.ready)
        round_robin.count(state, worker, -1)
        streaks.retired(state, worker)
        worker.is_reserved = False
    worker.status = status
    if state.ready.gathering.groups:
        batches.end_unbatched(state, state.sessions.values())


def _session(state: State, worker_id: str) -> Worker | Refused:
    worker = state.tables.workers.get(worker_id)
    if worker is None:
        return Refused(
            Refusal.WORKER_UNKNOWN,
            f"worker {worker_id} is not known: never registered, or gone for long; register it",
            ("worker_unknown", worker_id),
        )
    return _lost_refusal(worker) if worker.status is WorkerStatus.LOST else worker


def _lost_refusal(worker: Worker) -> Refused:
    return Refused(
        Refusal.WORKER_LOST,
        f"worker {worker.id} was lost: its session has ended; register anew, under another id",
        ("worker_lost", worker.id),
    )


@handles(
    SetTypeOptions,
    code=24,
    since=OPTIONS_KEPT_FROM,
    traffic=UPKEEP,
    scope=all_queues,
    describe=SetTypeOptions.described,
)
def set_type_options(state: State, command: SetTypeOptions) -> Noted:
    """Replace the default options of the task types listed in the command."""
    if state.machine_version < OPTIONS_KEPT_FROM:
        return Noted(is_news=False)
    declared: dict[str, TypeOptions | None] = dict.fromkeys(command.types)
    for options in command.options:
        declared[options.type] = options
    stored = state.of(OptionsByType)
    before = stored.bytes_used
    changes = [stored.set(type_, new) for type_, new in declared.items()]
    state.bytes_used += stored.bytes_used - before
    return Noted(any(changes))


@handles(SuspendNode, code=20, since=1, traffic=UPKEEP, scope=all_queues, describe=all_fields)
def suspend(state: State, command: SuspendNode) -> Noted:
    """Give no new tasks to the node's workers. If the node has no workers, do nothing."""
    node = state.groups.nodes.get(command.node)
    if node is None or node.is_suspended:
        return Noted(is_news=False)
    node.is_suspended = True
    state.emit_cluster_event("node_suspended", node=node.id)
    return Noted(is_news=True)


@handles(ResumeNode, code=21, since=1, traffic=UPKEEP, scope=all_queues, describe=all_fields)
def resume(state: State, command: ResumeNode) -> Noted:
    """Give tasks to the node's workers again, at once."""
    node = state.groups.nodes.get(command.node)
    if node is None or not node.is_suspended:
        return Noted(is_news=False)
    node.is_suspended = False
    state.emit_cluster_event("node_resumed", node=node.id)
    state.groups.mark_groups(node.groups.values())
    return Noted(is_news=True)
