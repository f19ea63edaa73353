"""Planted bugs in queues, bulk operations and draining."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack
from types import MappingProxyType
from typing import Any

from quorate.chaos.simulation.bugs.patching import (
    constant,
    planted,
    replace,
    wrap,
    wrap_command,
)
from quorate.cluster.replication.upkeep import Upkeep
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.operations import bulk_operations
from quorate.cluster.state_machine.operations.records import Operation, OperationKind
from quorate.cluster.state_machine.records.ready.partitions import Ready
from quorate.cluster.state_machine.records.ready.sub_queues import SubQueue
from quorate.cluster.state_machine.records.ready.worker_groups import by_load
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.records.workers import Worker
from quorate.cluster.state_machine.scheduling import assignments
from quorate.cluster.state_machine.scheduling.commands import Drain, Draining, ResumeNode
from quorate.cluster.state_machine.state import State

PROFILE = "steered"
_PURGED_MAX = 3  # With the planted bug, a purge stops after this many tasks.


@planted(
    "silent-nodes-served", removes="the workers of a silent node get no new tasks", profile=PROFILE
)
def _silent_nodes_served(stack: ExitStack) -> None:
    def least_loaded(sub_queue: SubQueue) -> Worker | None:
        workers = [
            group.available.first
            for group in sub_queue.partition.groups
            if group.serves(sub_queue.type)
        ]
        return min((worker for worker in workers if worker is not None), key=by_load, default=None)

    replace(stack, assignments, "least_loaded", lambda _original: least_loaded)


@planted(
    "silence-for-ever",
    removes="when a silent node is back, its workers get tasks again",
    profile=PROFILE,
)
def _silence_for_ever(stack: ExitStack) -> None:
    def suspension(original: Any, self: Upkeep, now: float) -> Any:
        decided = original(self, now)
        return None if isinstance(decided, ResumeNode) else decided

    wrap(stack, Upkeep, "_suspension", suspension)


@planted(
    "paused-queues-served", removes="tasks of a paused queue are not delivered", profile=PROFILE
)
def _paused_queues_served(stack: ExitStack) -> None:
    replace(stack, Ready, "set_paused", constant(None))


@planted("draining-workers-served", removes="a draining worker gets no new tasks", profile=PROFILE)
def _draining_workers_served(stack: ExitStack) -> None:
    def drain(original: Any, state: State, command: Drain) -> Any:
        worker = state.tables.workers.get(command.worker_id)
        if worker is None:
            return original(state, command)
        return Draining(tuple(worker.leases.values()))

    wrap_command(stack, Drain, drain)


@planted("unchecked-tasks-retried", removes="a bulk retry ends at its check", profile=PROFILE)
def _unchecked_tasks_retried(stack: ExitStack) -> None:
    wrap(stack, bulk_operations, "_end_of", lambda _original, state, _command: state.newest_arrival)


@planted("purge-takes-what-runs", removes="a purge leaves running tasks alone", profile=PROFILE)
def _purge_takes_what_runs(stack: ExitStack) -> None:
    replace(stack, bulk_operations, "WAITING", lambda waiting: (*waiting, TaskStatus.PROCESSING))


@planted(
    "purge-loses-interest", removes="a bulk operation covers every task it selects", profile=PROFILE
)
def _purge_loses_interest(stack: ExitStack) -> None:
    def make(scans: Any) -> Any:
        purge = scans[OperationKind.PURGE]

        def find(state: State, operation: Operation) -> Iterator[tuple[int, Task | None]]:
            return purge.find(state, operation) if operation.done < _PURGED_MAX else iter(())

        return MappingProxyType({**scans, OperationKind.PURGE: purge._replace(find=find)})

    replace(stack, bulk_operations, "_SCANS", make)
