"""Planted bugs in the retries that handlers choose, and in the origin of tasks."""

from __future__ import annotations

from contextlib import ExitStack
from dataclasses import replace as replace_fields
from types import SimpleNamespace
from typing import Any

from quorate.chaos.simulation.bugs.patching import constant, planted, replace, replace_command, wrap
from quorate.cluster.state_machine.commands import Noted
from quorate.cluster.state_machine.flow_control import pauses, savings
from quorate.cluster.state_machine.flow_control.commands import ResumeLimit
from quorate.cluster.state_machine.records.limiters import Limiter
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.submitting import same_id
from quorate.cluster.state_machine.tasks import outcomes
from quorate.cluster.state_machine.tasks.commands import Fail
from tests.workloads.skipped_sections import skip_sections

PROFILE = "snoozed"


def _change_failures(stack: ExitStack, **fields: Any) -> None:
    def make(original: Any) -> Any:
        return lambda state, command: original(state, replace_fields(command, **fields))

    replace_command(stack, Fail, make)


def _pause_as(stack: ExitStack, **fields: Any) -> None:
    """Pause a limit as if the task had other options."""

    def begin(original: Any, state: State, task: Task, *arguments: Any) -> Any:
        other = SimpleNamespace(id=task.id, spec=task.spec.plain._replace(**fields))
        return original(state, other, *arguments)

    wrap(stack, pauses, "begin", begin)


@planted("chosen-delays-ignored", removes="a retry waits for the chosen time", profile=PROFILE)
def _chosen_delays_ignored(stack: ExitStack) -> None:
    _change_failures(stack, retry_after_ms=None)


@planted("snoozes-are-failures", removes="a snooze is no failure", profile=PROFILE)
def _snoozes_are_failures(stack: ExitStack) -> None:
    _change_failures(stack, counts=True)


@planted("snoozes-use-attempts", removes="a snooze uses no attempt", profile=PROFILE)
def _snoozes_use_attempts(stack: ExitStack) -> None:
    def snooze(original: Any, state: State, task: Task, *args: Any, **kwargs: Any) -> None:
        original(state, task, *args, **kwargs)
        assert task.run is not None
        task.run.attempts += 1

    wrap(stack, outcomes, "snooze", snooze)


@planted("paused-limits-served", removes="no task starts under a paused limit", profile=PROFILE)
def _paused_limits_served(stack: ExitStack) -> None:
    def admits(self: Limiter, share: int, now_ms: int) -> bool:
        return self.has_capacity(share) and self.opens_ms() <= now_ms

    replace(stack, Limiter, "admits", lambda _original: admits)


@planted("paused-limits-save", removes="a paused limit saves no units", profile=PROFILE)
def _paused_limits_save(stack: ExitStack) -> None:
    def may_save(original: Any, state: State, saver: Task, *args: Any) -> bool:
        limiters = state.flow.limiters_of(saver.spec)
        is_paused = any(limiter.paused_until_ms is not None for limiter, _ in limiters)
        return is_paused or bool(original(state, saver, *args))

    wrap(stack, savings, "_may_save", may_save)


@planted("others-limits-paused", removes="a task pauses only its own limits", profile=PROFILE)
def _others_limits_paused(stack: ExitStack) -> None:
    _pause_as(stack, limits=(("api", 1), ("disk", 1)))


@planted("wrong-tenant-paused", removes="a pause concerns the task's tenant", profile=PROFILE)
def _wrong_tenant_paused(stack: ExitStack) -> None:
    _pause_as(stack, tenant=None)


@planted("pauses-not-resumed", removes="an operator can end a pause", profile=PROFILE)
def _pauses_not_resumed(stack: ExitStack) -> None:
    replace_command(stack, ResumeLimit, constant(Noted(is_news=True)))


@planted(
    "pauses-lost-in-snapshots", removes="a snapshot holds the pauses", profile="snoozed-restarts"
)
def _pauses_lost_in_snapshots(stack: ExitStack) -> None:
    skip_sections(stack, "pauses")


@planted(
    "origins-compared", removes="a repeated submission may have another origin", profile=PROFILE
)
def _origins_compared(stack: ExitStack) -> None:
    replace(stack, same_id, "EXTRAS_COMPARED_FROM", lambda original: original - 1)
