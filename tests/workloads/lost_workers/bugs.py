"""Planted bugs in the handling of silent workers and their tasks."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Any

from quorate.chaos.simulation.bugs.patching import constant, planted, replace, wrap
from quorate.cluster.state_machine.records.ready.worker_groups import WorkerGroups
from quorate.cluster.state_machine.records.tasks import Task, TaskRun
from quorate.cluster.state_machine.records.workers import Worker
from quorate.cluster.state_machine.scheduling import isolation, workers
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import suspects

PROFILE = "deadly-tasks"
LONG_PROFILE = "long-tasks"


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
    def wait_longer(original: Any, state: State, worker: Worker) -> None:
        original(state, worker)
        worker.is_silent = False
        state.groups.make_available(worker)

    wrap(stack, workers, "wait_longer", wait_longer)


@planted(
    "deaths-charged-to-all",
    removes="a task is not blamed for a lost worker whose other tasks are as suspect",
    profile=PROFILE,
)
def _deaths_charged_to_all(stack: ExitStack) -> None:
    def charge(original: Any, state: State, worker: Worker) -> None:
        original(state, worker)
        for task_id in worker.leases.values():
            run = state.tables.tasks[task_id].run
            assert run is not None, "a running task must have `run` set"
            run.killed = run.losses

    wrap(stack, suspects, "charge", charge)


@planted(
    "suspects-in-company",
    removes="a task on trial for killing workers runs alone at first",
    profile=PROFILE,
)
def _suspects_in_company(stack: ExitStack) -> None:
    replace(stack, WorkerGroups, "reserve", constant(None))


@planted(
    "deadly-tasks-for-ever", removes="a task that kills its workers finally fails", profile=PROFILE
)
def _deadly_tasks_for_ever(stack: ExitStack) -> None:
    replace(stack, suspects, "DELIVERIES_KILLED_MAX", lambda maximum: 100 * maximum)


@planted("advances-ignored", removes="a task that advances is no poison", profile=PROFILE)
def _advances_ignored(stack: ExitStack) -> None:
    replace(stack, suspects, "note_advance", constant(None))


@planted(
    "suspected-at-once", removes="after one lost worker, tasks run side by side", profile=PROFILE
)
def _suspected_at_once(stack: ExitStack) -> None:
    replace(stack, suspects, "LOSSES_SUSPECTED", lambda _losses: 1)


@planted(
    "child-processes-ignored",
    removes="with handlers in child processes, suspicion begins at the fifth loss",
    profile=PROFILE,
)
def _child_processes_ignored(stack: ExitStack) -> None:
    replace(stack, suspects, "LOSSES_SUSPECTED_IN_PROCESSES", lambda _losses: 1)


@planted(
    "suspects-not-halved", removes="each loss halves the suspects on a worker", profile=PROFILE
)
def _suspects_not_halved(stack: ExitStack) -> None:
    def narrow(original: Any, runs: list[TaskRun]) -> None:
        original(runs)
        for run in runs:
            run.suspects_max = len(runs) if len(runs) > 1 else 0

    wrap(stack, suspects, "_narrow", narrow)


@planted("alone-for-ever", removes="a task runs alone for a minute at most", profile=LONG_PROFILE)
def _alone_for_ever(stack: ExitStack) -> None:
    replace(stack, isolation, "RESERVED_MS", lambda minute: 100 * minute)


@planted(
    "late-crashes-forgiven",
    removes="a task that kills its workers after its minute alone finally fails",
    profile=LONG_PROFILE,
)
def _late_crashes_forgiven(stack: ExitStack) -> None:
    def call_witnesses(original: Any, accused: Task, runs: list[TaskRun]) -> None:
        original(accused, runs)
        assert accused.run is not None, "a running task must have `run` set"
        accused.run.killed_in_company = 0

    wrap(stack, suspects, "_call_witnesses", call_witnesses)


@planted(
    "witnesses-unheard",
    removes="a task on trial is not blamed for the killers that join it",
    profile=LONG_PROFILE,
)
def _witnesses_unheard(stack: ExitStack) -> None:
    def count(original: Any, state: State, run: TaskRun) -> None:
        run.witness_of = None
        original(state, run)

    wrap(stack, suspects, "_count", count)
