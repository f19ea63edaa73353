"""Planted bugs in the limits and the large results of functions."""

from __future__ import annotations

from contextlib import ExitStack
from functools import partial
from types import SimpleNamespace
from typing import Any

from quorate.chaos.simulation.bugs.patching import constant, planted, replace, wrap
from quorate.cluster.state_machine.records.limit_registry import FlowControl
from quorate.cluster.state_machine.records.limiters import Limiter
from quorate.cluster.state_machine.records.steps import Attempts
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import uploads
from quorate.cluster.state_machine.workflows.steps import step_limits
from tests.workloads.skipped_sections import skip_sections

_planted = partial(planted, profile="step-limits")


@_planted("step-units-not-taken", "a function takes the units of its limits")
def _units_not_taken(stack: ExitStack) -> None:
    replace(stack, Limiter, "charge", constant(None))


@_planted("missing-step-limits-ignored", "a function waits for a limit that does not exist")
def _missing_limits_ignored(stack: ExitStack) -> None:
    replace(stack, FlowControl, "missing_of", constant([]))


@_planted("step-margin-not-kept", "functions keep a margin in each period of a rate")
def _margin_not_kept(stack: ExitStack) -> None:
    def set_(original: Any, limiter: Limiter, *settings: Any) -> None:
        original(limiter, *settings)
        limiter._function_interval = limiter._interval

    wrap(stack, Limiter, "set", set_)


@_planted("step-tenants-mixed", "each tenant's functions have a rate of their own")
def _tenants_mixed(stack: ExitStack) -> None:
    def limiters(original: Any, state: State, _task: Task, attempts: Attempts) -> Any:
        return original(state, SimpleNamespace(spec=SimpleNamespace(tenant=None)), attempts)

    wrap(stack, step_limits, "_limiters", limiters)


@_planted("turns-admit", "a turn is no right to start")
def _turns_admit(stack: ExitStack) -> None:
    def ask(
        original: Any, state: State, task: Task, attempts: Attempts, *, has_waited: bool
    ) -> Any:
        result = original(state, task, attempts, has_waited=has_waited)
        admitted = attempts._replace(turn_ms=state.now.wall_ms)
        return admitted if has_waited and not result.token else result

    wrap(stack, step_limits, "ask", ask)


@_planted("step-lines-ignored", "a function waits behind those that have asked before it")
def _lines_ignored(stack: ExitStack) -> None:
    replace(stack, Limiter, "line_up", lambda _old: lambda _self, _units, earliest_ms: earliest_ms)


@_planted("step-pauses-ignored", "a pause holds functions back")
def _pauses_ignored(stack: ExitStack) -> None:
    replace(stack, step_limits, "_opens_ms", lambda _old: lambda _state, limit: limit.opens_ms())


@_planted("admissions-never-lapse", "a function that has missed its start asks again")
def _admissions_never_lapse(stack: ExitStack) -> None:
    replace(stack, step_limits, "has_lapsed", constant(False))


@_planted("step-lines-lost-in-snapshots", "a snapshot holds the lines of functions")
def _lines_lost(stack: ExitStack) -> None:
    skip_sections(stack, "limit_lines")


@_planted("step-results-cut-short", "a function's result has all chunks of its upload")
def _results_cut_short(stack: ExitStack) -> None:
    def take(original: Any, state: State, owner: str, ticket: bytes) -> Any:
        upload = uploads.find(state, owner, ticket)
        original(state, owner, ticket)
        return upload and upload.chunks[0]

    wrap(stack, uploads, "take", take)
