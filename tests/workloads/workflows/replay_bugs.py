"""Planted bugs in the rules for version 2 of replays: attempts, compensations, keys and timers."""

from __future__ import annotations

import dataclasses
from functools import partial
from typing import Any

from quorate.base.values.step_values import FIRST_REPLAY
from quorate.cluster.state_machine.records import step_rows
from quorate.cluster.state_machine.records import tasks as task_records
from quorate.cluster.state_machine.tasks import cancellation
from quorate.cluster.state_machine.tasks.commands import Fail
from quorate.cluster.state_machine.workflows import adding, endings
from quorate.cluster.state_machine.workflows.commands import AddSteps, Suspend
from quorate.cluster.state_machine.workflows.steps import (
    step_attempts,
    step_failures,
    step_retries,
    steps,
)
from tests.workloads.workflows import bugs as workflows

PROFILE = "sagas"

bug_in = partial(workflows.bug_in, profile=PROFILE)
field_bug = partial(workflows.field_bug, profile=PROFILE)
handler_bug = partial(workflows.handler_bug, profile=PROFILE)
skip_bug = partial(workflows.skip_bug, profile=PROFILE)

# Versions, and what is only kept.

field_bug(AddSteps, "replays-unversioned", "a workflow keeps its version", replay=FIRST_REPLAY)
field_bug(AddSteps, "warnings-lost", "a task keeps its warnings", warnings=())
skip_bug(cancellation, "warn_of_spared", "spared-silently", "a cancel warns of what it spares")
field_bug(Suspend, "seen-forgotten", "a task keeps what its handler has seen", seen=None)


@bug_in(task_records, "ability_tags", "old-workers-replay", "a worker needs the task's version")
def _old_workers_replay(original: Any, **abilities: Any) -> Any:
    return original(**abilities | {"replay": FIRST_REPLAY})


# Attempts and backoffs.

field_bug(AddSteps, "step-timeouts-ignored", "a function may have its own timeout", untimed_ms=0)
field_bug(Fail, "steps-not-blamed", "a function fails its step, not its task", step=None)
field_bug(Fail, "crashes-fail-tasks", "a crash counts against functions", has_crashed=False)
skip_bug(
    step_attempts,
    "may_have_missed_changes",
    "hung-runs-delay-news",
    "news during a run skips the backoff",
)


@handler_bug(AddSteps, "stays-time-out", "a request without steps can put off the timeout")
def _stays_time_out(original: Any, state: Any, command: Any) -> Any:
    return original(state, command if command.steps else dataclasses.replace(command, untimed_ms=0))


@bug_in(step_attempts, "cut_off", "timeouts-fail-tasks", "a timeout counts against functions")
def _timeouts_fail_tasks(original: Any, *args: Any, is_final: bool) -> Any:
    return [] if args[-1] == "timeout" else original(*args, is_final=is_final)


@bug_in(step_attempts, "_begun", "idle-functions-blamed", "only begun functions are cut off")
def _idle_functions_blamed(_original: Any, record: Any, _run: Any) -> Any:
    return [step for step in record.open_steps() if step.attempts]


@bug_in(adding, "_begin_attempt", "unsaved-attempts-free", "an attempt counts even if unsaved")
def _unsaved_attempts_free(original: Any, state: Any, task: Any, *rest: Any) -> None:
    steps.of(state, task).was_cut_off = False
    original(state, task, *rest)


@bug_in(adding, "_changes", "attempts-repeated", "a repeated attempt changes nothing")
def _attempts_repeated(original: Any, state: Any, step: Any, new: Any, token: int) -> Any:
    return original(state, step, new, token) or (step.needs_worker and new.error is not None)


@bug_in(step_attempts, "attempts_max", "step-attempts-ignored", "a function has its own attempts")
def _step_attempts_ignored(original: Any, task: Any, attempts: Any) -> Any:
    return original(task, attempts._replace(max_attempts=0))


@bug_in(step_attempts, "delay_ms", "step-backoffs-ignored", "a function has its own backoff")
def _step_backoffs_ignored(original: Any, task: Any, attempts: Any, *rest: Any) -> Any:
    return original(task, attempts._replace(backoff=None), *rest)


@bug_in(endings, "_end_ms", "backoffs-cut-short", "a backoff never ends early")
def _backoffs_cut_short(original: Any, state: Any, step: Any) -> Any:
    return original(state, step) - (20 if step.attempts else 0)


@bug_in(step_failures, "wait", "backoffs-delay-deadlines", "any step ends the wait for a retry")
def _backoffs_delay_deadlines(original: Any, state: Any, task: Any, *rest: Any) -> None:
    original(state, task, *rest)
    steps.of(state, task).failed_token = 0


@bug_in(step_rows, "of_row", "attempts-lost-in-snapshots", "a snapshot has the attempts of steps")
def _attempts_lost_in_snapshots(original: Any, *args: Any) -> Any:
    step = original(*args)
    step.attempts = step.attempts and step.attempts._replace(failed=0, token=0)
    return step


# Cancelling and retrying.

skip_bug(step_retries, "discard_timers", "timers-stay-fired", "a new attempt has new timeouts")


@bug_in(cancellation, "cancel_open_steps", "compensations-cancelled", "a cancel spares them")
def _compensations_cancelled(original: Any, state: Any, task: Any, *, is_end: bool) -> None:
    compensates = any(step.compensates for step in steps.of(state, task).open_steps())
    original(state, task, is_end=is_end or compensates)
