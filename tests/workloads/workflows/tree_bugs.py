"""Planted bugs in the rules for version 3 of replays: resumed children, keys and traces."""

from __future__ import annotations

from functools import partial
from typing import Any

from quorate.base.values.frozen_texts import STOPPED
from quorate.base.values.step_values import OPEN, StepStatus
from quorate.cluster.state_machine.model import FAILED
from quorate.cluster.state_machine.tasks import cancellation
from quorate.cluster.state_machine.tasks.commands import Retry
from quorate.cluster.state_machine.workflows import adding, resuming
from quorate.cluster.state_machine.workflows.steps import (
    resumable_children,
    step_retries,
    step_traces,
    steps,
)
from tests.workloads.workflows import bugs as workflows

PROFILE = "trees"

bug_in = partial(workflows.bug_in, profile=PROFILE)
field_bug = partial(workflows.field_bug, profile=PROFILE)
skip_bug = partial(workflows.skip_bug, profile=PROFILE)

# Cancelled children, cleanups, patches and leases.


@bug_in(adding, "_cancel", "losers-overtaken", "a cancelled child's step stays open")
def _losers_overtaken(original: Any, state: Any, task: Any, names: list[str]) -> Any:
    count = original(state, task, names)
    for step in map(steps.of(state, task).by_name.__getitem__, names):
        if step.status is OPEN:
            steps.end(state, task, step, StepStatus.CANCELLED)
    return count


@bug_in(step_traces, "_on_a_path", "paths-forgotten", "a patch keeps traces of its steps")
def _paths_forgotten(_original: Any, *_args: Any) -> dict[str, None]:
    return {}


# Resuming.

skip_bug(resuming, "_difference", "changed-children-resumed", "other data stop a retry")
skip_bug(resuming, "_pass_up", "stops-shown", "a stop reaches all ancestors unseen")
skip_bug(step_retries, "discard_unseen", "late-ends-shown", "no run sees the end of such a child")


@bug_in(
    resumable_children, "keep_children", "later-children-resumed", "`from` starts children anew"
)
def _later_children_resumed(original: Any, *args: Any) -> None:
    original(*args[:4], None)


@bug_in(resumable_children, "keep_children", "stopping-children-replaced", "a retry waits for them")
def _stopping_children_replaced(original: Any, *args: Any) -> None:
    state, task, record, lost, *rest = args
    original(state, task, record, [step for step in lost if step.status is not OPEN], *rest)


@bug_in(resuming, "stop", "stops-cancel-siblings", "a stop lets the other children finish")
def _stops_cancel_siblings(original: Any, state: Any, task: Any, stops: Any) -> None:
    original(state, task, stops)
    if not task.status.is_final:
        cancellation.abort(state, task, FAILED, STOPPED.words)


# Keys.

field_bug(Retry, "keys-never-kept", "a retry can keep all keys", keeps_keys=False)
