"""Planted bugs in the rules that hold back a broken worker."""

from __future__ import annotations

from contextlib import ExitStack
from functools import partial
from typing import Any

from quorate.chaos.simulation.bugs.patching import constant, planted, replace, wrap
from quorate.cluster.state_machine.holding_back import streaks
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import at_most_once, last_attempts
from tests.workloads.broken_workers import workload
from tests.workloads.broken_workers.last_attempts import OTHER_WORKER

_planted = partial(planted, profile="broken-workers")


@_planted("broken-workers-served", workload.IS_HELD)
def _broken_workers_served(stack: ExitStack) -> None:
    replace(stack, streaks, "is_refuted", constant(False))


@_planted("held-without-witness", workload.ALIKE)
def _held_without_witness(stack: ExitStack) -> None:
    wrap(stack, streaks, "is_refuted", lambda _old, _standing, streak, _ms: streak.failures >= 10)


@_planted("witnesses-never-leave", "a worker is held back only while a witness is there")
def _witnesses_never_leave(stack: ExitStack) -> None:
    replace(stack, streaks, "_drop_witness", constant(None))


@_planted("holds-end-with-witnesses", workload.LASTS)
def _holds_end_with_witnesses(stack: ExitStack) -> None:
    def drop(original: Any, *args: Any, **_options: Any) -> None:
        original(*args)

    wrap(stack, streaks, "_drop_witness", drop)


@_planted("early-tasks-retried", workload.ONCE)
def _early_tasks_retried(stack: ExitStack) -> None:
    replace(stack, at_most_once, "mark_unless_stated", constant(None))


@_planted("probes-unlimited", workload.FEW_TASKS)
def _probes_unlimited(stack: ExitStack) -> None:
    replace(stack, streaks, "leased", constant(None))


@_planted("mended-workers-held", workload.MENDED)
def _mended_workers_held(stack: ExitStack) -> None:
    def succeeded(original: Any, state: State, task: Task, worker_id: str | None) -> None:
        worker = state.tables.workers.get(worker_id or "")
        if not (worker and worker.barred):
            original(state, task, worker_id)

    wrap(stack, streaks, "succeeded", succeeded)


@_planted("last-attempts-anywhere", OTHER_WORKER)
def _last_attempts_anywhere(stack: ExitStack) -> None:
    replace(stack, last_attempts, "has_other", constant(False))
