"""Planted bugs in the rules for retried, erased and hidden children."""

from __future__ import annotations

from functools import partial
from typing import Any

from quorate.cluster.state_machine.tasks.commands import Retry
from quorate.cluster.state_machine.workflows import resuming
from quorate.cluster.state_machine.workflows.commands import AddSteps
from quorate.cluster.state_machine.workflows.steps import (
    child_retries,
    erased_children,
    reopening,
    step_keys,
    step_traces,
    steps,
)
from tests.workloads.workflows import bugs as workflows

PROFILE = "mending"

bug_in = partial(workflows.bug_in, profile=PROFILE)
field_bug = partial(workflows.field_bug, profile=PROFILE)
skip_bug = partial(workflows.skip_bug, profile=PROFILE)

skip_bug(reopening, "tell", "failures-stay-known", "a parent learns that its child is retried")
skip_bug(erased_children, "note", "erased-children-return", "no retry revives an erased child")
skip_bug(step_traces, "warn_of_kept_key", "keys-shared-silently", "a key with other inputs warns")
field_bug(AddSteps, "stops-come-early", "a stop waits for further children", has_more=False)
field_bug(Retry, "children-always-alone", "a child runs alone on request", may_be_alone=True)
field_bug(Retry, "hidden-children-resumed", "a retry keeps to its token's queues", visible=None)
field_bug(AddSteps, "child-ids-random", "a child gets the proposed id", proposed_ids=())


@bug_in(child_retries, "_reaction", "reactions-ignored", "a handled failure stays")
def _reactions_ignored(original: Any, state: Any, relatives: Any, parent: Any, child: Any) -> Any:
    record = steps.of(state, parent)
    horizon = record.horizon
    record.horizon = 0
    obstacle = original(state, relatives, parent, child)
    record.horizon = horizon
    return obstacle


@bug_in(resuming, "siblings", "stops-hold-siblings", "a stop keeps no sibling from resuming")
def _stops_hold_siblings(*_args: Any) -> dict[str, None]:
    return {}


@bug_in(step_traces, "_may_have_had_effect", "kept-keys-untraced", "a kept key leaves a trace")
def _kept_keys_untraced(original: Any, state: Any, task: Any, record: Any, step: Any) -> bool:
    has_raised = step_keys.needs_new_key(task, step, keeps_keys=False)
    return not has_raised and original(state, task, record, step)
