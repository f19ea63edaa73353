"""Planted bugs in the options of types, and in runs that never started."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Any

from quorate.base.values.new_task import TaskSpec
from quorate.chaos.simulation.bugs.patching import planted, replace, wrap
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.submitting import same_id
from quorate.cluster.state_machine.tasks import outcomes
from quorate.cluster.state_machine.type_options import records as type_options
from tests.workloads.skipped_sections import skip_sections

PROFILE = "steered"


@planted(
    "options-in-the-comparison",
    removes="resubmitting the same body returns the same task",
    profile=PROFILE,
)
def _options_in_the_comparison(stack: ExitStack) -> None:
    def make(_original: Any) -> Any:
        return lambda spec: (spec.type, spec.content_type, spec.queue, spec.priority, spec.policy)

    replace(stack, same_id, "spec_as_submitted", make)


@planted(
    "options-over-what-was-given",
    removes="an option set at submission takes precedence",
    profile=PROFILE,
)
def _options_over_what_was_given(stack: ExitStack) -> None:
    def with_options(original: Any, spec: TaskSpec, options: Any) -> Any:
        return original(spec._replace(left_out=-1), options)  # All bits: every option is omitted.

    wrap(stack, type_options, "_with_options", with_options)


@planted(
    "options-lost-in-snapshots", removes="a snapshot holds the options of types", profile=PROFILE
)
def _options_lost_in_snapshots(stack: ExitStack) -> None:
    skip_sections(stack, "type_options")


@planted(
    "unstarted-is-an-attempt", removes="a run that never started is not an attempt", profile=PROFILE
)
def _unstarted_is_an_attempt(stack: ExitStack) -> None:
    def fail_unstarted(_original: Any, state: State, task: Task, error: str, **kwargs: Any) -> None:
        outcomes.fail_attempt(state, task, error, may_retry=True, **kwargs)

    wrap(stack, outcomes, "fail_unstarted", fail_unstarted)
