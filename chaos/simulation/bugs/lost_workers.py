"""Planted bugs in the handling of silent workers and their tasks."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Any

from quorate.chaos.simulation.bugs.patching import constant, planted, replace
from quorate.cluster.state_machine.model import Worker
from quorate.cluster.state_machine.scheduling import workers
from quorate.cluster.state_machine.scheduling.worker_groups import WorkerGroups
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import suspects

PROFILE = "deadly-tasks"


@planted(
    "leases-cut-short",
    removes="a task is not taken from its worker before a full lease period has passed",
    profile=PROFILE,
)
def _leases_cut_short(stack: ExitStack) -> None:
    replace(stack, workers, "is_owed_time", constant(False))


@planted(
    "dead-workers-served",
    removes="a worker that has been silent for a full lease period gets no new tasks",
    profile=PROFILE,
)
def _dead_workers_served(stack: ExitStack) -> None:
    def make(original: Any) -> Any:
        def wait_longer(state: State, worker: Worker) -> None:
            original(state, worker)
            worker.is_silent = False
            state.groups.seat_again(worker)

        return wait_longer

    replace(stack, workers, "wait_longer", make)


@planted(
    "deaths-charged-to-all",
    removes="a task is blamed for a lost worker only if it ran alone",
    profile=PROFILE,
)
def _deaths_charged_to_all(stack: ExitStack) -> None:
    def charge(state: State, worker: Worker) -> None:
        for task_id in worker.leases.values():
            run = state.spaces[worker.namespace].tasks[task_id].run
            assert run is not None, "a running task must have `run` set"
            run.killed += 1
            run.is_suspect = True

    replace(stack, suspects, "charge", lambda _original: charge)


@planted(
    "suspects-in-company",
    removes="a task that may have killed a worker runs alone",
    profile=PROFILE,
)
def _suspects_in_company(stack: ExitStack) -> None:
    replace(stack, WorkerGroups, "reserve", constant(None))


@planted(
    "deadly-tasks-for-ever", removes="a task that kills its workers finally fails", profile=PROFILE
)
def _deadly_tasks_for_ever(stack: ExitStack) -> None:
    replace(stack, suspects, "DELIVERIES_KILLED_MAX", lambda maximum: 100 * maximum)
